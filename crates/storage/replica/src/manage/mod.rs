//! Everything around a running replica: where replicas are, and how they come and go.

pub(crate) mod accept;
pub(crate) mod announce;
mod calls;
mod candidates;
mod copy;
pub(crate) mod create;
pub(crate) mod leave;
pub(crate) mod locate;
pub(crate) mod operator;
mod place;
mod readiness;
pub(crate) mod rollout;
mod room;
mod sites;
pub(crate) mod supervisor;
