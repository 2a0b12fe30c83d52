//! Discovery, on one node and between nodes.

mod alone;
mod overlay;
