//! Finds the leader or another replica, from any node.

use std::time::Duration;

use futures::future::select_ok;
use sinew_wire::PeerId;
use tokio::time::{sleep, timeout};

use super::calls::{Call, Info, call_on};
use crate::error::{LogError, Result};
use crate::hold::Hold;
use crate::network::{Peer, Purpose};
use crate::shared::{REQUEST_TIMEOUT, Shared, View};

const POLL: Duration = Duration::from_millis(50);
/// How long a reader prefers the leader to a replica that may be behind.
const PREFER_LEADER: Duration = Duration::from_millis(300);

/// The other nodes that are up and have a replica of this node's log, or else of the realm's, in its latest generation.
pub(super) fn replicas(shared: &Shared) -> Vec<Peer> {
    let mut all = shared.other_replicas();
    let chosen = all.iter().map(|(_, id)| *id).max();
    all.retain(|(peer, id)| peer.up && Some(*id) == chosen);
    all.into_iter().map(|(peer, _)| peer).collect()
}

pub(crate) async fn leader(shared: &Shared) -> Result<PeerId> {
    let own = shared.config.node;
    let known = |view: &View| view.leader.filter(|leader| *leader != own || view.leading);
    find(shared, known, |info| info.leading, REQUEST_TIMEOUT).await
}

pub(crate) async fn any_replica(shared: &Shared) -> Result<PeerId> {
    let own = |view: &View| if view.paused { view.leader } else { view.replica.then_some(shared.config.node) };
    match find(shared, own, |info| info.leading, PREFER_LEADER).await {
        Err(LogError::Unavailable(_)) => find(shared, own, |info| info.running, REQUEST_TIMEOUT).await,
        found => found,
    }
}

/// Waits until the local view names a node, or another replica is `suitable`.
async fn find(
    shared: &Shared,
    local: impl Fn(&View) -> Option<PeerId>,
    suitable: fn(&Info) -> bool,
    limit: Duration,
) -> Result<PeerId> {
    let has_no_log =
        || !shared.has_replica() && shared.other_replicas().is_empty() && shared.verdict().last_on.is_none();
    let mut view = shared.view.subscribe();
    let search = async {
        loop {
            let current = view.borrow_and_update().clone();
            if let Some(node) = local(&current) {
                return Ok(node);
            } else if has_no_log() && !shared.realm().awaits_first_member() {
                // Clients would take `NoLog` to mean that their key or stream does not exist.
                return Err(Hold::restore(shared).map_or(LogError::NoLog, LogError::unavailable));
            }
            tokio::select! {
                _ = view.changed() => {}
                found = ask_replicas(shared, suitable), if !current.replica => match found {
                    Some(node) => return Ok(node),
                    None => sleep(POLL).await,
                },
            }
        }
    };
    timeout(limit, search).await.unwrap_or_else(|_| Err(why_unavailable(shared)))
}

/// The most specific reason why no leader or replica is found.
pub(crate) fn why_unavailable(shared: &Shared) -> LogError {
    let verdict = shared.verdict();
    match shared.fault() {
        Some(fault) => LogError::Unavailable(fault),
        None if shared.has_replica() || verdict.replicas.iter().any(|(peer, _)| peer.up) => LogError::no_leader(),
        None => verdict.last_on.map_or_else(|| not_met(shared), |nodes| LogError::all_down(&nodes)),
    }
}

fn not_met(shared: &Shared) -> LogError {
    let realm = shared.realm();
    let silent = &realm.addresses().silent;
    if let Some(hold) = Hold::restore(shared) {
        LogError::unavailable(hold)
    } else if silent.is_empty() || realm.awaits_first_member() {
        not_joined()
    } else {
        LogError::unavailable(no_answer(silent, "all"))
    }
}

pub(super) fn no_answer(silent: &[String], without: &str) -> LogError {
    LogError::Refused(format!(
        "no answer from {}, which may already hold the realm's streams; if not, pass `--without {without}` to `sinew stream create`",
        silent.join(", ")
    ))
}

pub(super) fn not_joined() -> LogError {
    LogError::unavailable("this node has not found the other nodes of its realm yet, which may hold the streams")
}

/// Polls the other replicas until one is `suitable`. `None` if none can be reached.
pub(super) async fn ask_replicas(shared: &Shared, suitable: fn(&Info) -> bool) -> Option<PeerId> {
    let poll = |node| async move {
        let mut channel = shared.open(node, Purpose::Calls).await?;
        while !suitable(&call_on(&mut channel, &Call::Info).await?) {
            sleep(POLL).await;
        }
        Ok::<_, LogError>(node)
    };
    let polls: Vec<_> = replicas(shared).into_iter().map(|peer| Box::pin(poll(peer.node))).collect();
    if polls.is_empty() { None } else { select_ok(polls).await.ok().map(|(node, _)| node) }
}
