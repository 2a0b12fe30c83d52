//! Persistent retained values: replicated to every node, saved by the node, and never evicted.
//!
//! The node that accepts an update stamps it, and the greater stamp wins everywhere. Nodes with subscribers get the stamp
//! with the message, and copies [spread] to all others. Copies can be lost, so neighbours also compare
//! [digests](digest::Digest).
//!
//! A topic has either a persistent value or a [local one](crate::retained::local). Each kind has its own limits.

pub(crate) mod digest;
pub(crate) mod history;
pub(crate) mod merge;
pub(crate) mod publish;
pub(crate) mod records;
pub(crate) mod refused;
pub(crate) mod spread;
pub(crate) mod table;
pub(crate) mod unwritten;
