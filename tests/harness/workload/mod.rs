//! A load on a stream and a bucket that records all results, and the checkers for those records.

mod clients;
mod keys;
mod messages;
mod run;

pub use keys::{Action, KeyOperation, check_key};
pub use messages::{Outcome, Received, check_messages};
pub use run::{Workload, WorkloadOptions};
