//! The services of one node: who provides them, how they are found, and how they are called.
//!
//! A client *announces* a service name and holds a *lease* on it. Each lease is one *instance* of the service. A
//! service that accepts calls is a *procedure*, and the clients behind its instances are its *providers*.
//!
//! | module | job | start at |
//! |---|---|---|
//! | [`leases`] | grants, renews and expires the leases of this node's clients | [`leases::Registry`] |
//! | [`find`] | lists and looks up the services of the whole realm | [`find::Discovery`] |
//! | [`choice`] | picks the provider for a call, by latency, load and failures | [`choice::Balancer`] |
//! | [`calls`] | forwards each call with its data, and handles queueing, retries and timeouts | [`calls::Calls`] |
//!
//! `find` builds on `leases`, and `calls` on `find` and `choice`. `leases` and `choice` use no runtime, socket or
//! clock.
//!
//! This crate reads from no connection. `sinew-peers` passes it the frames it receives, and this crate puts the frames
//! to send into each connection's [`CallQueue`](sinew_connection::CallQueue). `docs/internals/paths/call.md` follows a
//! call from its caller to its provider.

#![warn(missing_docs)]

pub mod calls;
pub mod choice;
mod counter;
pub mod find;
pub mod leases;
