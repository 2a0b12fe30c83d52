//! Overlays that talk to each other on loopback.

#[path = "../../../../../tests/harness/aim.rs"]
#[expect(unreachable_pub, reason = "it is public in the harness")]
mod aim;
mod bootstrap;
mod common;
mod dht;
mod hostile;
mod lost;
mod relay;
mod traffic;
