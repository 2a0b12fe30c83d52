//! Reads a stream in order.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use futures::future::OptionFuture;
use futures::stream::{self, BoxStream, StreamExt};
use sinew_connection::clock;
use sinew_wire::stream::{Fetch, Request, Scope, Start, StreamInfo, Which};
use tokio_util::task::AbortOnDropHandle;

use super::error::StreamError;
use super::message::{StoredMessage, Unread};
use super::pages::{PAGES, Pages};
use super::requests::Answer;
use super::staleness::{check_copy, next_change};
use crate::client::Client;

/// The sequence numbers in one request. They fit its head together with the longest filter.
const SELECT_NUMBERS: usize = 2_048;

/// A reader that goes through a page in this time asks for several at once. A slower application would only hold more
/// memory, and on a slower link the pages would delay the client's other requests.
const QUICK_PAGE: Duration = Duration::from_millis(500);

/// What a [`Reader`] yields.
///
/// ```no_run
/// # use sinew_client::streams::{ReadEvent, Reader, StreamError};
/// # async fn example(mut reader: Reader) -> Result<(), StreamError> {
/// // Reads what is stored, and stops there.
/// loop {
///     match reader.next().await? {
///         ReadEvent::Message(message) => println!("{:?}", message.payload()),
///         ReadEvent::Lagged(missed) => eprintln!("missed {missed} messages"),
///         ReadEvent::CaughtUp => break,
///         other => eprintln!("{other:?}"),
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum ReadEvent {
    /// The next message.
    Message(StoredMessage),
    /// This many messages of the stream were removed before they were read. Some may not have matched the filter.
    /// After a start at a number it comes ahead of the page that has the gaps, and a gap of unknown size counts as one.
    /// After a start at a time it comes first, if a limit has dropped a part of that period.
    Lagged(u64),
    /// The reader has reached the end of the stream for the first time.
    CaughtUp,
    /// No leader has been reachable for 2 s, so the stream may have messages that the reader does not get yet. This is
    /// checked at the start, and then every 5 s. The later checks also find a copy that is stalled or far behind. At the
    /// start, only [`Reader::is_stale`] shows such a copy.
    Stale,
    /// The stream is up to date again, after [`ReadEvent::Stale`]. No message is skipped.
    Resumed,
}

/// Yields the stored messages of a stream and then the new ones, each once and in order, across reconnects.
///
/// It holds at most five pages of 256 KiB, or 17 if the store is far away. The rest stays on the node's disk,
/// so a slow reader delays nobody.
///
/// ```no_run
/// # use sinew_client::{Client, streams::{ReadEvent, Start, StreamError}};
/// # async fn example(client: Client) -> Result<(), StreamError> {
/// let mut reader = client.stream("orders").read(Start::First).await?;
/// loop {
///     if let ReadEvent::Message(order) = reader.next().await? {
///         println!("{}: {:?}", order.seq(), order.payload());
///     }
/// }
/// # }
/// ```
pub struct Reader {
    client: Client,
    /// The messages to yield before those of `fetch`, ascending.
    selected: VecDeque<u64>,
    fetch: Fetch,
    /// Whether a replica must answer within the client's timeout.
    finite: bool,
    /// Whether it also misses what was removed before it was opened.
    has_resumed: bool,
    request: Option<Requested>,
    /// When it began the current page, unless that is the first one, which is small.
    page_begun: Option<Instant>,
    missed: u64,
    unread: Unread,
    phase: Phase,
    /// Whether the stream was a copy that lags when the reader was opened.
    began_lagging: bool,
    is_stale: bool,
    /// The value of `is_stale` that the application has last seen.
    reported_stale: bool,
    stale_changed: AbortOnDropHandle<()>,
}

enum Requested {
    Page(AbortOnDropHandle<Answer>),
    Pages(Pages),
}

impl Requested {
    /// `None` if the next page has to be requested anew. Cancel safe.
    async fn answer(&mut self, client: &Client) -> Option<Answer> {
        match self {
            Self::Page(task) => Some(task.await.unwrap_or(Err(StreamError::Closed))),
            Self::Pages(pages) => {
                let shared = client.shared();
                shared.await_read(&pages.id.into(), shared.config.stream_timeout, pages.next()).await.ok()?.map(Ok)
            }
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Replaying,
    /// [`ReadEvent::CaughtUp`] follows the unread messages.
    LastPage,
    Live,
}

/// The first request of a reader.
pub(super) fn first_fetch(info: StreamInfo, filter: Vec<String>, start: Start) -> Fetch {
    let (from, since_ms) = match start {
        Start::First => (info.first_seq, 0),
        Start::Seq(seq) => (seq, 0),
        Start::TimeMs(time) => (1, time),
        _ => (info.last_seq.saturating_add(1), 0),
    };
    let filtered = !filter.is_empty();
    Fetch {
        stream: info.config.name,
        stream_id: info.id,
        topics: if filtered { filter } else { info.config.topics },
        filtered,
        from,
        since_ms,
        live_after: info.last_seq,
        current_only: false,
        wait: false,
    }
}

fn next_request(selected: &VecDeque<u64>, fetch: &Fetch) -> Request {
    if selected.is_empty() {
        return Request::Fetch(fetch.clone());
    }
    let Fetch { stream, stream_id, topics, filtered, .. } = fetch.clone();
    let numbers = selected.iter().copied().take(SELECT_NUMBERS).collect();
    Request::Select(Scope { stream, stream_id, topics, filtered }, Which::Numbers(numbers))
}

impl Reader {
    /// Fetches the first page, so that a missing permission is reported at once.
    pub(super) async fn open(client: Client, fetch: Fetch, finite: bool, is_stale: bool) -> Result<Self, StreamError> {
        Self::open_after(client, VecDeque::new(), fetch, finite, is_stale, false).await
    }

    /// Like [`Reader::open`], but begins with the messages of the `selected` numbers.
    pub(super) async fn open_after(
        client: Client,
        selected: VecDeque<u64>,
        fetch: Fetch,
        finite: bool,
        is_stale: bool,
        has_resumed: bool,
    ) -> Result<Self, StreamError> {
        let request = next_request(&selected, &fetch);
        // This gives no event yet: a program that reads an offline leaf may stop at the first one that is no message.
        let check = async { !is_stale && check_copy(client.shared(), &fetch.stream).await };
        let (began_lagging, first) = futures::future::join(check, client.shared().ask(&request)).await;
        let mut reader = Self {
            began_lagging,
            is_stale,
            reported_stale: false,
            stale_changed: next_change(client.shared(), &fetch.stream, is_stale),
            client,
            selected,
            fetch,
            finite,
            has_resumed,
            request: None,
            page_begun: None,
            missed: 0,
            unread: Unread::default(),
            phase: Phase::Replaying,
        };
        if reader.accept(first)? {
            reader.request();
        }
        Ok(reader)
    }

    /// Returns the next event, and waits if there is none. Cancel safe.
    ///
    /// # Errors
    /// The stream was removed, the client has lost its permission, or the client is closed.
    pub async fn next(&mut self) -> Result<ReadEvent, StreamError> {
        loop {
            if self.reported_stale != self.is_stale {
                self.reported_stale = self.is_stale;
                return Ok(if self.is_stale { ReadEvent::Stale } else { ReadEvent::Resumed });
            } else if self.missed > 0 {
                return Ok(ReadEvent::Lagged(std::mem::take(&mut self.missed)));
            } else if let Some(message) = self.unread.pop() {
                return Ok(ReadEvent::Message(message));
            } else if self.phase == Phase::LastPage {
                self.phase = Phase::Live;
                return Ok(ReadEvent::CaughtUp);
            }
            self.wait().await?;
        }
    }

    /// Turns the reader into a `Stream` of the results of [`Reader::next`]. The stream ends after an error.
    pub fn into_stream(self) -> BoxStream<'static, Result<ReadEvent, StreamError>> {
        stream::try_unfold(self, async |mut reader| Ok(Some((reader.next().await?, reader)))).boxed()
    }

    /// Waits for the next page, or until `is_stale` changes.
    async fn wait(&mut self) -> Result<(), StreamError> {
        self.request();
        let answer = OptionFuture::from(self.request.as_mut().map(|request| request.answer(&self.client)));
        tokio::select! {
            biased;
            ended = &mut self.stale_changed => {
                self.is_stale ^= ended.is_ok();
                self.stale_changed = next_change(self.client.shared(), &self.fetch.stream, self.is_stale);
                ended.map_err(|_| StreamError::Closed)
            }
            Some(answer) = answer => {
                let request = self.request.take();
                let Some(answer) = answer else { return Ok(()) };
                if self.accept(answer)? {
                    self.read_ahead(request);
                    // Lets the next request go out before the application processes this page.
                    tokio::task::yield_now().await;
                }
                Ok(())
            }
        }
    }

    /// Whether the stream may have messages that the reader does not get yet: no leader is reachable, or the stream is a
    /// copy that lags.
    pub fn is_stale(&self) -> bool {
        self.is_stale || (self.began_lagging && self.phase != Phase::Live)
    }

    /// The stream's last sequence number when the reader was opened.
    pub const fn last_seq_at_start(&self) -> u64 {
        self.fetch.live_after
    }

    fn request(&mut self) {
        self.request.get_or_insert_with(|| {
            Requested::Page(self.client.shared().poll(next_request(&self.selected, &self.fetch), self.finite))
        });
    }

    /// Makes sure that the next page is on its way. `previous` has brought the current one.
    fn read_ahead(&mut self, previous: Option<Requested>) {
        let is_quick = self.page_begun.replace(clock::now()).is_some_and(|begun| clock::since(begun) < QUICK_PAGE);
        let count = if let Some(Requested::Pages(pages)) = &previous { pages.next_count() } else { PAGES };
        self.request = match previous {
            Some(Requested::Pages(pages)) if !pages.are_taken() => Some(pages),
            _ if is_quick && self.selected.is_empty() => self.client.shared().fetch_pages(&self.fetch, count),
            _ => None,
        }
        .map(Requested::Pages);
        self.request();
    }

    /// Returns whether more messages may be stored.
    fn accept(&mut self, answer: Answer) -> Result<bool, StreamError> {
        let (unread, page) = Unread::decode(answer?)?;
        self.missed = if self.has_resumed { page.missed_on_resuming(&self.fetch.stream)? } else { page.missed };
        self.unread = unread;
        if !self.selected.is_empty() {
            let done =
                if page.at_end { self.selected.len() } else { self.selected.partition_point(|seq| *seq < page.next) };
            self.selected.drain(..done.min(SELECT_NUMBERS));
            return Ok(true);
        }
        self.fetch.from = page.next;
        // The replica that answers may be behind the one that reported `live_after`.
        let is_behind = page.next <= self.fetch.live_after;
        if self.phase == Phase::Replaying && page.at_end && !is_behind {
            self.phase = Phase::LastPage;
        }
        self.fetch.wait = is_behind || self.phase != Phase::Replaying;
        Ok(!page.at_end)
    }
}

debug_fields!(Reader, fetch);
