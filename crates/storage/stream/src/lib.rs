//! The state of durable streams, consumers and buckets.
//!
//! Every replica applies the same batches of [`Item`]s to a [`State`], with the time that each batch carries, and so
//! reaches the same state. This crate decides on conditional writes, limits and retention, and on which worker gets
//! which message.
//!
//! The state holds no payloads. For each run it keeps the sequence numbers and a [`Location`] in the log. Settings,
//! counters and leases are in memory, and whatever grows with the messages is in [`Tables`].
//!
//! This crate uses no sockets, files or clock. No result depends on the order of a hash table.

#![warn(missing_docs)]

mod ages;
mod ahead;
mod append;
mod apply;
mod backlog;
mod calendar;
mod cancel;
mod cause;
mod clients;
mod common;
mod consumer;
mod consumers;
mod copy;
mod copy_step;
mod dead;
mod declare;
mod define;
mod details;
mod epochs;
pub mod erasures;
mod expire;
mod fed;
mod filter;
mod full_disk;
mod gaps;
mod given_up;
mod ids;
mod import;
mod incarnation;
mod index;
mod item;
mod jobs;
mod key;
mod latest;
mod leaf_time;
mod lease_notes;
mod leases;
mod lines;
mod lookup;
mod manage;
mod marker;
mod marks;
mod objects;
mod open;
mod order;
mod outages;
mod outbox;
mod overlap;
mod owned;
mod pairs;
mod passed;
mod plain;
mod purge;
mod quota;
mod read;
mod receipts;
pub mod references;
mod refill;
mod replaced;
mod replies;
mod requeue;
mod retention;
mod ruled;
mod rules;
mod run;
mod scan;
mod schedule;
mod seek;
mod select;
mod snapshot;
mod source;
mod source_page;
mod source_state;
mod state;
mod stream;
mod tables;
mod tally;
mod tick;
mod timetable;
mod transaction;
mod trash;
mod whole_snapshot;
mod work;

pub use ahead::AHEAD_MS;
pub use apply::{Effects, Outcome, entry_bytes};
pub use calendar::{Calendar, ClockReading, FIRST_DATE, PLAUSIBLE_PAUSE_MS, SHORT_PAUSE_MS, Witness};
pub use common::{
    CALENDAR_FORMAT, CODES_FORMAT, COPIES_FORMAT, FILTERS_FORMAT, INCARNATIONS_FORMAT, JOBS_FORMAT, LEASES_FORMAT,
    MARKS_FORMAT, ORDER_FORMAT, OUTAGES_FORMAT, OWNERS_FORMAT, PLAIN_WRITES_FORMAT, REPLIES_FORMAT, RULES_FORMAT,
    UNBOUNDED_FORMAT,
};
pub use consumer::Activity;
pub use copy_step::{CopyPage, CopyStep, CopyTarget, SourcePage, starts_empty};
pub use declare::OPEN_PREFIXES;
pub use fed::{Route, Routes, parse_all};
pub use incarnation::{incarnation, last_restored};
pub use item::{Account, Ahead, ClientId, FormatError, Item, Owned, PlainRun, Tick};
pub use leaf_time::{LEAF_TIME_HEADER, has_leaf_time};
pub use leases::ANY_WORKER;
pub use marker::encode_expiry_headers;
pub use marks::shown_mark;
pub use objects::ObjectStore;
pub use owned::SUSPENDED_MS;
pub use read::Selection;
pub use refill::Refill;
pub use replaced::Replaced;
pub use run::{Location, NO_SESSION, Piece};
pub use state::State;
pub use stream::parse_patterns;
pub use tables::{MemoryTables, Tables};
pub use tally::{Exhausted, Failure};
pub use tick::DueSchedule;
pub use work::{Supply, is_own_reason};
