//! Plain numbers for metrics.

use crate::Refused;

/// Current sizes, and event counts since the start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters {
    /// Members that are up, without this node.
    pub members: usize,
    /// Members that are down and still remembered.
    pub remembered: usize,
    /// Failed members of which only the identity is kept, to try them now and then.
    pub lost: usize,
    /// Keys in all replicas.
    pub entries: usize,
    /// Estimated memory of those keys, in bytes.
    pub entry_bytes: usize,
    /// Keys that this node publishes.
    pub published: usize,
    /// Tombstones of this node's removed keys.
    pub tombstones: usize,
    /// Outputs that wait to be fetched.
    pub outputs: usize,
    /// Requests under way.
    pub requests: usize,
    /// Members that this node stays in contact with.
    pub neighbours: usize,
    /// See [`crate::Membership::slowness`].
    pub slowness: u32,
    /// Messages sent.
    pub messages_out: u64,
    /// Their bytes.
    pub bytes_out: u64,
    /// Messages received.
    pub messages_in: u64,
    /// Their bytes.
    pub bytes_in: u64,
    /// Requests and responses sent.
    pub requests_out: u64,
    /// Their bytes.
    pub request_bytes_out: u64,
    /// Requests and responses received.
    pub requests_in: u64,
    /// Their bytes.
    pub request_bytes_in: u64,
    /// Requests that got no answer.
    pub requests_failed: u64,
    /// Messages dropped because the output queue was full.
    pub messages_dropped: u64,
    /// Signatures checked.
    pub verified: u64,
    /// Records signed.
    pub signed: u64,
    /// Received records that were already known: the overhead of gossip.
    pub duplicates: u64,
    /// How often this node refuted a claim that it was down.
    pub renewals: u64,
    /// How often this node was starved of CPU and postponed its probe deadlines.
    pub stalls: u64,
    /// Refusals per reason, indexed by [`Refused::index`] and named by [`Refused::NAMES`].
    pub refused: [u64; Refused::REASONS],
}
