//! The requests and replies of `sinew store`, which travel as JSON.

use serde::{Deserialize, Serialize};

use crate::consensus::members::FORMAT;

/// An operator's request. Nodes are given by name or id. All but the recoveries are answered with a [`Status`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum StoreRequest {
    /// Changes nothing.
    Status,
    /// Adds a replica. With `read_only` it never votes.
    Add { node: String, read_only: bool },
    /// Removes a replica.
    Remove { node: String },
    /// Adds a replica on `new`, and removes the one on `old` once it has caught up.
    Replace { old: String, new: String },
    /// Sets the wanted number of replicas. It removes none.
    Want { replicas: u8 },
    /// Switches the log to the newest format, for good. Every replica must be up and know that format.
    Upgrade,
    /// Makes the answering node the only replica. Without `confirm` it only reports the [`Recovery`].
    Recover { confirm: bool },
    /// A confirmed `Recover`, after which no stream gives a number that it may have given before.
    RecoverAhead,
    /// Says that the clock is right, so that [`Status::unconfirmed_ms`] counts for the ages of messages.
    ConfirmTime,
}

/// The log as one replica sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Status {
    /// The log's id.
    pub log: String,
    /// The Raft term.
    pub term: u64,
    /// The name of the leader's node.
    pub leader: Option<String>,
    /// The last batch applied.
    pub applied: u64,
    /// The size of the log files.
    pub bytes: u64,
    /// The size of the index on disk.
    pub index_bytes: u64,
    /// The format of the log's batches; 0 if the node does not say.
    pub format: u8,
    /// The number of replicas that the leader keeps up.
    pub wanted: u8,
    /// How many more voters may fail. `None` if no majority is up and has room.
    pub may_fail: Option<u8>,
    /// How far the clock was ahead of the log at a start, while nobody has confirmed that so much time has passed.
    pub unconfirmed_ms: u64,
    /// What needs an operator's attention.
    pub problem: Option<String>,
    /// All replicas.
    pub replicas: Vec<ReplicaStatus>,
}

impl Status {
    /// Whether [`StoreRequest::Upgrade`] would switch to a newer format.
    pub const fn may_upgrade(&self) -> bool {
        self.format > 0 && self.format < FORMAT
    }
}

/// One replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ReplicaStatus {
    /// Its node's id.
    pub node: String,
    /// Its node's name.
    pub name: String,
    /// `leader`, `follower`, `spare`, `read-only`, `joining` or `leaving`.
    pub role: String,
    /// Whether it has reported within 2 s.
    pub up: bool,
    /// Committed batches that it had not applied at its last report, or lacks now if it is down.
    pub behind: u64,
    /// Whether it is up, and lacks more than 64 batches or 8 MiB.
    pub lagging: bool,
    /// Free space on its disk.
    pub free_bytes: u64,
    /// Whether its disk has only the reserve left.
    pub full: bool,
    /// Whether a write to its disk has been going on for 5 s.
    pub stalled: bool,
    /// Whether it has applied other batches than the replica that answers. It then does not count as up.
    pub differs: bool,
}

/// How far a node is with giving up its replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum Retirement {
    /// Another change of the replicas comes first.
    Waiting,
    /// The node named `to` copies the log, which has about `bytes`.
    Moving { to: String, copied_bytes: u64, bytes: u64 },
    /// No node is free, so the log goes on with this many replicas.
    Shrinking { replicas: u8 },
    /// The replica gives up its vote and its files, and this many remain.
    Leaving { replicas: u8 },
    /// The log does not need the node any more.
    Done,
}

/// What a forced recovery keeps and loses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Recovery {
    /// The name of the node.
    pub node: String,
    /// Whether the recovery was carried out.
    pub done: bool,
    /// The last batch that this replica has.
    pub last_batch: u64,
    /// When that was written, in milliseconds since 1970, or 0.
    pub last_time: u64,
    /// The first and last batch of each damaged range. `u64::MAX` stands for an unknown end.
    pub lost: Vec<(u64, u64)>,
    /// Reachable replicas that have more, with their last batch.
    pub ahead: Vec<(String, u64)>,
    /// Replicas that did not answer, and may still be running.
    pub silent: Vec<String>,
    /// What becomes of the index, if that is lost.
    pub index: Option<IndexRecovery>,
}

/// How a lost index is replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IndexRecovery {
    /// The log yields all of it.
    Rebuilt,
    /// The streams get the messages that the log still has whole, under new numbers. Lists up to 1,000 of them, those
    /// that lose the most first.
    Refilled(Vec<RefilledStream>),
}

/// A stream whose index could not be rebuilt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefilledStream {
    /// Its name.
    pub name: String,
    /// Its messages according to the last state file.
    pub had: u64,
    /// Its messages after the recovery.
    pub has: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecoveryMode {
    Preview,
    /// With the newest format that the replicas within reach know.
    Force {
        format: u8,
    },
}
