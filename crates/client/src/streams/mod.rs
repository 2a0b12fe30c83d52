//! Durable streams, key-value buckets and work queues.
//!
//! | to | use |
//! |---|---|
//! | store a message | [`Draft::durable`](crate::Draft::durable); [`Publisher::send_durable`](crate::Publisher::send_durable) for high rates |
//! | create, list and change streams | [`Client::create_stream`](crate::Client::create_stream), [`Client::streams`](crate::Client::streams), [`Stream`] |
//! | replay messages | [`Stream::read`] |
//! | get one message, count messages per topic, remove messages | [`Stream::get`], [`Stream::last`], [`Stream::topics`], [`Stream::purge`] |
//! | share messages among workers | [`Stream::consumer`], [`Client::queue`](crate::Client::queue) |
//! | requeue or drop dead letters | [`Client::dead_letters`](crate::Client::dead_letters) |
//! | read and write keys | [`Client::bucket`](crate::Client::bucket) |
//! | run a handler for each job | [`Worker::runner`] |
//! | store a job's results and finish it, all or nothing | [`Client::transaction`](crate::Client::transaction) |
//! | add a job every few minutes, or by a cron pattern | [`Queue::schedule`] |
//! | let one process at a time do something | [`Client::lock`](crate::Client::lock) |
//! | store files | [`Client::objects`](crate::Client::objects) |
//!
//! The client repeats each request after a reconnect or a change of leader, until
//! [`Builder::stream_timeout`](crate::Builder::stream_timeout). Writes are still executed once, and in order. Readers
//! and workers wait without a time limit.
//!
//! Besides the errors that it lists, a request fails with [`Rejection::Unavailable`] after that timeout, or with
//! [`StreamError::Unknown`] if it may have been executed. On a closed client it fails with [`StreamError::Closed`].
//!
//! A write whose future is dropped may still be executed. All reads are cancel safe.

mod bucket;
mod dead;
mod doubt;
pub(crate) mod error;
mod handler;
mod lease;
pub(crate) mod lock;
mod manage;
mod message;
pub(crate) mod objects;
mod pages;
mod patience;
mod publish;
mod purge;
mod queue;
mod reader;
mod receipt;
mod renewal;
mod requests;
mod runner;
mod running;
mod schedule;
mod scope;
mod staleness;
mod stream;
pub(crate) mod table;
mod transaction;
mod worker;
mod writes;

pub use bucket::{Bucket, Entry, Put, Watch, WatchEvent};
pub use dead::DeadLetters;
pub use error::{StreamError, UnknownOutcome};
pub use handler::{Attempt, JobError};
pub use lock::{Lock, LockLost, Locking};
pub use manage::Replicas;
pub use message::StoredMessage;
pub use objects::{ObjectError, ObjectInfo, Objects};
pub use purge::Purge;
pub use queue::{Push, Queue};
pub use reader::{ReadEvent, Reader};
pub use receipt::{Confirmation, Receipt, Stored};
pub use runner::Runner;
pub use schedule::Scheduling;
pub use sinew_wire::stream::{
    ConsumerConfig, ConsumerInfo, CopyDirection, DEAD_LETTERS, JobInfo, JobState, OrderBy, Rejection, Replies,
    ScheduleInfo, Start, StreamConfig, StreamInfo, StreamKind, StreamLimit, TopicInfo, WhenFull,
};
pub use stream::Stream;
pub use transaction::{JobRef, Transaction};
pub use worker::{Consumer, Delivery, Worker};
