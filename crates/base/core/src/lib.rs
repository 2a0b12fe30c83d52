//! Bounded queues with overflow policies, credit windows and a shared memory budget.
//!
//! The parts of flow control, without I/O: no clock, no tasks, no waiting. An operation that has no room says so in its
//! result, and the caller decides whether to wait or to report a drop.
//!
//! - [`Queue`] holds [`Batch`]es within [`Limits`]; its [`Policy`] says what happens beyond them.
//! - [`Overflow`] is a FIFO queue plus a second queue, ordered by priority, for the items that do not fit.
//! - [`SendWindow`] and [`ReceiveWindow`] are the two ends of one credit window.
//! - [`Pacer`] *thins* messages: for each key, it passes at most one message per [`Interval`].
//! - [`Budget`] bounds the memory of all queues together.
//! - [`Unanswered`] measures how long a ping has gone unanswered.
//! - [`PeerClock`] tells how long a message has waited in a link.
//! - [`Completeness`] decides when a client learns that its live view is complete.
//! - [`backoff`] is the delay before a retry.
//! - [`session`] is the interface to the codecs of other protocols.

#![warn(missing_docs)]

mod advice;
mod backoff;
mod batch;
mod budget;
mod header_text;
mod index;
mod interval;
mod liveness;
mod overflow;
mod pacer;
mod peer_clock;
mod policy;
mod progress;
mod queue;
pub mod request;
pub mod session;
pub mod share;
mod window;

pub use advice::Advice;
pub use backoff::backoff;
pub use batch::Batch;
pub use budget::{Budget, Reservation};
pub use header_text::{header_text, one_line};
pub use interval::{Interval, InvalidInterval};
pub use liveness::Unanswered;
pub use overflow::Overflow;
pub use pacer::{Paced, Pacer};
pub use peer_clock::{KnownClock, PeerClock};
pub use policy::{DropReason, Policy};
pub use progress::{Completeness, Progress};
pub use queue::{Limits, Queue};
pub use window::{Overgranted, Overrun, ReceiveWindow, SendWindow};
