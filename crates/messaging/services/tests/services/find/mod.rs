//! Discovery, on one node and between nodes.

mod access;
mod alone;
mod notices;
mod overlay;
mod search;
mod simulated;
