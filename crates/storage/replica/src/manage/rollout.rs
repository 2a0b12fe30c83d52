//! Keeps a new node unready while the leader replaces a replica, so that a rollout does not stop the next machine.
//!
//! With `store.expected`, it is also unready until it has reached its realm: nobody copies the store to it before that.
//! Once the leader has said that nothing is missing, the node stays ready: by then it has clients. For the same reason,
//! a node that has been ready before it met anybody becomes unready only if the leader says that a replica is missing.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sinew_connection::clock;
use sinew_observe::{FirstReadiness, Health, Scope};
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::calls::{Call, Info, call, roll_call};
use super::candidates::Candidates;
use super::locate;
use crate::arrival::Arrival;
use crate::consensus::members::{MAX_REPLICAS, Members, Placement};
use crate::error::{LogError, Result};
use crate::news::News;
use crate::shared::{Offer, Shared};

/// The name of a new node's health check. It fails for a moment at each first start, and logs what lasts longer itself.
pub const ROLLOUT_CHECK: &str = "rollout";

const INTERVAL: Duration = Duration::from_millis(500);
/// How long a new node waits for a first member, and then for a leader. Without one, nobody can make a copy.
const LEADER_WAIT: Duration = Duration::from_secs(10);
/// How long it waits for a member that says that it leads, or for replicas that may be electing one.
const BUSY_LEADER_WAIT: Duration = Duration::from_secs(60);
/// How long it waits if the leader sees no node that could take the replica.
const SUITABLE_WAIT: Duration = Duration::from_secs(30);
/// How many members are asked whether there is a store.
const INFORMANTS: usize = 3;
/// A node that has got more members from its realm has got the tags of the replicas with them. It asks nobody, because
/// each question would cost a handshake.
const FEW_MEMBERS: usize = 16;
const LOOKING: &str = "this new node does not know yet whether the store lacks a replica";

/// How far the leader is with replacing a replica. Nodes are given by name.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Replacement {
    NotNeeded,
    UnderWay,
    /// No node can take the place of this one.
    Blocked(String),
    /// This one may be replaced within `heal_after`, because the newcomers are slow.
    Later(String),
}

/// Adds the health check of a new node.
pub(crate) fn start(shared: &Arc<Shared>, health: &Health) {
    if shared.has_replica() {
        *shared.arrival.lock() = Arrival::Resident;
    } else if shared.is_newcomer() {
        if let Some(reason) = why_lost(shared) {
            shared.arrival.lock().hold(reason);
        }

        let weak = Arc::downgrade(shared);
        let first = health.first_readiness();
        let probe = move || weak.upgrade().and_then(|shared| why_unready(&shared, &first)).map_or(Ok(()), Err);
        health.probe(ROLLOUT_CHECK, Scope::Ready, probe);

        let arriving = arrive(Arc::clone(shared), health.first_readiness());
        tokio::spawn(shared.stop.clone().run_until_cancelled_owned(arriving));
    }
}

fn why_unready(shared: &Shared, first: &FirstReadiness) -> Option<String> {
    let arrival = shared.arrival.lock().clone();
    match arrival {
        Arrival::Joining(since) if clock::since(since) < LEADER_WAIT && !first.is_past() => {
            let realm = shared.realm();
            (realm.is_told_to_join() && !realm.is_alone()).then(|| LOOKING.to_owned())
        }
        Arrival::Waiting(reason) => Some(reason),
        _ => None,
    }
}

/// Why a node that expects a store has no way to get it.
fn why_lost(shared: &Shared) -> Option<String> {
    let expects_store = shared.config.expected == Some(true) && !shared.config.remembers_members;
    let realm = shared.realm();
    let sees_store = || shared.has_replica() || !shared.other_replicas().is_empty();
    if !expects_store || !realm.is_told_to_join() || realm.has_reached_addresses() || sees_store() {
        return None;
    }

    let silent = &realm.addresses().silent;
    let place = if silent.is_empty() { "its addresses to join".to_owned() } else { silent.join(", ") };
    Some(format!(
        "`store.expected` is set, and this new node has not reached its realm at {place}. Stop no other node. Check the \
         firewall, or give this node a current invite or bootstrap address"
    ))
}

async fn search_realm(shared: &Shared) {
    let begun = clock::now();
    let mut has_warned = false;
    let mut news = News::of(shared);
    while let Some(reason) = why_lost(shared) {
        if !has_warned && clock::since(begun) >= LEADER_WAIT {
            warn!(%reason, "this new node is not ready");
            has_warned = true;
        }
        shared.arrival.lock().hold(reason);
        tokio::select! {
            () = news.next() => {}
            () = sleep(LEADER_WAIT.saturating_sub(clock::since(begun))), if !has_warned => {}
        }
    }
    shared.arrival.lock().restart();
}

async fn arrive(shared: Arc<Shared>, first: FirstReadiness) {
    if matches!(*shared.arrival.lock(), Arrival::Waiting(_)) {
        search_realm(&shared).await;
    }

    let Some(mut changes) = shared.network.as_ref().map(|network| network.changes()) else { return };
    let _closed = shared.watch_realm().wait_for(|realm| realm.has_members()).await.is_err();

    if let Some(reason) = why_unready(&shared, &first) {
        shared.arrival.lock().hold(reason);
        if has_store(&shared).await {
            return wait_for_replacement(&shared).await;
        }
    }

    shared.arrival.lock().release();
    while locate::replicas(&shared).is_empty() && changes.changed().await.is_ok() {}
    wait_for_replacement(&shared).await;
}

/// The first member may arrive before the tags of the replicas do.
async fn has_store(shared: &Shared) -> bool {
    let sees_replica = || !locate::replicas(shared).is_empty();
    let knows_replica = |info: &Info| info.running || info.replicas_seen.iter().any(|peer| peer.up);
    let begun = clock::now();
    let mut news = News::of(shared);
    while !sees_replica() && clock::since(begun) < LEADER_WAIT {
        let mut members: Vec<_> = shared.peers().iter().filter(|peer| peer.up).map(|peer| peer.node).collect();
        let is_large = members.len() > FEW_MEMBERS;
        let patience = if is_large { LEADER_WAIT } else { INTERVAL }.saturating_sub(clock::since(begun));

        // The size of the realm is known only with the list of its members.
        if shared.realm().is_joining() && !patience.is_zero() {
            let _no_news = timeout(patience, news.next()).await;
            continue;
        } else if is_large {
            break;
        }

        members.truncate(INFORMANTS);
        let answers = roll_call(shared, members).await;
        if !answers.is_empty() {
            return answers.values().any(knows_replica) || sees_replica();
        }
        sleep(INTERVAL).await;
    }
    sees_replica()
}

async fn wait_for_replacement(shared: &Shared) {
    let mut answered = clock::now();
    let mut advanced = answered;
    while shared.is_newcomer() {
        let answer = ask_leader(shared).await;
        if answer.is_ok() {
            answered = clock::now();
        }

        let is_late = matches!(answer, Ok(Replacement::Later(_)));
        let patience = SUITABLE_WAIT + if is_late { shared.config.heal_after } else { Duration::ZERO };
        match answer {
            Ok(Replacement::NotNeeded) if shared.has_replica() && shared.overview.lock().is_current == Some(false) => {
                shared.arrival.lock().hold("the new replica is catching up with the others".to_owned());
            }
            Ok(Replacement::NotNeeded) => break,
            Ok(Replacement::UnderWay) => {
                advanced = answered;
                hold(shared, "a replica is being replaced, and its copy does not vote yet".to_owned());
            }
            Ok(Replacement::Blocked(name) | Replacement::Later(name)) => {
                if shared.config.offer != Offer::Auto || clock::since(advanced) >= patience {
                    warn!(
                        replica = name,
                        "no suitable node replaces a missing replica; stop no other node that has one"
                    );
                    break;
                }
                hold(shared, format!("the replica on {name} is missing, and this node may have to take it"));
            }
            Err(error) => {
                debug!(%error, "no leader says whether a replica is missing");
                let has_leader = shared.tags().notices.iter().any(|(_, notice)| notice.counts.is_some());
                let may_elect = locate::replicas(shared).len() > 1;
                let limit = if has_leader || may_elect { BUSY_LEADER_WAIT } else { LEADER_WAIT };
                if clock::since(answered) >= limit {
                    shared.arrival.lock().release();
                }
            }
        }
        sleep(INTERVAL).await;
    }
    shared.arrival.lock().release();
}

fn hold(shared: &Shared, reason: String) {
    if !matches!(&*shared.arrival.lock(), Arrival::Waiting(known) if *known == reason) {
        info!(%reason, "this new node is not ready yet");
    }
    shared.arrival.lock().hold(reason);
}

async fn ask_leader(shared: &Shared) -> Result<Replacement> {
    let leader = locate::leader(shared).await?;
    if leader == shared.config.node {
        replacement(shared).await
    } else {
        call(shared, leader, &Call::Replacement).await
    }
}

/// The leader's answer. It asks the replicas, because one may have stopped a moment ago.
pub(super) async fn replacement(shared: &Shared) -> Result<Replacement> {
    let members = shared.members();
    let placed: Vec<_> = members.placements.iter().filter(|it| !it.read_only).collect();
    let present = roll_call(shared, placed.iter().map(|it| it.node).collect()).await;
    if !shared.is_leading() || shared.refusal().is_some() {
        return Err(LogError::NotLeader);
    } else if !members.has_several_voters() {
        return Ok(Replacement::NotNeeded);
    }

    let mut answers = placed.iter().filter_map(|it| Some((*it, present.get(&it.node)?)));
    if let Some((new, info)) = answers.find(|(it, info)| is_joining(&members, it, info)) {
        let has_other_log = info.log.is_some() && info.log != shared.log_id();
        let is_stuck = info.full || info.stopped || info.format < members.format || has_other_log;
        return Ok(if is_stuck { Replacement::Blocked(new.name.clone()) } else { Replacement::UnderWay });
    }

    let Some(gone) = placed.iter().find(|it| !present.contains_key(&it.node)) else {
        return Ok(if members.is_moving_votes() { Replacement::UnderWay } else { Replacement::NotNeeded });
    };

    let candidates = Candidates::find(shared).await;
    let has_newcomer = candidates.free.iter().any(|it| it.is_suitable && it.is_newcomer());
    // The newcomer is no longer free if it has been chosen meanwhile.
    let can_copy = (has_newcomer && members.placements.len() < MAX_REPLICAS) || shared.members() != members;
    let is_chosen = placed.iter().any(|it| it.replaces.is_some() && shared.is_member_up(it.node));

    Ok(if can_copy {
        Replacement::UnderWay
    } else if is_chosen || candidates.may_have_newcomer() {
        Replacement::Later(gone.name.clone())
    } else {
        Replacement::Blocked(gone.name.clone())
    })
}

/// Whether the node's replica has yet to take its place. A new machine may have the key of the old one.
fn is_joining(members: &Members, placement: &Placement, info: &Info) -> bool {
    let ids = members.replicas.iter().filter(|it| it.node == placement.node).map(|it| it.id);
    let is_new = info.replica.is_some_and(|id| !ids.eq([id]) || members.is_taking_over(id));
    is_new || !info.running || placement.replaces.is_some()
}
