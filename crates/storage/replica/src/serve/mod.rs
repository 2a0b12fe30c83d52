//! Serves the stream requests of clients.
//!
//! ```text
//! client ─► session ─► route ─┬───────────► execute ─► log ─► state
//!                             └─ channel ─► execute, on another node
//! ```
//!
//! The *session* runs on the client's node and checks permissions. Writes and pulls are executed on the leader, and
//! reads on any replica. No node repeats a client's request: after a failure it says so, and the SDK sends it again.

mod advisories;
mod ages;
mod ahead;
mod archive;
mod arrays;
mod authorize;
mod backup;
mod caller;
mod capture;
mod catalog;
mod client;
mod consumer_change;
mod context;
mod copy;
mod copy_health;
mod deletes;
mod doubts;
mod errand;
mod execute;
mod expiry;
mod failure_texts;
mod failures;
mod fence;
mod lanes;
mod large;
mod late;
mod local;
mod logins;
mod lookups;
mod metrics;
mod open_changes;
mod ordered;
mod orphans;
mod outbox;
mod own_consumers;
mod plain;
mod probe;
mod pull;
mod quotas;
mod read;
mod read_ahead;
mod redefined;
mod removal;
mod republish;
mod route;
mod schedules;
mod session;
mod signals;
mod sources;
mod stream_change;
mod streams;
mod visible;
mod vitals;
mod workers;
mod writer;

pub use ages::STEADY_DATE;
pub use archive::{Archive, prune_backup};
pub use caller::Caller;
pub use capture::Settle;
pub use catalog::{Catalog, CatalogUpdate};
pub use client::{AppendError, Cursor, DeadLetter, Found, Incarnation, StoreClient, StoredMessage, of_kind};
pub use context::AskUplink;
pub use large::take_large;
pub use logins::{Logins, MeterOf};
pub use metrics::is_full;
pub use session::StreamSession;
pub use sinew_stream::{
    ANY_WORKER, CopyPage, CopyStep, CopyTarget, OPEN_PREFIXES, Routes, parse_patterns, starts_empty,
};
pub use sources::WINDOW_FOR_SOURCES;
pub use streams::Streams;
pub use vitals::Vitals;
pub use writer::Writer;
