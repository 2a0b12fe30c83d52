//! Creates the realm's log, unless a member has or remembers one.
//!
//! A node first marks itself as creating, and then asks all members. Of two nodes that try at once, at least one sees
//! the other's mark and tries again later.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use sinew_connection::clock;
use tokio::time::sleep;

use super::calls::{Call, Info, PARALLEL, call, survey};
use super::locate::{no_answer, not_joined};
use super::sites::Sites;
use crate::arrival::Arrival;
use crate::consensus::members::FORMAT;
use crate::error::{LogError, Result};
use crate::hold::{Hold, Reason};
use crate::host;
use crate::network::{Peer, is_named, names};
use crate::shared::{Command, Offer, Shared};

const TIMEOUT: Duration = Duration::from_secs(8);
/// How long a bootstrap node may take to answer. Less than the clients' default timeout, so that they get the reason.
const BOOTSTRAP_WAIT: Duration = Duration::from_secs(3);

/// With `single`, a new log takes no further replicas by itself.
pub(crate) async fn ensure(shared: &Shared, without: &[String], single: bool) -> Result<()> {
    if !without.is_empty() && shared.verdict().last_on.is_some() {
        check_holds(shared)?;
        declare_lost(shared, without).await;
    }

    let begun = clock::now();
    let mut changes = shared.watch_realm();
    while !shared.has_replica() && !shared.other_replicas().iter().any(|(peer, _)| peer.up) {
        check_holds(shared)?;

        let realm = Arc::clone(&changes.borrow_and_update());
        let (silent, is_alone) = (&realm.addresses().silent, realm.awaits_first_member());
        let may_create = realm.may_create_store() || !without.is_empty();
        if !may_create && !is_alone && clock::since(begun) > BOOTSTRAP_WAIT {
            return Err(no_answer(silent, "all"));
        } else if clock::since(begun) > TIMEOUT {
            let alone = format!("{}; if they have none, pass `--without all` to `sinew stream create`", not_joined());
            return Err(if may_create { LogError::no_leader() } else { LogError::Refused(alone) });
        } else if may_create && attempt(shared, without, single).await? {
            break;
        }

        // The pause is random, so that two nodes that have tried at once do not meet again.
        tokio::select! {
            () = sleep(Duration::from_millis(host::random_in(20..300))) => {}
            Ok(()) = changes.changed(), if !may_create => {}
        }
    }
    Ok(())
}

/// Clients keep trying during a restore, as they do in any other outage.
fn check_holds(shared: &Shared) -> Result<()> {
    match Hold::find(shared) {
        Some(hold) if hold.reason == Reason::Restore => Err(LogError::unavailable(hold)),
        Some(hold) => Err(LogError::Refused(hold.to_string())),
        None => Ok(()),
    }
}

/// Makes all members forget the log that was on these nodes.
async fn declare_lost(shared: &Shared, nodes: &[String]) {
    forget(shared, nodes);

    let request = &Call::Forget(nodes.to_vec());
    let mut peers = shared.peers();
    peers.retain(|peer| peer.up);
    let calls = futures::stream::iter(peers).map(|peer| call::<Option<u64>>(shared, peer.node, request));
    let answers: Vec<_> = calls.buffer_unordered(PARALLEL).collect().await;

    // After losing its disk, this node knows that log only from the others.
    if let Some(log) = answers.into_iter().flatten().flatten().next() {
        note_lost(shared, log);
    }
}

/// Forgets the realm's log if all its replicas are down and among `nodes`, and returns it.
pub(super) fn forget(shared: &Shared, nodes: &[String]) -> Option<u64> {
    shared.verdict().last_on?;
    let replicas = shared.seen.borrow().replicas.clone();
    let (_, id) = replicas.first().filter(|_| replicas.iter().all(|(peer, _)| is_waived(peer, nodes)))?;

    tracing::warn!(log = format!("{:016x}", id.log), "an operator has declared the realm's log lost");
    note_lost(shared, id.log);
    Some(id.log)
}

fn note_lost(shared: &Shared, log: u64) {
    shared.seen.send_modify(|seen| seen.lost = Some(log));
    shared.renew_claim();
}

/// Returns whether this node has a replica now.
async fn attempt(shared: &Shared, without: &[String], single: bool) -> Result<bool> {
    let creating = shared.creating.lock().await;
    if shared.has_replica() {
        return Ok(true);
    }
    let answers = ask_members(shared, without).await?;
    if answers.iter().any(|(_, info)| info.creating || info.has_replica) {
        return Ok(false);
    }

    let own = Info::of(shared);
    let infos = answers.iter().map(|(_, info)| info).chain([&own]);
    let seen: Vec<_> = infos.flat_map(|info| &info.replicas_seen).filter(|peer| !is_waived(peer, without)).collect();
    if seen.iter().any(|peer| peer.up) {
        // Gossip will soon bring that replica, or the news that it is gone.
        return Ok(false);
    } else if !seen.is_empty() {
        return Err(remembered(&seen));
    }

    let obstacle = own.obstacle(shared);
    let sites = Sites::of(shared, &own, answers.iter().map(|(peer, info)| (peer.node, info)));
    // A location is no reason to put the store on a node that has not volunteered.
    let merit = |node, info: &Info| (info.fitness(), (info.offer == Offer::Auto).then(|| sites.rank(node)));
    let own_merit = merit(shared.config.node, &own);

    let is_fitter = |peer: &Peer, info: &Info| obstacle.is_some() || merit(peer.node, info) > own_merit;
    let fitter = answers.iter().filter(|(peer, info)| info.obstacle(shared).is_none() && is_fitter(peer, info));
    if let Some((peer, _)) = fitter.max_by_key(|(peer, info)| (merit(peer.node, info), info.free_bytes)) {
        drop(creating);
        return call(shared, peer.node, &Call::Create { without: without.to_vec(), single }).await.map(|()| false);
    } else if let Some(obstacle) = obstacle {
        return Err(LogError::Refused(format!("node {} cannot store streams: {obstacle}", shared.config.name)));
    }

    // Any member may be given a replica later.
    let format = answers.iter().map(|(_, info)| info.format).fold(FORMAT, u8::min);
    let log = host::random_in(1..u64::MAX);
    // A log that is forced on a node which has met nobody stays a guest.
    if without.is_empty() || !answers.is_empty() {
        shared.accept(log);
    }
    make_residents(shared, &answers).await;
    *shared.created.lock() = Some(clock::now());
    shared.command(|reply| Command::Create { log, format, automatic: !single, reply }).await.map(|()| true)
}

/// The nodes that see the creation have not come to replace anybody.
async fn make_residents(shared: &Shared, answers: &[(Peer, Info)]) {
    *shared.arrival.lock() = Arrival::Resident;

    let nodes: Vec<_> = answers.iter().filter(|(_, info)| info.newcomer).map(|(peer, _)| peer.node).collect();
    let tell = |node| async move { drop(call::<()>(shared, node, &Call::Creating).await) };
    futures::stream::iter(nodes).for_each_concurrent(PARALLEL, tell).await;
}

async fn ask_members(shared: &Shared, without: &[String]) -> Result<Vec<(Peer, Info)>> {
    let mut peers = shared.peers();
    peers.extend(shared.other_replicas().into_iter().map(|(peer, _)| peer));
    peers.sort_by_key(|peer| peer.node);
    peers.dedup_by_key(|peer| peer.node);
    // A script that was killed never returns, and cannot have had a replica.
    let without_disk: Vec<_> = shared.network.iter().flat_map(|network| network.without_disk()).collect();

    let (mut answers, mut silent) = (Vec::new(), Vec::new());
    for (peer, info) in survey(shared, peers).await {
        match info {
            Some(info) => answers.push((peer, info)),
            None if is_waived(&peer, without) || without_disk.contains(&peer.node) => {}
            None => silent.push(peer.name),
        }
    }
    if silent.is_empty() { Ok(answers) } else { Err(no_answer(&silent, &silent.join(" --without "))) }
}

/// Whether the operator has declared that the node holds no streams.
fn is_waived(peer: &Peer, without: &[String]) -> bool {
    without.iter().any(|text| text == "all" || is_named(peer.node, &peer.name, text))
}

fn remembered(replicas: &[&Peer]) -> LogError {
    let nodes = names(replicas.iter().copied()).unwrap_or_default();
    tracing::debug!(nodes, "no log is created, because the realm remembers one");
    LogError::Refused(format!(
        "the realm's streams were last seen on {nodes}; bring that data back, or if it is lost for good, pass `--without {nodes}` to `sinew stream create`"
    ))
}
