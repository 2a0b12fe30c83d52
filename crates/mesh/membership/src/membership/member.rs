//! The local state for one member.

use std::sync::Arc;
use std::time::Instant;

use sinew_wire::PeerId;

use crate::packet::SwimId;
use crate::replica::Replica;
use crate::wire::Holds;
use crate::{DownReason, Key, Record, Value};

/// A member, as [`crate::Membership::members`] shows it.
#[derive(Debug)]
pub struct Member {
    pub(super) record: Arc<Record>,
    pub(super) status: Status,
    /// It has failed, and its replica is kept in case it returns.
    pub(super) away: bool,
    /// When its first record arrived.
    pub(super) met: Instant,
    /// When `status` last changed.
    pub(super) since: Instant,
    /// It has sent a message to this node directly.
    pub(super) direct: bool,
    /// The hash of its member table in its last message.
    pub(super) summary: Option<u64>,
    /// It has confirmed that it knows our current identity.
    pub(super) knows: bool,
    /// The messages that it has been sent while it had not.
    pub(super) unconfirmed_messages: u32,
    /// The version of our state that it last confirmed. Reset when our identity changes.
    pub(super) confirmed: Option<u64>,
    /// It awaits a confirmation, which we send once our replica is complete.
    pub(super) asked: bool,
    pub(super) replica: Replica,
    pub(super) pull: Pull,
    /// Since when the replica has been behind the record, without any progress.
    pub(super) stalled: Option<Instant>,
    /// Consecutive failed pulls.
    pub(super) pull_failures: u32,
    /// Pulls that timed out since the replica was last complete.
    pub(super) late_pulls: u32,
    /// The peer that brought its latest record.
    pub(super) source: PeerId,
    /// The neighbours that get its records from another node.
    pub(super) declined: Vec<PeerId>,
    /// Requests for a copy of its state that were in vain.
    pub(super) copy_tries: u32,
    pub(super) inquiry: Option<Box<Inquiry>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    Up,
    Down(DownReason),
}

/// The progress of pulling a member's published state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Pull {
    #[default]
    Idle,
    /// Waiting for a free request slot.
    Queued,
    /// The request with this id is in flight.
    Asked(u64),
    /// The pull failed and is retried at this time.
    Later(Instant),
}

/// A member's latest request for receipts.
#[derive(Debug)]
pub(super) struct Inquiry {
    pub(super) round: u64,
    pub(super) state: Holds,
    /// The neighbour that brought it, and takes the receipts.
    pub(super) parent: PeerId,
    pub(super) at: Instant,
    pub(super) is_answered: bool,
}

/// A member that has not confirmed this node's identity gets the record with one message in this many.
const RECORD_INTERVAL: u32 = 8;

impl Member {
    /// Whether the next message to it should carry this node's record.
    ///
    /// A record is ten times as large as a probe. If each message had it, a slow member would get ever more bytes, and
    /// confirm ever later. Messages are lost only with their connection, or from a full mailbox.
    pub(super) fn take_need_for_record(&mut self) -> bool {
        if self.knows {
            return false;
        }

        let earlier = self.unconfirmed_messages;
        self.unconfirmed_messages = earlier.wrapping_add(1);
        !self.is_up() || earlier.is_multiple_of(RECORD_INTERVAL)
    }

    pub(super) fn new(record: Arc<Record>, now: Instant) -> Self {
        Self {
            source: record.peer(),
            record,
            status: Status::Down(DownReason::Failed),
            away: false,
            met: now,
            since: now,
            direct: false,
            summary: None,
            knows: false,
            unconfirmed_messages: 0,
            confirmed: None,
            asked: false,
            replica: Replica::default(),
            pull: Pull::Idle,
            stalled: None,
            pull_failures: 0,
            late_pulls: 0,
            declined: Vec::new(),
            copy_tries: 0,
            inquiry: None,
        }
    }

    /// Its newest record.
    pub const fn record(&self) -> &Arc<Record> {
        &self.record
    }

    /// When it last went up or down.
    pub const fn since(&self) -> Instant {
        self.since
    }

    /// The version of our replica of its state. Lower than its record's version while changes are being pulled.
    pub const fn version(&self) -> u64 {
        self.replica.version()
    }

    /// Number of keys in the replica.
    pub fn keys(&self) -> usize {
        self.replica.len()
    }

    /// The entries of the replica.
    pub fn published(&self) -> impl Iterator<Item = (&Key, &Value)> {
        self.replica.iter()
    }

    /// Whether it has contacted this node directly, and is not only known from gossip.
    pub const fn is_direct(&self) -> bool {
        self.direct
    }

    /// Whether it is up.
    pub fn is_up(&self) -> bool {
        self.status == Status::Up
    }

    /// Whether it has said goodbye.
    pub fn has_left(&self) -> bool {
        self.record.left
    }

    /// Call it after a record or a page has been applied.
    pub(super) fn note_progress(&mut self, has_advanced: bool, now: Instant) {
        let since = self.stalled.filter(|_| !has_advanced).unwrap_or(now);
        self.stalled = (self.version() < self.record.version).then_some(since);
    }

    /// A signed goodbye outweighs a verdict, whichever came first.
    pub(super) fn has_failed(&self) -> bool {
        self.status == Status::Down(DownReason::Failed) && !self.record.left
    }

    pub(super) fn identity(&self) -> SwimId {
        identity(&self.record)
    }
}

pub(super) fn identity(record: &Record) -> SwimId {
    SwimId { peer: record.peer(), epoch: record.info.epoch, life: record.life }
}
