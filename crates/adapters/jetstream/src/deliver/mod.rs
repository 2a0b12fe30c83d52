//! Takes the messages of consumers to the clients that pull them or subscribe to them.
//!
//! A consumer that needs no acknowledgements and has no durable name is a *reader*: a position that this node holds. Any
//! other is a consumer in the log, and each connection that uses it is one of its *workers*.

mod bindings;
mod consumers;
mod moving;
mod pull;
mod push;
mod reader;
mod source;
mod worker;

pub(crate) use bindings::{Binding, Bindings};
pub(crate) use consumers::Consumers;
pub(crate) use moving::move_reader;
pub(crate) use pull::Pulls;
pub(crate) use reader::Reader;
