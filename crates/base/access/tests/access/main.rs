//! All tests of the crate, through its public API.

mod admission;
mod decoders;
mod formats;
mod issuers;
mod lists;
mod logins;
mod operations;
mod placeholders;
mod properties;
mod simulation;
mod spreading;
mod support;
