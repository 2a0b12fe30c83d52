//! Keeps the text of a failed job with the logins that may do the job or manage its stream.
//!
//! A worker's error can quote anything that the worker knows, such as the password of its database. The store cannot
//! tell such a text from one that the worker has chosen, so other readers get neither.

use bytes::BytesMut;
use sinew_access::{Operation as Row, Permit, Target, Verb};
use sinew_stream::{is_own_reason, parse_patterns};
use sinew_wire::entry::{Entries, Entry};
use sinew_wire::stream::{ConsumerRef, DEAD_LETTERS, ERROR_HEADER, JobPage, Label, is_job_of};
use sinew_wire::{Headers, encode_header};

pub(super) fn conceal_jobs(permit: &Permit, consumer: &ConsumerRef, page: &mut JobPage) {
    if runs_the_work(permit, &consumer.stream, &consumer.name, &consumer.topics) {
        return;
    }

    for job in &mut page.jobs {
        if job.error.as_deref().is_some_and(|error| !is_own_reason(error)) {
            job.error = Some(reference(job.seq));
        }
    }
}

/// Appends the entries of a run to `out`, as the client may see them.
pub(super) fn append_concealed(permit: &Permit, label: &Label, entries: &[u8], out: &mut BytesMut) {
    if label.source.is_none() {
        return out.extend_from_slice(entries);
    }

    for (_, entry) in Entries::new(entries) {
        let headers = concealed_headers(permit, label, entry.headers);
        Entry { headers: headers.as_deref().unwrap_or(entry.headers), ..entry }.encode(out);
    }
}

/// What the client gets in place of a dead letter's headers. `None` if it may see them.
pub(super) fn concealed_headers(permit: &Permit, label: &Label, headers: &[u8]) -> Option<BytesMut> {
    let (original, seq) = label.source.as_deref()?;
    let mut names = label.topic.split('.').skip(1);
    let (stream, consumer) = (names.next().unwrap_or_default(), names.next().unwrap_or_default());

    // A letter does not tell the filter of its consumer, so the widest one counts.
    let topics = if is_job_of(stream, original) { format!("$queue.{stream}.>") } else { ">".to_owned() };
    if runs_the_work(permit, stream, consumer, &[topics]) || permit.may(Verb::Manage, DEAD_LETTERS) {
        return None;
    }

    let (reference, mut concealed) = (reference(*seq), BytesMut::new());
    for (key, value) in Headers::decode(headers).unwrap_or_default().iter() {
        let is_hidden = key == ERROR_HEADER && !str::from_utf8(value).is_ok_and(is_own_reason);
        let _no_room = encode_header(key, if is_hidden { reference.as_bytes() } else { value }, &mut concealed);
    }
    Some(concealed)
}

fn runs_the_work(permit: &Permit, stream: &str, consumer: &str, topics: &[String]) -> bool {
    permit.may(Verb::Manage, stream)
        || parse_patterns(topics).is_ok_and(|topics| {
            permit.permissions().grants(Row::Consume, Target { consumer, topics: &topics, ..Target::stream(stream) })
        })
}

/// The workers' logs and the listings name a job by its sequence number.
fn reference(seq: u64) -> String {
    format!("the job has failed; its workers and managers have the details under the job number {seq}")
}
