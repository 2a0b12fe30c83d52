//! Aggregates the routing events and states of a realm's nodes into frames for the live view.
//!
//! While the realm has viewers, each node records routing events in a [`Ring`] and sends them in batches ([`Batcher`]).
//! A node with viewers feeds all nodes' batches and states to an [`Aggregate`], which produces a [`Frame`] every half
//! second.
//!
//! This crate is pure: time comes in as an argument. Everything in it is bounded, whatever the nodes send.

#![warn(missing_docs)]

mod aggregate;
mod batcher;
pub mod frame;
mod histogram;
pub mod history;
mod nodes;
mod ring;
mod sample;
mod seen;
mod sketch;
mod sources;
mod windows;

pub use aggregate::{Aggregate, Load, Local};
pub use batcher::{Batcher, Routed};
pub use frame::Frame;
pub use nodes::MAX_NODES;
pub use ring::{Ring, Taken};
pub use seen::{MAX_RANGES, REMEMBERED};
pub use sketch::{Packed, Sketch};
pub use windows::MAX_KEYS;
