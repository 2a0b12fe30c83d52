//! All tests of the crate, through its public API.

mod admission;
mod decoders;
mod formats;
mod lists;
mod logins;
mod placeholders;
mod properties;
mod simulation;
mod spreading;
mod support;
