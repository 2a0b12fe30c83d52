//! Nodes in the process of the test.

mod access;
mod common;
mod config;
mod health;
mod node;
#[cfg(feature = "leaves")]
mod uplink;
#[cfg(not(any(feature = "protocols", feature = "leaves")))]
mod without_features;
