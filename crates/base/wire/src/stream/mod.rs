//! Requests to durable streams, and their responses.
//!
//! ```text
//! log u8 = 0 | id u64 | head_len u32 | head | entries
//! ```
//!
//! The head is a [`Request`] or a [`Response`], encoded by [`codec`]. A response has the id of its request.
//! Readers and workers poll, so an open request is their credit for one response, or with [`Request::FetchPages`] a few.
//!
//! Most of these types are also stored in the log. Never change their fields, and add variants only at the end.

mod conditions;
mod config;
mod copy;
mod details;
pub(crate) mod error;
mod feed;
mod freshness;
mod history;
mod import;
pub(crate) mod instances;
mod jobs;
mod lease;
mod owner;
mod replies;
mod request;
mod response;
mod resume;
mod rules;
mod schedule;
mod series;
mod transaction;
mod with_owners;

use bytes::{BufMut, Bytes, BytesMut};
pub use conditions::Conditions;
pub use config::{
    ConsumerConfig, DEAD_LETTERS, DEAD_PREFIX, MAX_PATTERNS, QUEUE_CONSUMER, Start, StreamConfig, StreamKind, WhenFull,
    check_name, requeue_id,
};
pub use copy::{Copied, CopiedRun, CopyDirection, CopyState, HISTORY_PUBLISHER, Lineage, Position};
pub use details::{CatalogPage, CatalogRow, CatalogStream, ConsumerDetails, Counts, Mark, StreamDetails};
pub use error::{Rejection, StreamLimit};
pub use feed::{Feed, MAX_SOURCES, Mapping, Source, SourceState};
pub use freshness::{Freshness, LEADER_WAIT};
pub use history::{Epoch, Held, History, MAX_EPOCHS, Place, Receipt};
pub use import::{Import, ImportRole, Imported, ImportedState};
pub use instances::DURABLE_INSTANCE;
pub use jobs::{
    ATTEMPTS_HEADER, ERROR_HEADER, JobInfo, JobPage, JobState, MAX_ERROR_BYTES, OrderBy, bounded_error,
    is_cause_header, job_key, job_topic, without_cause,
};
pub use lease::{JETSTREAM_WORKERS, is_job_of};
pub use owner::{OwnerKind, ScheduleOwner};
pub use replies::Replies;
pub use request::{
    Append, ConsumerRef, Fetch, JobQuery, Latest, List, Operation, Part, Pull, Purge, Request, Scan, Scope, Sequence,
    Series, TopicQuery, Transaction, Verdict, Which,
};
pub use response::{
    Appended, Committed, ConsumerInfo, CopyHealth, CopyInfo, Label, Page, Response, SkipReason, Skipped, StoredRun,
    StreamInfo, TopicInfo, Written,
};
pub use resume::check_position;
pub use rules::{Acks, ConsumerDefinition, ConsumerRules, Push, Put, Retention, Rollup, StreamDefinition, StreamRules};
pub use schedule::{
    MAX_SCHEDULE_BYTES, PAUSED_MS, SCHEDULE_HEADER, Schedule, ScheduleInfo, SchedulePage, SchedulePut, TICK_HEADER,
    TICKS_HEADER, Timing,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use crate::cause::{BadSchedule, Breach};
use crate::cursor::Cursor;
use crate::{DecodeError, FrameHeader, FrameKind, HEADER_LEN, codec};

/// Largest head of a request, in bytes.
pub const MAX_REQUEST_HEAD: usize = 64 << 10;

/// The size at which a response is full, in bytes. A single message may be larger.
pub const PAGE_BYTES: usize = 256 << 10;

/// Why a payload above [`crate::MAX_STORED_PAYLOAD`] is refused.
pub const TOO_LARGE: &str = "a stream holds no message above 16 MiB";

/// Appends a whole stream frame to `out`.
pub fn encode_frame(id: u64, head: &impl Serialize, entries: &[u8], out: &mut BytesMut) {
    let start = out.len();
    FrameHeader { kind: FrameKind::Stream, len: 0 }.encode(out);
    encode(id, head, entries, out);
    set_frame_len(&mut out[start..], 0);
}

/// The start of a stream frame, for a caller that sends `entries_len` bytes of entries after it without copying them.
pub fn frame_prefix(id: u64, head: &impl Serialize, entries_len: usize) -> Bytes {
    let mut prefix = BytesMut::new();
    encode_frame(id, head, &[], &mut prefix);
    set_frame_len(&mut prefix, entries_len);
    prefix.freeze()
}

fn set_frame_len(frame: &mut [u8], following: usize) {
    let len = (frame.len() - HEADER_LEN + following) as u32;
    frame[..4].copy_from_slice(&len.to_le_bytes());
}

/// Appends the body of a stream frame to `out`.
pub fn encode(id: u64, head: &impl Serialize, entries: &[u8], out: &mut BytesMut) {
    let head_len = codec::encoded_len(head);
    out.reserve(13 + head_len + entries.len());
    out.put_u8(0);
    out.put_u64_le(id);
    out.put_u32_le(head_len as u32);
    codec::encode_into(head, out);
    out.put_slice(entries);
}

/// The id of a stream frame, from the start of its body. `None` if that is too short.
pub fn id_of(start: &[u8]) -> Option<u64> {
    start.get(1..)?.first_chunk().copied().map(u64::from_le_bytes)
}

/// Splits the body of a stream frame into id, head and entries. The caller must validate the entries.
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<(u64, T, &[u8]), DecodeError> {
    let mut cursor = Cursor::new(body, "stream frame");
    if cursor.u8()? != 0 {
        return Err(DecodeError::invalid("log number", "is not 0"));
    }
    let id = cursor.u64()?;
    let head_len = cursor.u32()? as usize;
    let head = codec::decode(cursor.bytes(head_len, "stream frame")?)?;
    Ok((id, head, cursor.rest()))
}
