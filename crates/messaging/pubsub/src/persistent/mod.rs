//! Persistent retained values: replicated to every node, saved by the node, and never evicted.
//!
//! The node that accepts an update stamps it and queues a copy for every other node, ahead of the message itself. The
//! greater stamp wins everywhere. Copies can be lost, so nodes also compare [digests](digest::Digest).
//!
//! A topic has either a persistent value or a [local one](crate::retained::local). Each kind has its own limits.

pub(crate) mod digest;
pub(crate) mod merge;
mod publish;
pub(crate) mod records;
pub(crate) mod table;
