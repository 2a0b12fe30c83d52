//! Pages of a stream's messages, forwards or backwards.

use std::collections::VecDeque;
use std::time::Duration;

use axum::response::Response;
use serde_json::{Value, json};
use sinew_replica::serve::{Found, StoreClient, StoredMessage};
use sinew_wire::stream::{Fetch, Rejection, Start, StreamInfo, check_position};
use tokio::time::{Instant, timeout_at};

use super::stale::{confirmed, listing};
use super::stored;
use crate::http::asked::{Asked, pattern};
use crate::http::error::HttpError;
use crate::http::parameters::Parameters;

/// A page is full at this many bytes of payloads and headers, even below its limit of messages.
const PAGE_BYTES: usize = 4 << 20;

/// A page ends after looking this long for the few messages that match. The client goes on with the next.
pub(super) const SEARCH_TIME: Duration = Duration::from_millis(500);

/// How many messages a page has, and how they are shown.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shape {
    pub(super) limit: usize,
    preview: Option<usize>,
    show: fn(&StoredMessage, Option<usize>) -> Value,
}

impl Shape {
    pub(super) fn new(
        parameters: &Parameters,
        show: fn(&StoredMessage, Option<usize>) -> Value,
    ) -> Result<Self, HttpError> {
        Ok(Self { limit: parameters.limit()?, preview: parameters.preview()?, show })
    }

    fn row(&self, message: &StoredMessage) -> Row {
        let entry = message.entry();
        let bytes = entry.headers.len() + entry.payload.len().min(self.preview.unwrap_or(usize::MAX));
        Row { seq: message.seq, bytes, shown: (self.show)(message, self.preview) }
    }
}

#[derive(Debug)]
pub(super) struct Row {
    pub(super) seq: u64,
    bytes: usize,
    pub(super) shown: Value,
}

/// The rows of a page, and the sequence number for the request of the next one.
pub(super) type Rows = (Vec<Row>, Option<u64>);

pub(super) fn shown(rows: Vec<Row>) -> Value {
    rows.into_iter().map(|row| row.shown).collect()
}

/// A reader's first request. It reads the topics of `filter`, or else all.
pub(super) fn fetch(info: &StreamInfo, filter: Option<String>, start: Start) -> Fetch {
    let (from, since_ms) = match start {
        Start::First => (info.first_seq, 0),
        Start::Seq(seq) => (seq, 0),
        Start::TimeMs(time) => (info.first_seq, time),
        _ => (info.last_seq.saturating_add(1), 0),
    };
    Fetch {
        stream: info.config.name.clone(),
        stream_id: info.id,
        filtered: filter.is_some(),
        topics: filter.map_or_else(|| info.config.topics.clone(), |filter| vec![filter]),
        from,
        since_ms,
        live_after: info.last_seq,
        current_only: false,
        wait: false,
    }
}

pub(super) async fn messages(
    store: &StoreClient,
    Asked { name, parameters, .. }: Asked,
) -> Result<Response, HttpError> {
    let (shape, filter) = (Shape::new(&parameters, stored::as_message)?, parameters.text("match").map(pattern));
    let (start, before) = (parameters.start()?, parameters.positive("before")?);
    if start.is_some() {
        parameters.refuse(&["before"], "it does not go with from")?;
    }
    let info = confirmed(store, store.find(&name).await?, &parameters).await?;
    let fetch = fetch(&info, filter, start.unwrap_or(Start::First));
    let is_stale = store.is_stale(&info).await;
    let ((rows, next), has_gap) = match start {
        Some(_) => forwards(store, fetch, shape, |_| true).await?,
        None => (backwards(store, &fetch, before.unwrap_or(u64::MAX), shape).await?, false),
    };

    let mut page = json!({ "messages": shown(rows), "next": next });
    // A page beyond the end is no error, because a client may count on until it gets an empty one.
    if let Some(Start::Seq(from)) = start
        && (has_gap || matches!(check_position(&info, from), Err(Rejection::Conflict(_))))
    {
        page["lagged"] = true.into();
    }
    Ok(listing(page, is_stale))
}

/// The oldest messages from the start of `fetch` on, and whether some from there on may have been removed.
pub(super) async fn forwards(
    store: &StoreClient,
    mut fetch: Fetch,
    shape: Shape,
    keep: fn(&StoredMessage) -> bool,
) -> Result<(Rows, bool), Rejection> {
    let mut has_gap = false;
    let (mut rows, mut bytes, deadline) = (Vec::new(), 0, Instant::now() + SEARCH_TIME);
    loop {
        let Found { messages, page, .. } = store.fetch(&fetch).await?;
        has_gap |= page.missed_on_resuming(&fetch.stream) != Ok(0);
        for message in messages.iter().filter(|message| keep(message)) {
            if rows.len() >= shape.limit || bytes >= PAGE_BYTES {
                return Ok(((rows, Some(message.seq)), has_gap));
            }
            rows.push(shape.row(message));
            bytes += rows[rows.len() - 1].bytes;
        }
        // The replica that answers may be behind the one that reported the stream's end.
        let is_behind = page.next <= fetch.live_after;
        if page.at_end && !is_behind {
            return Ok(((rows, None), has_gap));
        } else if Instant::now() >= deadline && (!rows.is_empty() || !page.at_end) {
            return Ok(((rows, Some(page.next)), has_gap));
        }
        (fetch.from, fetch.wait) = (page.next, page.at_end);
    }
}

/// The newest messages before a sequence number, newest first. The log reads only forwards, so this reads stretches
/// that lie further and further back.
pub(super) async fn backwards(
    store: &StoreClient,
    fetch: &Fetch,
    before: u64,
    shape: Shape,
) -> Result<Rows, Rejection> {
    let (first, deadline) = (fetch.from, Instant::now() + SEARCH_TIME);
    let (mut rows, mut end, mut length) =
        (Vec::new(), before.min(fetch.live_after.saturating_add(1)), shape.limit as u64);
    let mut is_first = true;
    loop {
        let (start, room) = (end.saturating_sub(length).max(first).min(end), shape.limit - rows.len());
        let bytes = PAGE_BYTES.saturating_sub(rows.iter().map(|row: &Row| row.bytes).sum());
        let reading = stretch(store, Fetch { from: start, ..fetch.clone() }, end, (room, bytes), shape);
        let (found, is_cut) = match std::mem::take(&mut is_first) {
            true => reading.await?,
            false => match timeout_at(deadline, reading).await {
                Ok(read) => read?,
                Err(_) => return Ok((rows, Some(end))),
            },
        };
        end = found.front().filter(|_| is_cut).map_or(start, |oldest| oldest.seq);
        rows.extend(found.into_iter().rev());
        if end <= first || is_cut || rows.len() >= shape.limit {
            return Ok((rows, (end > first).then_some(end)));
        }
        length = length.saturating_mul(4);
    }
}

/// The last messages before `end` that fit the room, and whether earlier ones did not.
async fn stretch(
    store: &StoreClient,
    mut fetch: Fetch,
    end: u64,
    (room, room_bytes): (usize, usize),
    shape: Shape,
) -> Result<(VecDeque<Row>, bool), Rejection> {
    let (mut rows, mut bytes, mut is_cut) = (VecDeque::new(), 0, false);
    loop {
        let Found { mut messages, page, .. } = store.fetch(&fetch).await?;
        messages.retain(|message| message.seq < end);
        is_cut |= messages.len() > room;
        for message in &messages[messages.len().saturating_sub(room)..] {
            let row = shape.row(message);
            bytes += row.bytes;
            rows.push_back(row);
            while rows.len() > room || rows.len() > 1 && bytes > room_bytes {
                (bytes, is_cut) = (bytes - rows.pop_front().map_or(0, |row| row.bytes), true);
            }
        }
        if page.next >= end {
            return Ok((rows, is_cut));
        }
        (fetch.from, fetch.wait) = (page.next, page.at_end);
    }
}
