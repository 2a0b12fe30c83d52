//! Pages of a stream's messages, forwards or backwards.

use std::time::Duration;

use axum::response::Response;
use serde_json::{Value, json};
use sinew_replica::serve::{Found, StoreClient, StoredMessage};
use sinew_wire::arrays::ArrayError;
use sinew_wire::stream::{Fetch, Latest, Rejection, Scope, Start, StreamInfo, check_position};
use tokio::time::Instant;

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

    /// All JSON that is made of arrays counts for the size of the page, which bounds the work for one request.
    fn row(&self, message: &StoredMessage) -> Row {
        let mut row = match stored::converted(message) {
            Ok(None) => return self.unconverted_row(message),
            Ok(Some(json)) => Row { bytes: json.headers.len() + json.payload.len(), ..self.unconverted_row(&json) },
            Err(error) => {
                let mut row = self.unconverted_row(message);
                row.shown["unreadable"] = error.to_string().into();
                if matches!(error, ArrayError::TooLarge { .. }) {
                    row.bytes = PAGE_BYTES;
                }
                row
            }
        };
        row.shown["arrays"] = true.into();
        row
    }

    fn unconverted_row(&self, message: &StoredMessage) -> Row {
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
        Start::TimeMs(time) => (1, time),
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
        None => (backwards(store, &fetch, info.is_stale, before.unwrap_or(u64::MAX), shape, |_| {}).await?, false),
    };

    let mut page = json!({ "messages": shown(rows), "next": next });
    // A page beyond the end is no error, because a client may count on until it gets an empty one.
    let is_partial = match start {
        Some(Start::Seq(from)) => has_gap || matches!(check_position(&info, from), Err(Rejection::Conflict(_))),
        Some(Start::TimeMs(_)) => has_gap,
        _ => false,
    };
    if is_partial {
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
    let store = store.reading_arrays(true);
    let mut has_gap = false;
    let (mut rows, mut bytes, deadline) = (Vec::new(), 0, Instant::now() + SEARCH_TIME);
    // One more than the limit tells where the next page starts.
    let mut wanted = u32::try_from(shape.limit).unwrap_or(u32::MAX).saturating_add(1);
    loop {
        let Found { messages, page, .. } = store.fetch_few(&fetch, wanted).await?;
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
        // The client may not see most of the messages.
        wanted = wanted.saturating_mul(2);
        (fetch.from, fetch.wait) = (page.next, page.at_end);
    }
}

/// The newest messages of `fetch` before a sequence number, newest first. With `stale`, it needs no leader.
pub(super) async fn backwards(
    store: &StoreClient,
    fetch: &Fetch,
    stale: bool,
    before: u64,
    shape: Shape,
    amend: impl Fn(&mut StoredMessage) + Send,
) -> Result<Rows, Rejection> {
    let store = store.reading_arrays(true);
    let Fetch { stream, stream_id, topics, filtered, from: first, live_after: last, .. } = fetch.clone();
    let scope = Scope { stream, stream_id, topics, filtered };
    let mut latest = Latest { scope, through: before.saturating_sub(1).min(last), max: 0, stale };
    let (mut rows, mut bytes, deadline) = (Vec::new(), 0, Instant::now() + SEARCH_TIME);
    loop {
        latest.max = u32::try_from(shape.limit - rows.len()).unwrap_or(u32::MAX);
        let (mut messages, through) = store.latest(&latest).await?;
        messages.iter_mut().for_each(&amend);
        for row in messages.iter().rev().map(|message| shape.row(message)) {
            bytes += row.bytes;
            if bytes > PAGE_BYTES && !rows.is_empty() {
                return Ok((rows, Some(row.seq + 1)));
            }
            rows.push(row);
        }

        if through < first.max(1) {
            return Ok((rows, None));
        } else if rows.len() >= shape.limit || Instant::now() >= deadline {
            return Ok((rows, Some(through + 1)));
        }
        latest.through = through;
    }
}
