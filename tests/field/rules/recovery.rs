//! After the faults have ended, every node rejoins, every view becomes complete and right, and traffic takes its best path.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Rule, broken, name, paths, store};
use crate::kernel::clock::now;
use crate::truth::{DELETED, Run, Truth};

const LIMIT: Duration = Duration::from_secs(150);

/// For the members and the calls, unless a fault may have lasted so long that the nodes have forgotten each other.
const LIMIT_TO_REJOIN: Duration = Duration::from_secs(60);
const FORGETTING: Duration = Duration::from_secs(15 * 60);

/// A node without a saved key never returns. If it could not say goodbye, it counts as missing for 15 minutes.
const LIMIT_AFTER_LOST_KEY: Duration = Duration::from_secs(16 * 60);

/// Returns whether there is nothing left to wait for: all is well, or the time for it has run out.
pub(crate) fn has_ended(truth: &Truth, faults_ended: Duration) -> bool {
    let is_lost_key = |run: &&Run| run.is_erased || (run.ended.is_some() && !truth.plan.hosts[run.host].has_data_dir);
    let lost_keys = truth.runs.iter().filter(is_lost_key).count();

    // Keys that were lost together may be half of the realm.
    let may_lack_half = lost_keys >= truth.members().count();

    // Several neighbours may send the same values, and other traffic shares the link.
    let transfers = 4 * truth.plan.transfer_time();
    let limit = LIMIT + transfers;
    let limit_to_rejoin = if faults_ended < FORGETTING { LIMIT_TO_REJOIN + transfers } else { limit };
    let conditions = [
        (Rule::Rejoins, limit_to_rejoin, stranger(truth, faults_ended)),
        (Rule::ValuesRecover, limit, wrong_values(truth)),
        (Rule::ValuesRecover, if may_lack_half { LIMIT_AFTER_LOST_KEY } else { limit }, incomplete_values(truth)),
        (Rule::PresenceRecovers, limit, wrong_presence(truth)),
        (Rule::PresenceRecovers, if lost_keys > 0 { LIMIT_AFTER_LOST_KEY } else { limit }, incomplete_presence(truth)),
        (Rule::StoreRecovers, limit, store::unserved(truth, faults_ended)),
        (Rule::BestPath, paths::LIMIT, paths::worse_path(truth)),
    ];

    let mut has_ended = true;
    for (rule, limit, fault) in conditions {
        match fault {
            Some(fault) if now() >= faults_ended + limit => {
                broken(rule, || format!("{limit:?} after the faults, {fault}"))
            }
            Some(_) => has_ended = false,
            None => {}
        }
    }
    has_ended
}

fn stranger(truth: &Truth, faults_ended: Duration) -> Option<String> {
    truth.members().find_map(|(id, run)| {
        let host = name(truth, id);

        if let Some((other, _)) = truth.members().find(|(other, _)| *other != id && !run.peers.contains(other)) {
            return Some(format!("{host} does not list {}", name(truth, other)));
        }
        if let Some(other) = run.peers.iter().find(|other| !truth.is_member(**other)) {
            return Some(format!("{host} lists a node of {} that is gone", name(truth, *other)));
        }
        (!truth.plan.is_idle && run.last_good_call < Some(faults_ended))
            .then(|| format!("no call of {host} has succeeded"))
    })
}

/// All views agree. They have the last write, unless the writer has ended and may have taken that write with it.
fn wrong_values(truth: &Truth) -> Option<String> {
    let present = |version| Some(version).filter(|version| ![0, DELETED].contains(version));
    truth.values.iter().find_map(|(topic, last)| {
        let shown = |run: &Run| present(run.version_of(topic));
        let right = match truth.is_member(last.run) {
            true => present(last.version),
            false => shown(truth.members().next()?.1),
        };

        let (id, run) = truth.members().find(|(_, run)| shown(run) != right)?;
        Some(format!("{} has {:?} instead of {right:?} for {topic}", name(truth, id), shown(run)))
    })
}

fn incomplete_values(truth: &Truth) -> Option<String> {
    let (id, _) = truth.members().find(|(_, run)| !truth.plan.is_idle && !run.are_values_complete)?;
    Some(format!("the view of retained values on {} is incomplete", name(truth, id)))
}

fn wrong_presence(truth: &Truth) -> Option<String> {
    let present = truth.instances.iter().filter(|(_, it)| it.withdrawn.is_none() && truth.is_member(it.run));
    let right: BTreeMap<_, _> =
        present.map(|(name, instance)| (name.clone(), instance.states.len() as u64 - 1)).collect();

    let (id, run) = truth.members().find(|(_, run)| run.presence != right)?;
    let instance = right.keys().chain(run.presence.keys()).find(|name| run.presence.get(*name) != right.get(*name))?;
    let (shown, right) = (run.presence.get(instance), right.get(instance));
    Some(format!("{} shows {instance} as {shown:?} instead of {right:?}", name(truth, id)))
}

fn incomplete_presence(truth: &Truth) -> Option<String> {
    let (id, _) = truth.members().find(|(_, run)| !truth.plan.is_idle && !run.is_presence_complete)?;
    Some(format!("the view of presence on {} is incomplete", name(truth, id)))
}
