//! The leader chooses nodes for missing replicas, and invites the nodes whose replica is not running.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use sinew_wire::PeerId;
use tokio::time::sleep;
use tracing::debug;

use super::calls::{Call, Info, call, survey};
use crate::consensus::members::{Members, Placement, Replica};
use crate::error::{LogError, Result};
use crate::network::Peer;
use crate::shared::{Event, Shared};

pub(super) const POLL: Duration = Duration::from_millis(20);
const INVITE_INTERVAL: Duration = Duration::from_millis(250);
/// How often the same nodes are asked again whether they can take a replica.
const SURVEY_INTERVAL: Duration = Duration::from_secs(10);

/// Changes the members on the leader, and waits until that is applied. `edit` must be idempotent.
pub(super) async fn change(shared: &Shared, edit: impl Fn(&mut Members) -> Result<()>) -> Result<()> {
    loop {
        let (old, is_leading) = (shared.members(), shared.is_leading());
        let mut new = old.clone();
        edit(&mut new)?;
        if new == old {
            return Ok(());
        } else if !is_leading {
            return Err(LogError::NotLeader);
        }
        let _noticed_in_the_next_round = shared.running()?.events.send(Event::Change(Box::new((old, new)))).await;
        sleep(POLL).await;
    }
}

/// Runs as long as the replica does.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut view = shared.view.subscribe();
    let mut surveyed = (0, Instant::now());
    while view.wait_for(|view| view.leading).await.is_ok() {
        let overview = shared.overview.lock().clone();
        let placements = &overview.members.placements;
        if overview.members.missing() > 0 {
            let up = shared.peers().iter().filter(|peer| peer.up).count();
            if up != surveyed.0 || surveyed.1.elapsed() >= SURVEY_INTERVAL {
                surveyed = (up, Instant::now());
                let _no_longer_leading = add_missing(&shared).await;
            }
        }
        let down: Vec<_> =
            placements.iter().map(|placement| placement.node).filter(|node| !overview.is_up(*node)).collect();
        for error in
            join_all(down.into_iter().map(|node| invite(&shared, node))).await.into_iter().filter_map(Result::err)
        {
            debug!(%error, "a node did not start its replica");
        }
        sleep(INVITE_INTERVAL).await;
    }
}

async fn invite(shared: &Shared, node: PeerId) -> Result<()> {
    let format = shared.overview.lock().members.format;
    if format > 0 && call::<Info>(shared, node, &Call::Info).await?.format < format {
        return Err(LogError::Refused(format!("the release of node {} is too old for the log's format", node.short())));
    }
    let Some(id) = call(shared, node, &Call::Invite(shared.log_id().ok_or(LogError::NotLeader)?)).await? else {
        return Ok(());
    };
    let admit = |members: &mut Members| {
        members.admit(Replica { id, node });
        Ok(())
    };
    change(shared, admit).await
}

/// Adds placements up to the wanted number, as far as there are suitable nodes.
pub(super) async fn add_missing(shared: &Shared) -> Result<()> {
    let members = shared.members();
    let mut peers = shared.peers();
    peers.retain(|peer| peer.up);
    if members.missing() == 0 || peers.iter().all(|peer| members.includes(peer.node)) {
        return Ok(());
    }
    let (mut used, mut candidates) = (vec![Info::of(shared)], Vec::new());
    for (peer, info) in survey(shared, peers).await {
        match info {
            Some(info) if members.includes(peer.node) => used.push(info),
            Some(info) if info.obstacle(shared).is_none() => candidates.push((peer, info)),
            _ => {}
        }
    }
    let chosen = choose(used, candidates, members.missing());
    let add = |members: &mut Members| {
        for peer in &chosen {
            if members.missing() > 0 && !members.includes(peer.node) {
                members.placements.push(Placement::new(peer.node, peer.name.clone()));
            }
        }
        Ok(())
    };
    change(shared, add).await
}

/// Prefers the regions with the fewest replicas, then such hosts, then the most free space.
fn choose(mut used: Vec<Info>, mut candidates: Vec<(Peer, Info)>, count: usize) -> Vec<Peer> {
    let next = || {
        candidates.sort_by_cached_key(|(_, info)| {
            let other_regions = used.iter().filter(|other| other.region != info.region).count();
            (other_regions, used.iter().filter(|other| other.host != info.host).count(), info.free_bytes)
        });
        let (peer, info) = candidates.pop()?;
        used.push(info);
        Some(peer)
    };
    std::iter::from_fn(next).take(count).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_spread_over_regions_then_hosts_then_by_free_space() {
        let node = |(name, region, host, free): (&str, &str, &str, u64)| {
            let info = Info { region: region.into(), host: host.into(), free_bytes: Some(free), ..Info::default() };
            (Peer { node: PeerId::from_public_key([0; 32]), name: name.into(), up: true }, info)
        };
        let others = [("same host", "a", "1", 9), ("small", "a", "2", 2), ("far", "b", "3", 1), ("large", "a", "4", 3)];
        let chosen = choose(vec![node(("leader", "a", "1", 5)).1], others.map(node).into(), 3);
        assert_eq!(chosen.iter().map(|peer| &peer.name).collect::<Vec<_>>(), ["far", "large", "small"]);
    }
}
