//! Discovery, on one node and between nodes.

mod access;
mod alone;
mod overlay;
#[path = "../permits/mod.rs"]
mod permits;
mod search;
