//! Two nodes that exchange messages use a path of the best rank.

use std::time::Duration;

use sinew_peers::{Path, PeerInfo};

use super::name;
use crate::kernel::host_name;
use crate::network::HostId;
use crate::plan::Plan;
use crate::truth::{RunId, Truth};

/// How long after the last fault a worse path may be in use.
pub(super) const LIMIT: Duration = Duration::from_secs(120);

/// The gain for which traffic need not move, unless it is more than a fifth of the round trip.
const LEAST_GAIN: Duration = Duration::from_millis(10);

/// What the nodes measure includes the time to send a packet.
const TOLERANCE: Duration = Duration::from_millis(5);

/// Records the path of each of a node's links, and the relay of the relayed ones.
pub(crate) fn record(truth: &mut Truth, run: RunId, members: &[PeerInfo]) {
    let relayed = members.iter().filter_map(|member| {
        let link = member.link.as_ref().filter(|link| link.path == Path::Relayed)?;
        let (_, relay) =
            truth.hosts_by_key.iter().find(|(key, _)| link.remote.contains(&format!("{key}/p2p-circuit")))?;
        Some((*truth.hosts_by_key.get(&member.info.peer)?, *relay))
    });
    truth.runs[run].relays = relayed.collect();

    let path = |member: &PeerInfo| Some((*truth.hosts_by_key.get(&member.info.peer)?, member.link.as_ref()?.path));
    truth.runs[run].paths = members.iter().filter_map(path).collect();
}

/// Describes a pair with traffic that could have a better path. Whether a hole can be punched is left open.
pub(super) fn worse_path(truth: &Truth) -> Option<String> {
    let plan = &truth.plan;
    truth.members().find_map(|(id, run)| {
        plan.hosts[run.host].sources.iter().find_map(|source| {
            let ends = [run.host, *source];
            let relay = *run.relays.get(source)?;
            let path =
                format!("{} gets the messages of {} via {}", name(truth, id), host_name(*source), host_name(relay));
            if can_dial(plan, ends) {
                return Some(format!("{path}, although one can dial the other"));
            }

            let others = truth.members().map(|(_, other)| other.host).filter(|other| !ends.contains(other));
            let mut common = others.filter(|other| ends.iter().all(|end| can_dial(plan, [*end, *other])));
            let better = common.find(|other| is_better(plan, ends, *other, relay))?;
            Some(format!("{path}, although {} is better", host_name(better)))
        })
    })
}

fn is_public(plan: &Plan, host: HostId) -> bool {
    plan.sites[plan.hosts[host].site].nat.is_none()
}

fn can_dial(plan: &Plan, [one, other]: [HostId; 2]) -> bool {
    is_public(plan, one) || is_public(plan, other) || plan.hosts[one].site == plan.hosts[other].site
}

fn is_better(plan: &Plan, ends: [HostId; 2], other: HostId, current: HostId) -> bool {
    let rank = |host: HostId| (!plan.hosts[host].is_relay, !is_public(plan, host));
    if rank(other) != rank(current) {
        return rank(other) < rank(current);
    }

    let through = |relay| ends.iter().map(|end| round_trip(plan, [*end, relay])).sum::<Duration>();
    through(other) + LEAST_GAIN.max(through(current) / 5) + TOLERANCE < through(current)
}

fn round_trip(plan: &Plan, ends: [HostId; 2]) -> Duration {
    let [one, other] = ends.map(|host| &plan.hosts[host]);
    let links = one.link.delay + other.link.delay;

    match one.site == other.site {
        true => 2 * links,
        false => 2 * (links + plan.sites[one.site].distance + plan.sites[other.site].distance),
    }
}
