//! The members of the realm, and the task that keeps track of them. Start with `driver`.

pub(crate) mod anchors;
pub(crate) mod call_session;
pub(crate) mod config;
pub(crate) mod context;
pub(crate) mod counters;
mod departed;
pub(crate) mod driver;
mod ends;
pub(crate) mod farewell;
pub(crate) mod host;
pub(crate) mod inbound;
pub(crate) mod info;
pub(crate) mod listings;
pub(crate) mod member;
pub(crate) mod members;
mod partners;
pub(crate) mod questions;
