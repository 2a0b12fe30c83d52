//! Discovery, on one node and between nodes.

mod access;
mod alone;
mod overlay;
mod search;
mod simulated;
