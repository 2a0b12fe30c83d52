//! Stores the plain publishes that a node has gathered from its clients. One message's fate is not that of the others.

use std::collections::BTreeSet;

use sinew_wire::PeerId;
use sinew_wire::entry::{Entries, Entry};
use sinew_wire::stream::{Append, Appended, Breach, Rejection, Response, Sequence, SkipReason, Skipped};

use crate::append::Block;
use crate::item::{ClientId, PlainRun};
use crate::marks;
use crate::run::Location;
use crate::state::State;

/// What has become of a write's messages so far.
#[derive(Default)]
struct Progress<'a> {
    position: u32,
    skipped: Vec<Skipped>,
    cause: Option<Rejection>,
    /// The publishers and topics that have met a full stream. A smaller message must not overtake one that is repeated.
    full: BTreeSet<(PeerId, &'a str)>,
}

impl<'a> Progress<'a> {
    fn skip(&mut self, run: &'a PlainRun, messages: u32, cause: Rejection) {
        let reason = SkipReason::from(&cause);
        match self.skipped.last_mut() {
            Some(last) if last.reason == reason && last.first + last.messages == self.position => {
                last.messages += messages
            }
            _ => self.skipped.push(Skipped { first: self.position, messages, reason }),
        }

        if reason == SkipReason::Full {
            self.full.insert((run.publisher, &run.topic));
        }
        self.position += messages;
        self.cause.get_or_insert(cause);
    }
}

impl State {
    pub(crate) fn write_plain(
        &mut self,
        writer: ClientId,
        number: u64,
        runs: &[PlainRun],
        marks: Option<&[u32]>,
        block: Block<'_>,
    ) -> Response {
        let bytes: u64 = runs.iter().map(|run| u64::from(run.bytes)).sum();
        if bytes != block.entries.len() as u64 || runs.iter().any(|run| run.messages > run.bytes) {
            return Response::Rejected(Rejection::Invalid("the runs do not match their entries".to_owned()));
        }

        let sequence = Sequence { number, previous: 0, oldest: number };
        if let Some(response) = self.intercept(&writer, sequence) {
            return response;
        }

        let mut progress = Progress::default();
        let mut offset = 0;
        for (run, mark) in runs.iter().zip(marks::of_runs(marks)) {
            let entries = part(block, offset, run.bytes as usize);
            self.with_mark(mark, |state| state.append_plain(run, entries, &mut progress));
            offset += run.bytes as usize;
        }

        let response = progress.cause.map_or(Response::Done, |cause| Response::Skipped(progress.skipped, cause));
        self.clients.record(writer, sequence, &response, self.common.now);
        response
    }

    fn append_plain<'a>(&mut self, run: &'a PlainRun, block: Block<'_>, progress: &mut Progress<'a>) {
        let stream = match self.storing(&run.topic) {
            Ok(stream) => stream,
            Err(no_stream) => return progress.skip(run, run.messages, no_stream),
        };
        let max_entry = stream.config.keep_bytes.unwrap_or(u64::MAX);
        let max_content = stream.rules().and_then(|rules| rules.max_message_bytes).map_or(u64::MAX, u64::from);
        let can_fit = |entry: &Entry<'_>| {
            entry.encoded_len() as u64 <= max_entry && (entry.headers.len() + entry.payload.len()) as u64 <= max_content
        };

        let is_small = u64::from(run.bytes) <= max_entry.min(max_content);
        if is_small || Entries::new(block.entries).all(|(_, entry)| can_fit(&entry)) {
            return self.append_part(run, run.messages, block, progress);
        }

        for (offset, entry) in Entries::new(block.entries) {
            match can_fit(&entry) {
                true => self.append_part(run, 1, part(block, offset, entry.encoded_len()), progress),
                false => progress.skip(run, 1, Breach::MessageBytes.into()),
            }
        }
    }

    fn append_part<'a>(&mut self, run: &'a PlainRun, messages: u32, block: Block<'_>, progress: &mut Progress<'a>) {
        let stored = match progress.full.contains(&(run.publisher, &run.topic)) {
            true => 0,
            false => match self.append(Append { messages, ..run.append() }, None, run.publisher, block) {
                Ok(Appended { duplicate: true, first_seq, .. }) if self.is_on_other_topic(first_seq, &run.topic) => {
                    let cause = format!("message {first_seq} of the stream has the same id, on another topic");
                    return progress.skip(run, messages, Rejection::Conflict(cause));
                }
                Ok(appended) => appended.messages,
                Err(cause) => return progress.skip(run, messages, cause),
            },
        };

        progress.position += stored;
        if stored < messages {
            let name = self.storing(&run.topic).map(|stream| stream.config.name.clone());
            progress.skip(run, messages - stored, Rejection::Full(name.unwrap_or_default()));
        }
    }

    /// Nodes know ids by topic, so subscribers got such a duplicate, and its publisher takes it for a new message.
    fn is_on_other_topic(&self, seq: u64, topic: &str) -> bool {
        let first = || self.storing(topic).ok()?.index.get(seq, self.tables());
        self.common.has_order && first().is_some_and(|first| first.label.topic != topic)
    }
}

pub(crate) fn part(block: Block<'_>, offset: usize, len: usize) -> Block<'_> {
    let at = Location { offset: block.at.offset + offset as u32, len: len as u32, ..block.at };
    Block { entries: &block.entries[offset..offset + len], at }
}
