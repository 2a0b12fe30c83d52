//! How a plain publish gets into its stream, whatever its protocol.
//!
//! ```text
//! Publisher ─► route ─┬─► subscribers
//!                     └─► intake ─► the node's writer ─► log
//! ```
//!
//! The route says whether a stream stores the topic ([`topics`]). The run then enters the node's [`intake`], and its
//! result waits for the store ([`wait`]). Nodes before 0.1.3 have no intake, so the leader [`capture`]s their messages.

pub(crate) mod capture;
pub(crate) mod intake;
pub(crate) mod losses;
pub(crate) mod topics;
pub(crate) mod wait;
