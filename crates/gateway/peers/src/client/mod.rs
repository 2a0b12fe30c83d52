//! The node's side of a client's connection. Start with `session`.

pub(crate) mod config;
pub(crate) mod context;
mod directory;
pub(crate) mod entry;
mod idle;
mod liveness;
mod monitor;
mod pacing;
mod provider;
mod renewal;
mod requests;
pub(crate) mod session;
mod subscriptions;
pub(crate) mod table;
mod tokens;
mod views;
