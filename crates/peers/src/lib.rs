//! The clients and the other nodes that a node is connected to.

#![warn(missing_docs)]

pub mod client;
pub mod realm;
