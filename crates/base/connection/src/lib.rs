//! The life cycle of a connection: the greeting, frames in both directions, and the goodbye.
//!
//! Three roles hold a connection: a node towards a client, a node towards another node, and the SDK. Each exchanges its
//! first frames through a [`Greeting`], reads the later ones through a [`Connection`] with its own [`Handler`], tracks
//! its peer with [`Liveness`], and gets an [`End`] that says why the connection is over.
//!
//! A node writes with [`write()`], which empties two queues: [`Outgoing`] for control frames and messages, and
//! [`CallQueue`] for the frames of calls. They have a lock each, so that a call never waits for a publisher.

#![warn(missing_docs)]

mod call_queue;
mod channel;
pub mod clock;
mod driver;
mod end;
mod greet;
mod link_clock;
mod liveness;
mod outgoing;
mod pace;
mod writer;

pub use call_queue::{Body, CallQueue, CallQueueError};
pub use channel::{Channel, ChannelReceiver, ChannelSender};
pub use driver::{CLOSE_TIMEOUT, Connection, Handler, SHORT_CLOSE_TIMEOUT, TIME_SLICE, sleep_until};
pub use end::End;
pub use greet::Greeting;
pub use link_clock::LinkClock;
pub use liveness::Liveness;
pub use outgoing::{Next, Outgoing, Source, WriteBatch};
pub use pace::{Capacity, Pace};
pub use writer::{Wrote, not_sent, overflow, write, write_paced};
