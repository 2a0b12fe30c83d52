//! A result that says that it is complete lacks nothing that the manual promises for it.

use std::collections::BTreeSet;
use std::time::Duration;

use sinew_client::PeerId;

use super::{GRACE, Rule, broken, name};
use crate::kernel::clock::now;
use crate::network::HostId;
use crate::truth::{DELETED, Run, RunId, Truth};

/// A lost node counts as missing for 15 minutes. Its last listing is somewhat later than its loss.
const MISSING_FOR: Duration = Duration::from_secs(14 * 60);

/// A view of retained values is incomplete until its node has caught up, and while that node is cut off from half of
/// the realm. So a complete view does not stay behind half of the running nodes that its node knows of.
pub(crate) fn check_values(truth: &Truth, id: RunId) {
    let run = &truth.runs[id];
    if !run.are_values_complete || !is_judged(truth, id) {
        return;
    }

    let mut realm = None;
    for (topic, last) in &truth.values {
        let shown = run.version_of(topic);
        if shown >= last.version || (shown == 0 && last.version == DELETED) {
            continue;
        }

        let realm = realm.get_or_insert_with(|| known_realm(truth, id));
        let is_ahead = |other: &&&Run| {
            let mut versions = other.values.get(topic).into_iter().flatten();
            versions.any(|(version, since)| *version > shown && *since + GRACE <= now())
        };

        let ahead = realm.iter().filter(is_ahead).count();
        if 2 * ahead >= realm.len() {
            return broken(Rule::CompleteValues, || {
                let shown = if shown == 0 { "no value".to_owned() } else { format!("version {shown}") };
                let (host, nodes) = (name(truth, id), realm.len());
                format!(
                    "the complete view of {host} has {shown} of {topic}, but {ahead} of {nodes} nodes have a newer one"
                )
            });
        }
    }
}

/// A complete view of presence has the instances of all nodes that are not lost for good, and none that has ended.
pub(crate) fn check_presence(truth: &Truth, id: RunId) {
    let run = &truth.runs[id];
    if !run.is_presence_complete || !is_judged(truth, id) {
        return;
    }

    for (instance_name, instance) in &truth.instances {
        let shown = run.presence.get(instance_name).copied();
        let due = instance.states.iter().rposition(|confirmed| *confirmed + GRACE <= now()).map(|state| state as u64);

        let fault = match truth.end_of(instance) {
            Some(end) if shown.is_some() && end + GRACE <= now() => "still has",
            None if shown < due && is_expected(truth, id, instance.run, Duration::ZERO) => match shown {
                Some(_) => "has an old state of",
                None => "lacks",
            },
            _ => continue,
        };
        return broken(Rule::CompletePresence, || {
            format!("the complete view of {} {fault} {instance_name}", name(truth, id))
        });
    }
}

/// A complete lookup, or a call to all without a failure, has the provider of every node that was known to have one.
pub(crate) fn check_providers(truth: &Truth, id: RunId, what: &str, begun: Duration, nodes: &BTreeSet<PeerId>) {
    if !is_judged(truth, id) {
        return;
    }

    for (other, run) in truth.members() {
        let Some(known_from) = run.serving_since.map(|since| since + GRACE).filter(|from| *from <= begun) else {
            continue;
        };

        if is_expected(truth, id, other, known_from) && run.key.is_some_and(|key| !nodes.contains(&key)) {
            let (host, other) = (name(truth, id), name(truth, other));
            return broken(Rule::CompleteProviders, || {
                format!("a complete {what} of {host} lacks the provider on {other}")
            });
        }
    }
}

/// A program that has just been frozen cannot know yet what it has missed.
fn is_judged(truth: &Truth, id: RunId) -> bool {
    truth.is_member(id) && truth.runs[id].has_run_for(GRACE)
}

/// Whether a node must still count on another node, which it has listed at `since` or later.
fn is_expected(truth: &Truth, id: RunId, other: RunId, since: Duration) -> bool {
    let is_recent = |listed: &Duration| *listed >= since && now() < *listed + MISSING_FOR;
    truth.is_member(other) && (id == other || truth.runs[id].last_listed.get(&other).is_some_and(is_recent))
}

/// The running nodes of the hosts that a node has met, remembers in its data directory, or has as bootstrap hosts.
fn known_realm(truth: &Truth, id: RunId) -> Vec<&Run> {
    let host = truth.runs[id].host;
    let remembers = truth.plan.hosts[host].has_data_dir;
    let own_runs = truth.runs.iter().enumerate().filter(|(other, run)| *other == id || (remembers && run.host == host));

    let met = own_runs.flat_map(|(_, run)| run.last_listed.keys()).map(|other| truth.runs[*other].host);
    let mut known: BTreeSet<HostId> = met.chain([host]).collect();

    // A bootstrap host that has met nobody looks like the first node of a new realm.
    if !truth.plan.bootstrap.contains(&host) {
        known.extend(&truth.plan.bootstrap);
    }
    truth.members().map(|(_, run)| run).filter(|run| known.contains(&run.host)).collect()
}
