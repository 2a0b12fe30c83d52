//! Reads pages of streams for sessions, a few at a time.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_access::Permit;
use sinew_core::Budget;
use sinew_mqtt::fill::{Cursor, Found, Page, Read, View};
use sinew_replica::serve::{STEADY_DATE, StoreClient, StoredMessage, Streams};
use sinew_wire::PeerId;
use sinew_wire::stream::{Fetch, Rejection, StreamInfo};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

/// Reads that a node has open for its sessions. Further ones wait, at most one for each session.
const MAX_READS: usize = 32;
/// How long live messages wait for a store that does not answer.
const PATIENCE: Duration = Duration::from_secs(10);
/// The pause for a replica that is behind, or for memory.
const PAUSE: Duration = Duration::from_millis(50);
/// More might not fit into a request. A session with more reads all topics.
const MAX_PATTERNS: usize = 100;

/// A stream as its leader has described it.
#[derive(Debug)]
struct Head {
    asked: Instant,
    info: StreamInfo,
    /// The stream has removed nothing that was stored after this date, but for holes.
    kept_ms: u64,
}

/// What a session's own messages are stored with.
#[derive(Debug)]
pub(super) struct Own {
    /// The id under which it publishes without a login, and that of its login.
    pub(super) ids: [PeerId; 2],
    pub(super) mark: u32,
}

impl Own {
    /// A message without a mark may be from any client of its login.
    fn may_have_published(&self, message: &StoredMessage) -> bool {
        self.ids.contains(&message.run.label.publisher) && message.mark().is_none_or(|mark| mark == self.mark)
    }
}

type SharedHead = Arc<tokio::sync::Mutex<Option<Arc<Head>>>>;

#[derive(Debug)]
pub(super) struct Reader {
    /// It may read everything. A session checks its own permissions for each message.
    pub(super) store: StoreClient,
    budget: Arc<Budget>,
    reads: Semaphore,
    /// By the name of the stream.
    heads: Mutex<HashMap<String, SharedHead>>,
}

impl Reader {
    pub(super) fn new(streams: &Streams, node: PeerId, budget: &Arc<Budget>) -> Self {
        Self {
            store: StoreClient::new(streams.caller(node, Permit::unrestricted()), PATIENCE),
            budget: Arc::clone(budget),
            reads: Semaphore::new(MAX_READS),
            heads: Mutex::default(),
        }
    }

    pub(super) fn forget_streams(&self) {
        self.heads.lock().clear();
    }

    pub(super) async fn read(&self, read: &Read, view: &View, own: &Own) -> Result<Page, Rejection> {
        let head = match in_time(self.head(&read.stream)).await {
            Err(Rejection::NoSuchStream(_)) => return Ok(Page { at_end: true, ..Page::default() }),
            head => head?,
        };

        let info = &head.info;
        let mut page = Page {
            next: if read.cursor.stream_id == info.id { read.cursor } else { Cursor { stream_id: info.id, seq: 1 } },
            is_whole: head.kept_ms <= read.from_ms && info.first_seq + info.messages > info.last_seq,
            ..Page::default()
        };
        if page.next.seq <= info.last_seq {
            let _turn = self.reads.acquire().await;
            in_time(self.load(read, &head, view, own, &mut page)).await?;
        }

        page.at_end = page.next.seq > info.last_seq;
        Ok(page)
    }

    /// A description that is newer than this call. All sessions that wait for one share the request.
    async fn head(&self, stream: &str) -> Result<Arc<Head>, Rejection> {
        let wanted = Instant::now();
        let shared = Arc::clone(self.heads.lock().entry(stream.to_owned()).or_default());
        let mut last = shared.lock().await;
        if let Some(head) = last.as_ref().filter(|head| head.asked >= wanted) {
            return Ok(Arc::clone(head));
        }

        let asked = Instant::now();
        let info = self.store.find_current(stream).await?;
        let is_same = |head: &&Arc<Head>| (head.info.id, head.info.first_seq) == (info.id, info.first_seq);
        let kept_ms = match last.as_ref().filter(is_same) {
            Some(head) if head.kept_ms < u64::MAX => head.kept_ms,
            _ if info.first_seq <= 1 => 0,
            _ => {
                let fetch = Fetch { since_ms: STEADY_DATE, ..fetch_all(&info, info.first_seq) };
                let (oldest, _) = self.store.fetch_runs(fetch).await?;
                oldest.runs.first().map_or(u64::MAX, |run| run.time_ms)
            }
        };
        Ok(Arc::clone(last.insert(Arc::new(Head { asked, info, kept_ms }))))
    }

    async fn load(&self, read: &Read, head: &Head, view: &View, own: &Own, page: &mut Page) -> Result<(), Rejection> {
        let mut fetch = Fetch { since_ms: read.from_ms | STEADY_DATE, ..fetch_all(&head.info, page.next.seq) };
        if read.patterns.len() <= MAX_PATTERNS {
            fetch.topics = read.patterns.iter().map(ToString::to_string).collect();
            fetch.filtered = true;
        }

        let mut found = self.store.fetch_marked(&fetch).await?;
        while found.page.next <= fetch.from {
            sleep(PAUSE).await;
            found = self.store.fetch_marked(&fetch).await?;
        }
        page.next.seq = found.page.next;

        let size = |message: &StoredMessage| {
            size_of::<Found>() + message.run.label.topic.len() + message.entry().encoded_len()
        };
        let bytes = found.messages.iter().map(size).sum();
        loop {
            // Clients that read slowly keep their pages, which must leave room for live messages.
            page.memory = self.budget.try_reserve(bytes).filter(|_| self.budget.free() >= self.budget.limit() / 4);
            if page.memory.is_some() {
                break;
            }
            sleep(PAUSE).await;
        }

        // What a stream has from its sources was not published on its topic.
        let is_news = |message: &StoredMessage| {
            let label = &message.run.label;
            let stream = view.sources.as_ref().and_then(|sources| sources.stream_of(&label.topic));
            !label.is_history() && stream == Some(read.stream.as_str())
        };
        let (unreadable, readable): (Vec<_>, Vec<_>) =
            found.messages.into_iter().filter(is_news).partition(StoredMessage::has_arrays);

        page.has_unreadable = !unreadable.is_empty();
        page.messages = readable.into_iter().map(|message| self.found(message, view, own)).collect();
        Ok(())
    }

    fn found(&self, message: StoredMessage, view: &View, own: &Own) -> Found {
        let may_be_own = own.may_have_published(&message);
        let StoredMessage { run, seq, headers, payload, .. } = message;

        let now = Instant::now();
        let age_ms = view.clock.date(now).saturating_sub(run.time_ms);
        let in_stream = (run.label.ttl_ms > 0).then(|| run.label.ttl_ms.saturating_sub(age_ms));
        let left_ms = in_stream.into_iter().chain(self.store.caller().time_to_live(&headers)).min();

        Found {
            seq,
            stored_ms: run.time_ms,
            topic: run.label.topic.clone(),
            headers,
            payload,
            expires: left_ms.and_then(|left| now.checked_add(Duration::from_millis(left))),
            is_marker: run.label.deleted,
            may_be_own,
            acknowledged_for: Vec::new(),
        }
    }
}

fn fetch_all(info: &StreamInfo, from: u64) -> Fetch {
    Fetch {
        stream: info.config.name.clone(),
        stream_id: info.id,
        topics: vec![">".to_owned()],
        filtered: false,
        from,
        since_ms: 0,
        live_after: info.last_seq,
        current_only: false,
        wait: false,
    }
}

async fn in_time<T>(request: impl Future<Output = Result<T, Rejection>>) -> Result<T, Rejection> {
    timeout(PATIENCE, request).await.unwrap_or_else(|_| Err(Rejection::Unavailable("no answer in time".to_owned())))
}
