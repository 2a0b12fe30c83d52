//! Publishes a will on a stored topic to its subscribers only. The intake would store it however late.

use std::time::Instant;

use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;
use sinew_core::session::{Publish, REPLY_TO, Session};
use sinew_replica::serve::Caller;
use sinew_wire::entry::Entry;
use sinew_wire::stream::Append;
use sinew_wire::{MAX_STORED_PAYLOAD, Refusal, encode_header};

use super::ClientSession;

/// A will that its stream still lacks.
pub(crate) struct UnstoredWill {
    pub(crate) caller: Caller,
    /// The mark of its session, if that is persistent.
    pub(crate) mark: Option<u32>,
    pub(crate) append: Append,
    pub(crate) entries: Bytes,
}

impl ClientSession {
    /// Returns its sequence number, and what is left to store.
    pub(crate) fn publish_will(
        &mut self,
        will: Publish<'_>,
        now: Instant,
    ) -> Result<(u64, Option<UnstoredWill>), Refusal> {
        let topic = String::from_utf8_lossy(will.topic);
        let is_stored = self.context.pubsub.intake().may_store(&topic) && will.payload.len() <= MAX_STORED_PAYLOAD;
        let Some(streams) = self.context.gateway.services().streams.filter(|_| is_stored) else {
            return Ok((self.publish(will, now)?, None));
        };

        let mut headers = BytesMut::new();
        if let Some(reply) = will.reply {
            encode_header(REPLY_TO, reply.as_bytes(), &mut headers)?;
        }
        headers.extend_from_slice(will.headers);

        let entry = Entry { id: &[], headers: &headers, payload: will.payload };
        let mut entries = BytesMut::new();
        entry.encode(&mut entries);

        let published = self.runs.append_as::<true>(will.topic, will.options, entry, now);
        let seq = published.inspect_err(|reason| self.note_refused(&will, reason))?;

        let caller = streams.caller(self.peer(), self.permit().clone());
        let append =
            Append { topic: topic.into_owned(), messages: 1, ttl_ms: will.options.ttl_ms, ..Append::default() };
        let mark = self.runs.publisher.mark();
        Ok((seq, Some(UnstoredWill { caller, mark, append, entries: entries.freeze() })))
    }

    /// Ends when none of the client's messages is in the intake.
    pub(crate) fn all_stored(&mut self) -> BoxFuture<'static, ()> {
        self.runs.publisher.stored().boxed()
    }
}
