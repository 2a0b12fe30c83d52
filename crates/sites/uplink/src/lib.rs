//! The protocol between a *leaf* realm and its *hub*. `docs/operating/leaves.md` describes what users see of it.
//!
//! A *session* is what both ends remember of each other. It outlives connections: a [`Pipe`] counts its frames, and sends
//! again what the last connection has lost. Apart from who dials and who runs the copies of streams, the ends are alike.
//!
//! This crate uses no sockets and no clock. `sinew-leaves` connects it to a node.

#![warn(missing_docs)]

mod backlog;
mod claim;
pub mod clocks;
mod filter;
mod holder;
mod liveness;
pub mod message;
pub mod origin;
mod overlap;
mod page_size;
mod passed;
mod pipe;
mod redial;
mod resume;
mod wanted;
mod window;

pub use backlog::Backlog;
pub use claim::{Bid, Claimant};
pub use filter::{Filter, Filters, MAX_FILTERS, common};
pub use holder::{Duty, MAX_DEPTH, Standing, State};
pub use liveness::{Liveness, Side, Verdict};
pub use overlap::Overlap;
pub use page_size::{PageSize, shorten};
pub use passed::keep_history;
pub use pipe::{Lane, MAX_FRAME, MAX_MESSAGE, Pipe, Received};
pub use redial::{Redial, Setback};
pub use resume::{Resume, Source};
pub use wanted::{MAX_WANTS, Want, Wanted};

use std::time::Duration;

/// For this long after a connection has broken, messages wait for the next one. Then they are dropped and counted.
pub const WAIT_TIME: Duration = Duration::from_secs(30);

/// A session ends after this long without a connection.
pub const SESSION_TIME: Duration = Duration::from_secs(600);
