//! Delivery on one node, and forwarding between nodes in memory.

mod clients;
mod delivery;
mod forward;
mod groups;
mod hold;
mod pressure;
mod report;
mod support;
mod suspended;
