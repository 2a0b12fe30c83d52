//! Nodes in the process of the test.

mod access;
mod common;
mod config;
mod health;
mod node;
mod uplink;
