//! JetStream's JSON, subjects and headers, and what they mean in Sinew's terms.

pub mod consumer;
pub mod error;
mod fuzzing;
pub(crate) mod get;
pub(crate) mod json;
pub(crate) mod message;
pub mod names;
pub(crate) mod parcel;
pub mod publish;
pub(crate) mod pull;
pub mod schedule;
pub(crate) mod source;
pub mod stream;
pub(crate) mod subject;
pub mod time;

#[doc(hidden)]
pub use fuzzing::fuzz;
