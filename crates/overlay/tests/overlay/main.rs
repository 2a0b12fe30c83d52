//! Overlays that talk to each other on loopback.

mod bootstrap;
mod common;
mod dht;
mod hostile;
mod lost;
mod relay;
mod traffic;
