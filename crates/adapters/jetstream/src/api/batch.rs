//! Answers a direct get of several messages.

use bytes::Bytes;
use sinew_replica::serve::Found;
use sinew_wire::stream::{Rejection, Start, StreamDetails, TopicInfo, Which};

use super::call::Call;
use crate::format::error::ApiError;
use crate::format::get::{GetRequest, filter_of};
use crate::format::message::{Stored, status};
use crate::log::{for_nats, scope_in};
use crate::port::Inbox;

/// The most subjects that `multi_last` may match, as in nats-server.
const MAX_SUBJECTS: usize = 1_024;

/// A batch without `max_bytes` ends at this size.
const DEFAULT_BYTES: u64 = 64 << 20;

/// A number that no message has.
const NO_END: u64 = u64::MAX / 2;

const PENDING: &str = "Nats-Num-Pending";
const PREVIOUS: &str = "Nats-Last-Sequence";

struct Batch<'a> {
    call: &'a Call<'a>,
    inbox: &'a Inbox,
    alias: &'a str,
    request: &'a GetRequest,
    stream: StreamDetails,
    /// The messages and bytes that it may still send.
    messages: u64,
    bytes: u64,
    /// The matching messages that are not sent.
    pending: u64,
    /// The number of the last one that is.
    previous: u64,
}

/// Sends the messages, as fast as the client reads them. Returns the status that ends them.
pub(super) async fn send(call: &Call<'_>, inbox: &Inbox, alias: &str, request: &GetRequest) -> Result<Bytes, ApiError> {
    let stream = call.log.stream(alias).await?;
    if stream.rules.as_ref().is_some_and(|rules| !rules.allow_direct) {
        return Err(ApiError::no_stream());
    }

    let messages = if request.batch == 0 { u64::MAX } else { request.batch };
    let bytes = if request.max_bytes == 0 { DEFAULT_BYTES } else { request.max_bytes };
    let mut batch = Batch { call, inbox, alias, request, stream, messages, bytes, pending: 0, previous: 0 };
    if request.multi_last.is_empty() { batch.send_next().await } else { batch.send_last().await }
}

impl Batch<'_> {
    async fn send_next(&mut self) -> Result<Bytes, ApiError> {
        let store = &self.call.log.store;
        let filter = filter_of(&self.request.next_by_subj).ok_or_else(ApiError::no_message)?;
        let start = self.request.start_ms()?.map_or(Start::Seq(self.request.seq), Start::TimeMs);
        let mut scan = store.scan_of(scope_in(&self.stream, filter), start);
        // Only the first page counts, and only so far: the `nats` command makes one request for each message.
        scan.count_from = None;
        let mut is_counted = false;

        loop {
            scan.max = u32::try_from(self.messages).unwrap_or(u32::MAX);
            let Found { messages, page, counts } = store.scan(&scan).await?;
            scan.from = Start::Seq(page.next);
            if scan.count_from.replace(u64::MAX).is_none() {
                self.pending = counts.messages;
                is_counted = counts.through >= counts.last_seq;
            }

            // Messages may have come or gone since they were counted.
            let read = messages.len() as u64;
            let may_have_more = counts.has_more || !is_counted;
            self.pending = if page.at_end { read } else { self.pending.max(read + u64::from(may_have_more)) };

            for_nats(messages).for_each(|message| self.add(message));
            if !self.has_room().await {
                break;
            }
        }

        if self.previous == 0 { Err(ApiError::no_message()) } else { Ok(self.end(None)) }
    }

    async fn send_last(&mut self) -> Result<Bytes, ApiError> {
        let store = &self.call.log.store;
        let filters: Vec<_> = self.request.multi_last.iter().filter_map(|subject| filter_of(subject)).collect();
        if filters.is_empty() {
            return Ok(status("404 No Results", &[]));
        }

        let scope =
            scope_in(&self.stream, if filters.iter().any(Vec::is_empty) { Vec::new() } else { filters.concat() });
        let through = match self.request.up_to_ms()? {
            Some(date) => {
                store.scan(&store.scan_of(scope.clone(), Start::TimeMs(date))).await?.page.next.saturating_sub(1)
            }
            None if self.request.up_to_seq > 0 => self.request.up_to_seq.min(NO_END),
            None => NO_END,
        };

        let mut rows: Vec<TopicInfo> = Vec::new();
        let note = |row: TopicInfo| {
            rows.pop_if(|last| last.topic == row.topic);
            if rows.len() <= MAX_SUBJECTS {
                rows.push(row);
            }
        };
        store.each_topic(&scope, through, note).await?;
        match rows.len() {
            0 => return Ok(status("404 No Results", &[])),
            1..=MAX_SUBJECTS => {}
            _ => return Ok(status("413 Too Many Results", &[])),
        }

        rows.retain(|row| row.last_seq >= self.request.seq);
        rows.sort_unstable_by_key(|row| row.last_seq);
        self.send_rows(&rows, through).await?;

        let newest = rows.last().map_or(0, |row| row.last_seq).max(self.stream.last.0);
        Ok(self.end(Some(if through == NO_END { newest } else { through })))
    }

    async fn send_rows(&mut self, rows: &[TopicInfo], through: u64) -> Result<(), Rejection> {
        self.pending = rows.len() as u64;
        for row in rows {
            if !self.has_room().await {
                break;
            }

            // A key that was overwritten since the listing has only its new value.
            let mut found = None;
            for end in [row.last_seq, through] {
                if found.is_none() {
                    let scope = scope_in(&self.stream, vec![row.topic.clone()]);
                    found = self.call.log.store.select(scope, Which::Last(end)).await?;
                }
            }
            match for_nats(found).next() {
                Some(message) => self.add(message),
                None => self.pending -= 1,
            }
        }
        Ok(())
    }

    const fn is_done(&self) -> bool {
        self.messages == 0 || self.bytes == 0 || self.pending == 0
    }

    /// Waits for the client, and returns whether it wants more.
    async fn has_room(&self) -> bool {
        if self.is_done() {
            return false;
        }
        self.call.port.room().await;
        self.call.port.address(self.inbox).is_some()
    }

    fn add(&mut self, message: Stored) {
        if self.is_done() {
            return;
        }

        let size = message.subject.len() + message.headers.len() + message.payload.len();
        self.bytes = self.bytes.saturating_sub(size as u64);
        self.messages -= 1;
        self.pending -= 1;

        let pending = self.pending.to_string();
        let previous = std::mem::replace(&mut self.previous, message.seq).to_string();
        let headers = match self.request.no_hdr {
            true => Bytes::new(),
            false => message.direct_headers(
                self.alias,
                self.stream.rules.is_some(),
                &[(PENDING, &pending), (PREVIOUS, &previous)],
            ),
        };
        self.call.port.reply(self.inbox, headers, message.payload);
    }

    fn end(&self, up_to: Option<u64>) -> Bytes {
        let [pending, previous, end] =
            [self.pending, self.previous, up_to.unwrap_or(0)].map(|number| number.to_string());
        let headers = [(PENDING, &*pending), (PREVIOUS, &*previous), ("Nats-UpTo-Sequence", &*end)];
        status("204 EOB", if up_to.is_some() { &headers } else { &headers[..2] })
    }
}
