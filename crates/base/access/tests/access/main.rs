//! All tests of the crate, through its public API.

mod admission;
mod claims;
mod decoders;
mod devices;
mod ended;
mod formats;
mod issuers;
mod join_files;
mod lists;
mod logins;
mod operations;
mod placeholders;
mod properties;
mod refusals;
mod rotation;
mod simulation;
#[path = "../../../../../tests/harness/size.rs"]
mod size;
mod spreading;
mod support;
