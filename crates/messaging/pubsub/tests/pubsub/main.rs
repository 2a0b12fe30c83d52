//! Delivery on one node, and forwarding between nodes in memory.

#![expect(clippy::disallowed_methods, reason = "these tests pass the real time as an argument")]

mod clients;
mod delivery;
mod forward;
mod groups;
mod hold;
mod pressure;
mod report;
#[path = "../../../../../tests/harness/size.rs"]
mod size;
mod support;
mod suspended;
