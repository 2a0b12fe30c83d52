//! Links over each transport.

#[path = "../../../../../tests/harness/aim.rs"]
#[expect(unreachable_pub, reason = "it is public in the harness")]
mod aim;
mod common;
mod families;
mod footprint;
mod handshake;
mod links;
mod memory;
mod signs;
#[path = "../../../../../tests/harness/skip.rs"]
mod skip;
mod unix;
mod web;
