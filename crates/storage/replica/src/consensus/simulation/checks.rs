//! What must hold after every step.

use std::collections::BTreeMap;

use raft::eraftpb::MessageType;
use sinew_store::{Kind, Record, Vote};

use super::keys::Keys;
use super::node::Process;
use crate::consensus::core::Core;
use crate::consensus::files::Loaded;
use crate::consensus::members::Members;
use crate::consensus::message::Envelope;
use crate::machine::{Batch, extent};

/// How often each kind of event happened.
pub(super) type Totals = BTreeMap<&'static str, u64>;

/// What a replica has synced.
#[derive(Default, Clone, Copy)]
struct Synced {
    term: u64,
    last: u64,
    highest_ever: u64,
}

#[derive(Default)]
pub(super) struct Checks {
    /// The committed log, and the state after each batch.
    history: Vec<(Record, Keys)>,
    pub(super) members: Members,
    pub(super) time: u64,
    synced: BTreeMap<u64, Synced>,
    /// The process that has acted as the leader of each term.
    leaders: BTreeMap<u64, u64>,
    /// The last vote that each replica has sent.
    votes: BTreeMap<u64, (u64, u64)>,
    pub(super) totals: Totals,
    /// A replica has forgotten its promises unnoticed, so Raft guarantees nothing.
    pub(super) suspended: bool,
}

impl Checks {
    pub(super) fn count(&mut self, name: &'static str) {
        *self.totals.entry(name).or_default() += 1;
    }

    pub(super) fn committed(&self) -> u64 {
        self.history.len() as u64
    }

    fn keys_at(&self, index: u64) -> Keys {
        self.history[..index as usize].last().map(|(_, keys)| *keys).unwrap_or_default()
    }

    pub(super) fn on_start(&self, Loaded { vote, applied, tail, .. }: &Loaded, keys: Keys) {
        if self.suspended {
            return;
        }
        let Vote { replica, term, voted_for, .. } = *vote;
        let remembered = self.votes.get(&replica).is_none_or(|sent| *sent == (term, voted_for) || sent.0 < term);
        assert!(remembered, "a replica has forgotten its vote");
        let changes = tail.iter().filter(|record| record.kind == Kind::Members).count();
        assert!(changes <= 1, "a replica starts with voters that are {changes} changes old");
        if applied.index <= self.committed() {
            assert_eq!(keys, self.keys_at(applied.index), "the state rebuilt from files differs");
        }
    }

    pub(super) fn on_sync(&mut self, replica: u64, term: u64, last: u64) {
        let old = self.synced.entry(replica).or_default();
        *old = Synced { term: term.max(old.term), last, highest_ever: last.max(old.highest_ever) };
    }

    pub(super) fn on_send(&mut self, run: u64, envelope: &Envelope) {
        let Some(message) = envelope.message.as_ref().filter(|_| !self.suspended) else { return };
        if matches!(message.msg_type, MessageType::MsgAppend | MessageType::MsgHeartbeat) {
            assert_eq!(*self.leaders.entry(message.term).or_insert(run), run, "a term has two leaders");
        } else if message.msg_type == MessageType::MsgRequestVoteResponse && !message.reject {
            self.votes.insert(message.from, (message.term, message.to));
        }
    }

    pub(super) fn on_commit(&mut self, record: &Record) {
        if self.suspended {
            return;
        } else if let Some((known, _)) = self.history.get(record.index as usize - 1) {
            return assert_eq!(record, known, "two different batches are committed at one index");
        }
        assert!(record.time == 0 || record.time >= self.time, "log time went back");
        self.time = self.time.max(record.time);
        let mut keys = self.keys_at(record.index - 1);
        if let Some(batch) = Batch::of(record) {
            keys.apply(&batch);
            self.count("batches");
        } else if record.kind == Kind::Members {
            for voters in [&self.members.voters, &self.members.outgoing].into_iter().filter(|set| !set.is_empty()) {
                let copies = voters.iter().filter(|id| self.synced[*id].highest_ever >= record.index).count();
                assert!(copies > voters.len() / 2, "a change is committed without both majorities");
            }
            let old = std::mem::replace(&mut self.members, Members::decode(&record.data).unwrap());
            assert!(self.members.format >= old.format, "the format went back");
            if self.members.format > old.format && old.wanted > 0 {
                self.count("switches");
            }
            self.count("changes");
        }
        self.history.push((record.clone(), keys));
    }

    /// What a leader counts as held by a replica is on its disk, unless a later leader has replaced it.
    pub(super) fn check_leader(&self, core: &Core) {
        for (id, progress) in core.node.raft.prs().iter().filter(|_| !self.suspended) {
            let synced = self.synced[id];
            assert!(synced.term > core.term() || synced.last >= progress.matched, "a leader counts an unsynced batch");
        }
    }

    pub(super) fn check_stored(&self, process: &Process, keys: Keys) {
        assert_eq!(keys, self.keys_at(process.core.applied().index));
        keys.live().for_each(|at| {
            let expected = &self.history[at.batch as usize - 1].0.data[at.offset as usize..][..at.len as usize];
            assert_eq!(process.files.store.read(&[extent(at)]).unwrap(), [expected]);
        });
    }
}
