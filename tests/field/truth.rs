//! What has really happened in a run, and what each program has seen of it. The [rules](crate::rules) compare the two.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use sinew_client::{Executed, PeerId};

use crate::kernel::clock::now;
use crate::network::HostId;
use crate::plan::Plan;

/// Numbers the starts of programs, over all hosts.
pub(crate) type RunId = usize;

/// The version of a retained value that is deleted. A deleted topic is never used again.
pub(crate) const DELETED: u64 = u64::MAX;

static TRUTH: Mutex<Option<Truth>> = Mutex::new(None);

/// Only one thread runs at a time, so the lock is free unless this thread holds it.
pub(crate) fn truth() -> MappedMutexGuard<'static, Truth> {
    let guard = TRUTH.try_lock().expect("nobody else holds the truth");
    MutexGuard::map(guard, |truth| truth.as_mut().expect("a realm exists"))
}

/// Stories of the simulator itself, and those with programs of their own, have no realm.
pub(crate) fn has_realm() -> bool {
    TRUTH.try_lock().is_none_or(|truth| truth.is_some())
}

pub(crate) fn begin(plan: Plan) {
    *TRUTH.lock() = Some(Truth {
        troubled: BTreeSet::new(),
        phase: Phase::Story,
        plan,
        runs: Vec::new(),
        runs_by_host: BTreeMap::new(),
        hosts_by_key: BTreeMap::new(),
        revoked: BTreeSet::new(),
        values: BTreeMap::new(),
        instances: BTreeMap::new(),
        calls: Vec::new(),
        calls_to_all: Vec::new(),
        acked: Vec::new(),
        stream: Stream::default(),
    });
}

/// Whether anything that goes wrong now is the product's fault.
pub(crate) fn is_undisturbed() -> bool {
    let truth = TRUTH.try_lock().expect("nobody else holds the truth");
    truth.as_ref().is_some_and(Truth::is_undisturbed)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Story,
    /// The faults have ended, and the programs change no more values and announcements.
    Recovery,
    /// The programs have stopped publishing and calling too.
    Ending,
}

#[derive(Debug)]
pub(crate) struct Truth {
    pub(crate) plan: Plan,
    /// The hosts that a fault has hit. Of a partition, these are the hosts of the smaller side.
    pub(crate) troubled: BTreeSet<HostId>,
    pub(crate) phase: Phase,
    pub(crate) runs: Vec<Run>,
    pub(crate) runs_by_host: BTreeMap<HostId, Vec<RunId>>,
    pub(crate) hosts_by_key: BTreeMap<PeerId, HostId>,
    pub(crate) revoked: BTreeSet<HostId>,
    /// The last write of each retained topic. Only one host writes a topic.
    pub(crate) values: BTreeMap<String, Write>,
    pub(crate) instances: BTreeMap<String, Instance>,
    pub(crate) calls: Vec<Call>,
    pub(crate) calls_to_all: Vec<CallToAll>,
    pub(crate) acked: Vec<Acked>,
    pub(crate) stream: Stream,
}

/// One program, from its start until it ends or begins to drain.
#[derive(Debug, Default)]
pub(crate) struct Run {
    pub(crate) host: HostId,
    pub(crate) started: Duration,
    /// By its host's wall clock. No record of its node has an earlier epoch.
    pub(crate) started_ms: u64,
    pub(crate) key: Option<PeerId>,
    pub(crate) ended: Option<Duration>,
    /// Whether its host's disk was erased after it.
    pub(crate) is_erased: bool,
    /// When its last freeze has ended, or `Duration::MAX` while it is frozen.
    pub(crate) thawed: Option<Duration>,
    pub(crate) serving_since: Option<Duration>,
    /// When its node was seen to know that these hosts are revoked.
    pub(crate) knows_revoked: BTreeMap<HostId, Duration>,

    /// The nodes that its node lists now, and when it has last listed each node.
    pub(crate) peers: BTreeSet<RunId>,
    pub(crate) last_listed: BTreeMap<RunId, Duration>,
    /// When it has last looked at its members without finding each node.
    pub(crate) last_unlisted: BTreeMap<RunId, Duration>,
    /// The relay of each of its relayed links, by the host at the other end.
    pub(crate) relays: BTreeMap<HostId, HostId>,
    /// The path of each of its links.
    pub(crate) paths: BTreeMap<HostId, sinew_peers::Path>,
    /// When it has sent each of its live messages.
    pub(crate) sent: Vec<Duration>,
    pub(crate) feeds: Vec<Feed>,
    /// How many commands with a time to live it has received.
    pub(crate) commands: usize,
    /// When it has begun the last call that has succeeded.
    pub(crate) last_good_call: Option<Duration>,
    /// When it has begun the last durable publish that has succeeded.
    pub(crate) last_stored: Option<Duration>,

    pub(crate) are_values_complete: bool,
    /// When that last changed.
    pub(crate) values_changed: Duration,
    /// The versions of each retained value that its view has shown, and since when.
    pub(crate) values: BTreeMap<String, Vec<(u64, Duration)>>,
    pub(crate) is_presence_complete: bool,
    /// When that has last changed.
    pub(crate) presence_changed: Duration,
    pub(crate) presence: BTreeMap<String, u64>,
}

/// A subscription to the live messages of one host.
#[derive(Debug, Default)]
pub(crate) struct Feed {
    pub(crate) source: HostId,
    pub(crate) since: Duration,
    /// The numbers of the messages of each run, in the order of their arrival.
    pub(crate) received: BTreeMap<RunId, Vec<usize>>,
    pub(crate) lagged: u64,
    pub(crate) last_gap_notice: Option<Duration>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Write {
    pub(crate) run: RunId,
    pub(crate) version: u64,
}

/// An announcement.
#[derive(Debug)]
pub(crate) struct Instance {
    pub(crate) run: RunId,
    /// When the node has confirmed each state. The states are numbered from 0.
    pub(crate) states: Vec<Duration>,
    /// When the program has begun to withdraw it.
    pub(crate) withdrawn: Option<Duration>,
}

#[derive(Debug, Default)]
pub(crate) struct Call {
    pub(crate) executions: u32,
    /// What the caller was told.
    pub(crate) outcome: Option<Executed>,
}

#[derive(Debug, Default)]
pub(crate) struct CallToAll {
    /// The program of each execution.
    pub(crate) executions: Vec<RunId>,
    /// What the caller was told of each node.
    pub(crate) outcomes: Vec<(PeerId, Executed)>,
}

/// A message at the level `acked`.
#[derive(Debug, Default)]
pub(crate) struct Acked {
    pub(crate) readers: u64,
    /// How many subscribers have confirmed it, by its report.
    pub(crate) delivered: u64,
}

/// The one stream of a realm with a store.
#[derive(Debug, Default)]
pub(crate) struct Stream {
    /// When the first program was told that it exists.
    pub(crate) created: Option<Duration>,
    /// The hosts whose nodes may acknowledge messages without storing them, according to the manual.
    pub(crate) excepted: BTreeSet<HostId>,
    /// The payload of a message is its position here.
    pub(crate) messages: Vec<StoredMessage>,
    /// The messages that it has at the end, or why they cannot be read.
    pub(crate) read: Option<Result<BTreeSet<usize>, String>>,
    /// The id of the first log that was seen on a disk, and the host of that disk.
    pub(crate) first_log: Option<(u64, HostId)>,
}

/// A message on one of the stream's topics.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StoredMessage {
    pub(crate) run: RunId,
    pub(crate) level: Level,
    pub(crate) sent: Duration,
    /// Whether the stream existed when the message was sent, and the publisher's host was not excepted.
    pub(crate) is_stored_topic: bool,
    pub(crate) is_acknowledged: bool,
}

/// How a publisher asks for an acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Level {
    Acked,
    /// The level `fire`, and then a flush.
    Flushed,
    Durable,
}

impl StoredMessage {
    /// Whether the stream must have it. A durable publish is answered with a sequence number, so it has no exceptions.
    pub(crate) fn is_owed(&self) -> bool {
        self.is_acknowledged && (self.is_stored_topic || self.level == Level::Durable)
    }
}

impl Run {
    /// The version that its view shows, or 0 if the view has never had the value.
    pub(crate) fn version_of(&self, topic: &str) -> u64 {
        self.values.get(topic).and_then(|versions| versions.last()).map_or(0, |(version, _)| *version)
    }

    /// Whether it has not been frozen for this long.
    pub(crate) fn has_run_for(&self, duration: Duration) -> bool {
        self.thawed.is_none_or(|thawed| thawed.saturating_add(duration) <= now())
    }
}

impl Truth {
    pub(crate) fn is_undisturbed(&self) -> bool {
        self.troubled.is_empty() && self.plan.has_good_links()
    }

    /// Whether these two hosts have had no fault, and at most one other host has, which they do not need.
    pub(crate) fn are_undisturbed(&self, hosts: [HostId; 2]) -> bool {
        // In a realm behind NATs, any node may carry the traffic of others.
        let is_bystander = |host: &HostId| !hosts.contains(host) && self.plan.sites.len() == 1;
        self.troubled.len() <= 1 && self.troubled.iter().all(is_bystander) && self.plan.has_good_links()
    }

    /// Whether the program is running, and its host belongs to the realm.
    pub(crate) fn is_member(&self, run: RunId) -> bool {
        self.runs[run].ended.is_none() && !self.revoked.contains(&self.runs[run].host)
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = (RunId, &Run)> {
        self.runs.iter().enumerate().filter(|(id, _)| self.is_member(*id))
    }

    /// The run that has made a node's record.
    pub(crate) fn run_of(&self, key: PeerId, epoch: u64) -> Option<RunId> {
        let host = *self.hosts_by_key.get(&key)?;
        self.runs_by_host.get(&host)?.iter().copied().rfind(|run| self.runs[*run].started_ms <= epoch)
    }

    /// When the instance has ended, with its program or before.
    pub(crate) fn end_of(&self, instance: &Instance) -> Option<Duration> {
        instance.withdrawn.or(self.runs[instance.run].ended)
    }
}
