//! An acknowledged message is stored, and a realm with seeds creates one store.
//!
//! `docs/reference/delivery.md` lists four cases under "Acknowledged but not stored". [`record_creation`] and
//! [`record_empty_start`] except one each. The other two need MQTT 3 or `--no-ack`, which no program uses.

use std::sync::Arc;
use std::time::Duration;

use sinew_store::{Directory, FileSystem, ReadOnly};

use super::{GRACE, Rule, broken, name};
use crate::kernel::clock::now;
use crate::kernel::{home_of, host_name};
use crate::log::note;
use crate::network::HostId;
use crate::truth::{Level, RunId, StoredMessage, Truth};

/// Excepts the hosts that may have been cut off when the stream was created. A host that starts later is not excepted.
pub(crate) fn record_creation(truth: &mut Truth, run: RunId) {
    if truth.stream.created.is_some() {
        return;
    }

    let creator = truth.runs[run].host;
    let is_cut_off =
        |host: &HostId| *host != creator && !truth.troubled.is_empty() && !truth.are_undisturbed([*host, creator]);
    truth.stream.excepted = truth.runs_by_host.keys().copied().filter(is_cut_off).collect();
    truth.stream.created = Some(now());
    note(format_args!("the stream is created, and the hosts {:?} may not know", truth.stream.excepted));
}

/// Excepts a host that starts empty, has no address of another node, and lacks `store.expected`.
pub(crate) fn record_empty_start(truth: &mut Truth, host: HostId) {
    if truth.plan.names_another_node(host) || truth.plan.store.is_some_and(|store| store.is_expected) {
        truth.stream.excepted.remove(&host);
    } else {
        truth.stream.excepted.insert(host);
    }
}

/// Returns the number of a message that is about to be sent.
pub(crate) fn record_message(truth: &mut Truth, run: RunId, level: Level) -> usize {
    let host = truth.runs[run].host;
    if has_had_the_news(truth, run) {
        truth.stream.excepted.remove(&host);
    }

    let is_stored_topic = truth.stream.created.is_some() && !truth.stream.excepted.contains(&host);
    truth.stream.messages.push(StoredMessage { run, level, sent: now(), is_stored_topic, is_acknowledged: false });
    truth.stream.messages.len() - 1
}

/// Whether the node has long been in touch with one that uses the stream. That ends both exceptions.
fn has_had_the_news(truth: &Truth, id: RunId) -> bool {
    let Some(created) = truth.stream.created else { return false };
    let run = &truth.runs[id];

    let is_source = |peer: &RunId| {
        let listed_since = run.last_unlisted.get(peer).unwrap_or(&run.started).max(&created);
        let other = &truth.runs[*peer];
        *listed_since + GRACE <= now() && other.last_stored.is_some() && !truth.stream.excepted.contains(&other.host)
    };
    run.has_run_for(GRACE) && run.peers.iter().any(is_source)
}

/// Call it at the end, with the messages as they were before a program began to read the stream.
pub(crate) fn check_stored(truth: &Truth, messages: &[StoredMessage]) {
    let stored = match &truth.stream.read {
        Some(Ok(stored)) => stored,
        Some(Err(error)) => return broken(Rule::StoreRecovers, || format!("the stream cannot be read: {error}")),
        None => return broken(Rule::StoreRecovers, || "the reading of the stream does not end".to_owned()),
    };

    let messages = messages.iter().enumerate();
    let lost: Vec<_> = messages.filter(|(number, message)| message.is_owed() && !stored.contains(number)).collect();
    if let Some((number, StoredMessage { run, level, sent, .. })) = lost.first() {
        let (count, host) = (lost.len(), name(truth, *run));
        broken(Rule::Stored, || {
            format!("{count} acknowledged messages are lost, first {number} of {host}, sent at {sent:.1?} as {level:?}")
        });
    }
}

/// Looks for a store on a host's disk. A store that has lost against another keeps its files, so it is enough to look at
/// the end, and before a disk is erased.
pub(crate) fn check_disk(truth: &mut Truth, host: HostId) {
    let files = ReadOnly(FileSystem(home_of(host).join("data/store/0")));
    let Ok(Some(vote)) = sinew_store::inspect(&Directory::new(Arc::new(files), 0)) else { return };

    let (log, first_host) = *truth.stream.first_log.get_or_insert((vote.label.log, host));
    if log != vote.label.log {
        broken(Rule::OneStore, || format!("{} and {} have different stores", host_name(first_host), host_name(host)));
    }
}

/// Names a member that has not stored a message since the faults have ended.
pub(crate) fn unserved(truth: &Truth, faults_ended: Duration) -> Option<String> {
    truth.plan.store?;

    let (id, _) = truth.members().find(|(_, run)| run.last_stored < Some(faults_ended))?;
    Some(format!("no durable publish of {} has succeeded", name(truth, id)))
}
