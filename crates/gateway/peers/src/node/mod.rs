//! A connection to another node of the realm. Start with `session`.

pub(crate) mod accept;
pub(crate) mod channel;
pub(crate) mod greet;
pub(crate) mod members_only;
mod outage;
mod port;
pub(crate) mod session;
