//! Follows a stream from a position: `GET /sub` with `from`, and `GET /watch`. An event's id is its [`Cursor`].

use axum::response::Response;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use serde_json::{Value, json};
use sinew_connection::End;
use sinew_replica::serve::{Cursor, Found, Incarnation, StoreClient, StoredMessage, of_kind};
use sinew_wire::stream::{Fetch, List, Page, Rejection, Start, StreamInfo, StreamKind, check_position};

use super::open::open;
use super::pages::fetch;
use super::{stale, stored};
use crate::http::asked::{Asked, pattern};
use crate::http::error::{HttpError, marked};
use crate::http::events::{Events, Feed, respond};
use crate::session::ClientSession;

type Read = Result<Found, Rejection>;

pub(in crate::http) async fn replay(session: ClientSession, asked: Asked) -> Result<Response, HttpError> {
    asked.parameters.refuse(&["queue", "last", "every"], "it does not go with from")?;
    let (store, filter, start) = (open(&session)?, pattern(&asked.name), asked.parameters.start()?);
    let (streams, _) = store.list(List { pattern: Some(filter.clone()), ..List::default() }).await?;
    let info = match &streams[..] {
        [] => return Err(Rejection::NoStreamFor(filter).into()),
        [info] if follows(&asked)? => info,
        [info] => &stale::confirmed(&store, info.clone(), &asked.parameters).await?,
        [first, second, ..] => {
            let (first, second) = (&first.config.name, &second.config.name);
            let text = format!("{filter} covers the streams {first} and {second}: replay one at a time");
            return Err(HttpError::bad_request(text));
        }
    };

    let incarnation = store.incarnation_of(info).await?;
    let origin = Origin::new(&asked, info, incarnation, start)?;
    let fetch = fetch(info, Some(filter), origin.start.unwrap_or(Start::First));
    let is_stale = store.is_stale(info).await;
    follow(session, store, fetch, origin, is_stale, stored::as_message, asked).await
}

pub(in crate::http) async fn watch(session: ClientSession, asked: Asked) -> Result<Response, HttpError> {
    let (store, start) = (open(&session)?, asked.parameters.start()?);
    let info = of_kind(store.find(&asked.name).await?, StreamKind::Bucket)?;
    let incarnation = store.incarnation_of(&info).await?;
    let origin = Origin::new(&asked, &info, incarnation, start)?;

    let keys = format!("$kv.{}.{}", asked.name, pattern(&asked.second));
    let fetch = fetch(&info, Some(keys), origin.start.unwrap_or(Start::First));
    let fetch = Fetch { current_only: origin.start.is_none(), ..fetch };
    let is_stale = store.is_stale(&info).await;
    follow(session, store, fetch, origin, is_stale, stored::as_key, asked).await
}

/// Where a replay starts, and in which stream of its name.
struct Origin {
    start: Option<Start>,
    incarnation: Incarnation,
}

impl Origin {
    /// `Last-Event-ID` wins over `from`.
    fn new(asked: &Asked, info: &StreamInfo, incarnation: Incarnation, from: Option<Start>) -> Result<Self, HttpError> {
        let start = match last_event(asked)? {
            Some(cursor) => Some(after(cursor, info, incarnation).inspect_err(log_refusal)?),
            None => from,
        };

        if let Some(Start::Seq(from)) = start {
            check_position(info, from).inspect_err(log_refusal)?;
        }
        Ok(Self { start, incarnation })
    }
}

fn last_event(asked: &Asked) -> Result<Option<Cursor>, HttpError> {
    let Some(id) = asked.last_event_id() else { return Ok(None) };
    let cursor = str::from_utf8(id).ok().and_then(|id| id.parse().ok());
    cursor.map(Some).ok_or_else(|| HttpError::bad_request("Last-Event-ID must be the id of an event"))
}

fn after(cursor: Cursor, info: &StreamInfo, incarnation: Incarnation) -> Result<Start, Rejection> {
    match cursor.seq_in(incarnation) {
        Some(seq) => Ok(Start::Seq(seq.saturating_add(1))),
        None if info.is_stale => {
            Err(Rejection::Unavailable(format!("no leader is reachable, and this replica lacks {cursor}")))
        }
        None => Err(Rejection::Conflict(format!(
            "{} was restored or created anew after the event {cursor}: start again without Last-Event-ID",
            info.config.name
        ))),
    }
}

/// A browser hides the response from the page.
fn log_refusal(problem: &Rejection) {
    tracing::info!(%problem, "refused to resume a replay");
}

fn follows(asked: &Asked) -> Result<bool, HttpError> {
    Ok(asked.parameters.all("follow").next().is_none() || asked.parameters.switch("follow")?)
}

async fn follow(
    session: ClientSession,
    store: StoreClient,
    fetch: Fetch,
    Origin { start, incarnation }: Origin,
    is_stale: bool,
    show: fn(&StoredMessage, Option<usize>) -> Value,
    asked: Asked,
) -> Result<Response, HttpError> {
    let follows = follows(&asked)?;
    let events = Events::new(&asked)?;
    // The first page decides the status.
    let Found { messages, page, .. } = store.fetch(&fetch).await?;
    let reading = futures::future::pending().boxed();
    let stale_changed = futures::future::pending().boxed();
    let mut replay = Replay {
        session,
        store,
        fetch,
        incarnation,
        has_resumed: matches!(start, Some(Start::Seq(_))),
        show,
        follows,
        is_caught_up: false,
        events,
        reading,
        stale_changed,
    };
    if replay.events.is_sse() {
        let start = if replay.fetch.since_ms > 0 {
            messages.first().map_or(page.next, |first| first.seq)
        } else {
            replay.fetch.from
        };
        replay.events.position(incarnation.at(start.saturating_sub(1).min(replay.fetch.live_after)));
        replay.set_stale(is_stale);
    }
    replay.put(messages, &page).inspect_err(log_refusal)?;
    Ok(marked(respond(replay), is_stale))
}

struct Replay {
    session: ClientSession,
    store: StoreClient,
    fetch: Fetch,
    incarnation: Incarnation,
    has_resumed: bool,
    show: fn(&StoredMessage, Option<usize>) -> Value,
    follows: bool,
    is_caught_up: bool,
    events: Events,
    /// The next page.
    reading: BoxFuture<'static, Read>,
    /// Never resolves for JSON lines, whose readers cannot skip a new kind of event.
    stale_changed: BoxFuture<'static, bool>,
}

impl Replay {
    fn put(&mut self, messages: Vec<StoredMessage>, page: &Page) -> Result<(), Rejection> {
        let end = self.fetch.live_after;
        let missed = if self.has_resumed { page.missed_on_resuming(&self.fetch.stream)? } else { page.missed };
        if missed > 0 {
            self.events.event(&json!({ "event": "lagged", "missed": missed }));
        }
        let mut position = self.fetch.from.saturating_sub(1);
        for message in messages {
            if message.seq > end {
                self.catch_up();
            }
            if self.events.left == 0 {
                return Ok(());
            }
            // Nobody misses a key that was deleted before the watch began.
            if !(self.fetch.current_only && message.run.label.deleted && message.seq <= end) {
                self.events.message(Some(self.incarnation.at(message.seq)), &(self.show)(&message, None));
                position = message.seq;
            }
        }
        // Without it a reconnect would report the same loss again, or that of other topics.
        if position < page.next.saturating_sub(1) && self.events.left > 0 {
            self.events.position(self.incarnation.at(page.next - 1));
        }
        if page.next > end {
            self.catch_up();
        }
        (self.fetch.from, self.fetch.wait) = (page.next, page.at_end);
        let store = self.store.clone();
        let fetch = self.fetch.clone();
        self.reading = async move { store.fetch(&fetch).await }.boxed();
        Ok(())
    }

    fn set_stale(&mut self, is_stale: bool) {
        if is_stale {
            self.events.event(&json!({ "event": "stale" }));
        }
        self.stale_changed = stale::next_change(self.store.clone(), self.fetch.stream.clone(), is_stale);
    }

    fn catch_up(&mut self) {
        if !std::mem::replace(&mut self.is_caught_up, true) && self.events.is_sse() && self.events.left > 0 {
            self.events.event(&json!({ "event": "caught-up" }));
        }
        if !self.follows {
            self.events.left = 0;
        }
    }
}

impl Feed for Replay {
    async fn next_chunk(&mut self) -> Option<Bytes> {
        let mut heartbeat = std::pin::pin!(tokio::time::sleep(self.events.heartbeat));
        while self.events.is_waiting() {
            tokio::select! {
                biased;
                reason = self.session.closed() => {
                    self.events.close(&reason.to_string());
                    self.session.ended(&End::Closed(reason));
                }
                () = &mut heartbeat => self.events.beat(),
                is_stale = &mut self.stale_changed => {
                    if !is_stale {
                        self.events.event(&json!({ "event": "resumed" }));
                    }
                    self.set_stale(is_stale);
                }
                read = &mut self.reading => {
                    if let Err(rejection) = read.and_then(|found| self.put(found.messages, &found.page)) {
                        self.events.close(&rejection.to_string());
                    }
                }
            }
        }
        self.events.take(self.session.context())
    }

    fn events(&self) -> &Events {
        &self.events
    }
}
