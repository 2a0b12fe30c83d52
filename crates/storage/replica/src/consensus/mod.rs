//! The deterministic part of a replica. The node and the simulation run the same code.
//!
//! `core::Core` wraps raft-rs, whose types do not leave this module. Time, messages and completed writes go in;
//! messages, writes and committed batches come out.

pub(crate) mod applied;
pub(crate) mod checkpoint;
mod clocks;
pub(crate) mod core;
mod fields;
pub(crate) mod files;
mod flow;
mod history;
pub(crate) mod lag;
mod leader;
pub(crate) mod members;
pub(crate) mod message;
pub(crate) mod overview;
pub(crate) mod prune;
mod reads;
mod ready;
mod rebuild;
#[cfg(test)]
mod simulation;
mod tail;
mod writes;
