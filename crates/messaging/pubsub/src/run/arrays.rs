//! The messages of a run that have arrays, as a reader of JSON gets them.

use std::sync::{Arc, OnceLock};

use bytes::BytesMut;
use sinew_core::{Batch, Budget};
use sinew_wire::arrays;
use sinew_wire::entry::Entries;

use super::{ArrayMessage, Run, Slice};

impl Slice {
    /// Whether a message has arrays. Only the first call for a run reads its headers.
    #[inline]
    pub fn has_arrays(&self) -> bool {
        self.first_with_arrays().is_some()
    }

    /// The bytes that a reader of JSON can take at once: one message with arrays, or all before the next such message.
    #[inline]
    pub(crate) fn json_part_len(&self) -> usize {
        match self.first_with_arrays() {
            None => self.bytes(),
            Some(message) if message.start == self.start => (message.end - message.start) as usize,
            Some(message) => (message.start - self.start) as usize,
        }
    }

    /// Splits it so that each message with arrays is alone.
    pub(crate) fn json_parts(self) -> impl Iterator<Item = Self> {
        let mut next = Some(self);
        std::iter::from_fn(move || {
            let whole = next.take()?;
            let messages = whole.messages_within(whole.json_part_len());
            let (part, rest) = whole.split(messages);
            next = rest;
            Some(part)
        })
    }

    /// One of [`Self::json_parts`], with a payload of at most `limit` bytes. All readers share one conversion.
    ///
    /// Fails with the message if it is malformed, or if JSON or the memory cannot hold it.
    #[inline]
    pub(crate) fn into_json(self, limit: usize, budget: &Arc<Budget>) -> Result<Self, Self> {
        let Some(message) = self.first_with_arrays() else { return Ok(self) };
        debug_assert_eq!(self.messages, 1);

        match message.json.get_or_init(|| self.convert(limit, budget)).clone() {
            Some(run) => Ok(Self { first: self.first & Self::MARKS, ..Self::whole(run) }),
            None => Err(self),
        }
    }

    #[cold]
    fn convert(&self, limit: usize, budget: &Arc<Budget>) -> Option<Arc<Run>> {
        let (_, entry) = Entries::new(self.block()).next()?;
        let mut json = BytesMut::new();
        if let Err(error) = arrays::entry_as_json(&entry, limit, &mut json) {
            tracing::debug!(topic = self.first_topic(), %error, "readers of JSON miss a message");
            return None;
        }

        let run = self.run_of(self.to_topic(), json.freeze(), budget);
        run.memory.is_some().then(|| Arc::new(run))
    }

    #[inline]
    fn first_with_arrays(&self) -> Option<&ArrayMessage> {
        if !self.run.any_headers {
            return None;
        }

        let all = self.run.arrays.0.get_or_init(|| find(&self.run.entries));
        all.get(all.partition_point(|message| message.start < self.start)).filter(|message| message.start < self.end)
    }
}

fn find(block: &[u8]) -> Box<[ArrayMessage]> {
    let marked = Entries::new(block).filter(|(_, entry)| arrays::is_marked(entry.headers));
    let places = marked.map(|(at, entry)| (at as u32, (at + entry.encoded_len()) as u32));
    places.map(|(start, end)| ArrayMessage { start, end, json: OnceLock::new() }).collect()
}
