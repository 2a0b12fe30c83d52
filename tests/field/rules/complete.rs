//! A result that says that it is complete lacks nothing that the manual promises for it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sinew_client::PeerId;

use super::{GRACE, Rule, broken, name};
use crate::kernel::clock::now;
use crate::network::HostId;
use crate::truth::{DELETED, Run, RunId, Truth};

/// A lost node counts as missing for 15 minutes. Its last listing is somewhat later than its loss.
const MISSING_FOR: Duration = Duration::from_secs(14 * 60);

/// A member that answers after another one has failed is listed for at least this much longer than that one.
const OUTLASTS: Duration = Duration::from_secs(2);

/// A complete view waits for 2 s for the data of a new member, and a program looks at the members every 2 s.
const ARRIVAL: Duration = Duration::from_secs(4);

/// A view of retained values is incomplete until its node has caught up, and while that node is cut off from half of
/// the realm. So a complete view does not stay behind half of the running nodes that its node counts.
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
        let is_ahead = |other: &&RunId| {
            let mut versions = truth.runs[**other].values.get(topic).into_iter().flatten();
            versions.any(|(version, since)| *version > shown && *since + GRACE <= now())
                && !is_arriving(run, **other, run.values_changed)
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

/// A complete view of presence has the instances of all nodes that count as missing, and none that has ended. On a node
/// that is cut off, that has no time limit.
pub(crate) fn check_presence(truth: &Truth, id: RunId) {
    let run = &truth.runs[id];
    if !run.is_presence_complete || !is_judged(truth, id) {
        return;
    }

    let mut beyond_reach = None;
    for (instance_name, instance) in &truth.instances {
        let mut is_awaited = || {
            let hosts = beyond_reach.get_or_insert_with(|| lost_half(truth, id));
            truth.is_member(instance.run) && hosts.contains(&truth.runs[instance.run].host)
        };
        let shown = run.presence.get(instance_name).copied();
        let due = instance.states.iter().rposition(|confirmed| *confirmed + GRACE <= now()).map(|state| state as u64);

        let fault = match truth.end_of(instance) {
            Some(end) if shown.is_some() && end + GRACE <= now() => "still has",
            None if is_arriving(run, instance.run, run.presence_changed) => continue,
            None if shown < due && (is_expected(truth, id, instance.run, Duration::ZERO) || is_awaited()) => {
                match shown {
                    Some(_) => "has an old state of",
                    None => "lacks",
                }
            }
            _ => continue,
        };
        return broken(Rule::CompletePresence, || {
            format!("the complete view of {} {fault} {instance_name}", name(truth, id))
        });
    }
}

/// Whether the node has only just listed another one, without which its view was complete already.
fn is_arriving(run: &Run, other: RunId, complete_since: Duration) -> bool {
    let is_recent = |unlisted: &Duration| complete_since <= *unlisted && now() < *unlisted + ARRIVAL;
    run.peers.contains(&other) && run.last_unlisted.get(&other).is_some_and(is_recent)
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
pub(super) fn is_judged(truth: &Truth, id: RunId) -> bool {
    truth.is_member(id) && truth.runs[id].has_run_for(GRACE)
}

/// Whether a node must still count on another node, which it has listed at `since` or later.
pub(super) fn is_expected(truth: &Truth, id: RunId, other: RunId, since: Duration) -> bool {
    let is_recent = |listed: &Duration| *listed >= since && now() < *listed + MISSING_FOR;
    truth.is_member(other) && (id == other || truth.runs[id].last_listed.get(&other).is_some_and(is_recent))
}

/// The running nodes of the hosts that a node counts. Until it has met one, those are its bootstrap hosts.
fn known_realm(truth: &Truth, id: RunId) -> Vec<RunId> {
    let host = truth.runs[id].host;
    let mut known: BTreeSet<HostId> = counted_hosts(truth, id).into_keys().chain([host]).collect();

    // A bootstrap host that has met nobody looks like the first node of a new realm.
    if truth.runs[id].last_listed.is_empty() && !truth.plan.bootstrap.contains(&host) {
        known.extend(&truth.plan.bootstrap);
    }
    truth.members().filter(|(_, run)| known.contains(&run.host)).map(|(id, _)| id).collect()
}

/// The counted hosts that a node has not listed lately, if they are half of its realm or more.
fn lost_half(truth: &Truth, id: RunId) -> BTreeSet<HostId> {
    let counted = counted_hosts(truth, id);
    let lost: BTreeSet<_> = counted.iter().filter(|(_, last)| **last + GRACE <= now()).map(|(host, _)| *host).collect();
    if 2 * lost.len() > counted.len() { lost } else { BTreeSet::new() }
}

/// The other hosts that count towards half of a node's realm, and when it has last listed each. These are the hosts that
/// it has met or remembers in its data directory, with the exceptions of the manual: a node that may have said goodbye, one
/// whose failure most of the realm has outlasted, and one without a saved key after 15 minutes.
fn counted_hosts(truth: &Truth, id: RunId) -> BTreeMap<HostId, Duration> {
    let host = truth.runs[id].host;
    let remembers = truth.plan.hosts[host].has_data_dir;
    let own_runs = truth.runs.iter().enumerate().filter(|(other, run)| *other == id || (remembers && run.host == host));

    let mut met: Vec<_> = own_runs.flat_map(|(_, run)| &run.last_listed).map(|(other, last)| (*last, *other)).collect();
    met.sort_unstable();
    let latest: BTreeMap<_, _> = met.iter().map(|(last, other)| (truth.runs[*other].host, (*last, *other))).collect();

    // Every node here is embedded, so a lost key expires only while the node reaches somebody.
    let last_contact = met.last().map_or(Duration::ZERO, |(last, _)| *last);
    let counts = |(last, other): &(Duration, RunId)| {
        let Run { host, ended, .. } = &truth.runs[*other];
        let may_have_left = ended.is_some_and(|ended| ended <= *last + GRACE);
        let has_expired = !truth.plan.hosts[*host].has_data_dir && *last + MISSING_FOR <= last_contact;
        !may_have_left && !has_expired && !truth.revoked.contains(host)
    };
    let (mut counted, gone): (Vec<_>, Vec<_>) = latest.into_values().partition(counts);
    counted.sort_unstable();

    while let Some((failed, _)) = counted.first() {
        // A member that has witnessed the failure may have left since.
        let outlasting =
            |members: &[(Duration, RunId)]| members.iter().filter(|(last, _)| *failed + OUTLASTS <= *last).count();
        let witnesses = outlasting(&counted) + outlasting(&gone);
        if 2 * (witnesses + 1) <= counted.len() + outlasting(&gone) + 1 {
            break;
        }
        counted.remove(0);
    }
    counted.into_iter().map(|(last, other)| (truth.runs[other].host, last)).collect()
}
