//! How a plain publish gets into its stream, whatever its protocol.
//!
//! ```text
//! Publisher ─► route ─┬─► subscribers
//!                     └─► intake ─► the node's writer ─► log
//! ```
//!
//! The route says whether a stream stores the topic ([`topics`]). The run then enters the node's [`intake`], and its
//! result waits for the store ([`wait`]). The leader's [`capture`] shows new streams to the other nodes, and takes the
//! forwarded runs that their node has not stored.

pub(crate) mod capture;
pub(crate) mod intake;
pub(crate) mod losses;
pub(crate) mod topics;
pub(crate) mod wait;
