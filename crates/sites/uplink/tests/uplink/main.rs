//! Tests of the uplink's protocol, in virtual time.

#![allow(clippy::disallowed_methods, reason = "virtual time needs one instant to start from")]

mod claim;
mod disk;
mod histories;
mod pages;
mod pipe;
mod rules;
#[path = "../../../../../tests/harness/size.rs"]
mod size;
mod tree;
mod untrusted;
