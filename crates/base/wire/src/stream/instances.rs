//! The publisher that stands for a node's own writes to the log.

/// The instance under which live subscribers get durable messages. It keeps the leader from storing them again, so no
/// client may use it.
pub const DURABLE_INSTANCE: u64 = u64::from_be_bytes(*b"durable!");
