//! The publishers that stand for a node's own writes to the log.

/// The instance under which live subscribers get durable messages. It keeps the leader from storing them again, so no
/// client may use it.
pub const DURABLE_INSTANCE: u64 = u64::from_be_bytes(*b"durable!");

/// No node sends it any more. It stays reserved, because a leader of 0.1.7 takes it for [`DURABLE_INSTANCE`].
pub const STORING_INSTANCE: u64 = u64::from_be_bytes(*b"storing!");

/// Whether the node of this publisher has sent its messages to the log itself.
pub const fn is_stored_by_sender(instance: u64) -> bool {
    matches!(instance, DURABLE_INSTANCE | STORING_INSTANCE)
}
