//! Messages above 1 MiB: how large they may be, and what a reader gets that cannot.

use bytes::{Bytes, BytesMut};
use sinew_wire::MAX_STORED_PAYLOAD;
use sinew_wire::entry::exceeds;
use sinew_wire::stream::{Rejection, Response, StoredRun, TOO_LARGE};

use super::errand::Answer;

/// Checks the entries of a write.
pub(super) fn admit(entries: &[u8]) -> Result<(), Rejection> {
    if exceeds(entries, MAX_STORED_PAYLOAD) { Err(Rejection::Invalid(TOO_LARGE.to_owned())) } else { Ok(()) }
}

/// Removes and returns the runs with a payload above `max` bytes, which must be at least 1 MiB. Each is one message.
pub fn take_large<R>(runs: &mut Vec<R>, entries: &mut Bytes, max: usize, bytes: fn(&R) -> u32) -> Vec<R> {
    let mut large = Vec::new();
    if !exceeds(entries, max) {
        return large;
    }

    let mut kept = BytesMut::new();
    for run in std::mem::take(runs) {
        let own = entries.split_to(entries.len().min(bytes(&run) as usize));
        if exceeds(&own, max) {
            large.push(run);
        } else {
            kept.extend_from_slice(&own);
            runs.push(run);
        }
    }

    *entries = kept.freeze();
    large
}

/// Turns the messages of a page that are above `max` bytes into missed ones, and returns them.
pub(super) fn withhold(answer: &mut Answer, max: usize) -> Vec<StoredRun> {
    let (Response::Page(page) | Response::Counted(page, _)) = &mut answer.response else { return Vec::new() };

    let large = take_large(&mut page.runs, &mut answer.entries, max, |run| run.bytes);
    page.missed += large.len() as u64;
    for run in &large {
        tracing::warn!(topic = run.label.topic, seq = run.first_seq, max, "a stored message is too large for a reader");
    }
    large
}
