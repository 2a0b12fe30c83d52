//! Takes the messages of consumers to the clients that pull them or subscribe to them.
//!
//! An ordered consumer or a watch is a *reader*: a position that this node holds, and that its client can replace. Any
//! other is a consumer in the log, and each subscription that uses it is one of its *workers*.

mod batch;
mod bindings;
mod consumers;
mod copies;
mod lanes;
mod lead;
mod moving;
mod pull;
mod push;
mod reader;
mod resume;
mod source;
mod turns;
mod worker;

pub(crate) use bindings::{Binding, Bindings};
pub(crate) use consumers::Consumers;
pub(crate) use lanes::Pulls;
pub(crate) use moving::{check_room, move_reader};
pub(crate) use reader::Reader;
