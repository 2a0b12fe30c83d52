//! The protocol of `sinew-ledger`: a log that 3f+1 operators keep together, while up to f of them lie.
//!
//! This library is the pure part of the program. It has no socket, file or clock: an [`Operator`] takes messages,
//! entries and the time, and returns what to store and to send. Tendermint's rounds and locks come from Malachite. The
//! fast path is in `fast.rs`.
//!
//! It exists for the program, its simulation and its fuzz target. Its API is not stable.

mod batch;
mod codec;
mod context;
mod fast;
#[cfg(feature = "simulation")]
mod fuzz;
mod hash;
mod journal;
mod liar;
mod message;
mod operator;
mod peers;
mod pool;
mod roster;
mod rounds;
mod statement;
mod tally;

pub use batch::{Batch, Bundle, Decided, Entry, Header, MAX_ENTRY, MAX_ID, Tip, leaf};
pub use codec::Invalid;
#[cfg(feature = "simulation")]
pub use fuzz::fuzz_messages;
pub use hash::{Hash, Tree};
pub use journal::{Output, Record, Step, Timer};
pub use liar::{Liar, Lie};
pub use message::{MAX_MESSAGE, Message, PAGE_BATCHES, PAGE_BYTES, Proposal};
pub use operator::{Counts, Operator};
pub use peers::Peer;
pub use pool::Overloaded;
pub use roster::{Bug, Member, Roster, RosterError, Signature, Signer};
pub use statement::{Certificate, Kind, Proof, Signed, Statement};

/// Milliseconds of a monotonic clock.
pub type Millis = u64;
