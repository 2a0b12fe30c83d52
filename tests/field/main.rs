//! Runs whole nodes on simulated hosts and networks, in virtual time. See `docs/internals/simulation.md`.
#![cfg(target_os = "linux")]

mod c_library;
mod kernel;

mod disk;
mod log;
mod network;
mod operator;
mod plan;
mod program;
mod realm;
mod rules;
mod runner;
#[path = "../harness/size.rs"]
mod size;
mod stories;
mod story;
mod truth;
mod world;
