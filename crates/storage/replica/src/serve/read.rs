//! Answers reads from this node's replica.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sinew_stream::{Calendar, ClientId, Piece, Selection};
use sinew_wire::codec;
use sinew_wire::stream::{
    CatalogPage, Fetch, Latest, List, PAGE_BYTES, Page, Rejection, Request, Response, Scan, SchedulePage, Scope, Start,
    Which,
};
use tokio::time::{Instant, timeout, timeout_at};

use super::errand::{Answer, Interim};
use super::local::{Local, POLL_TIME, READ_SLOTS};
use super::schedules::review;
use crate::error::LogError;

/// A reader's first page is small, so that its first message comes soon. Many readers want only a few.
const FIRST_PAGE_BYTES: usize = PAGE_BYTES / 16;

/// Whether a replica may answer without asking the leader.
pub(super) const fn may_be_stale(request: &Request) -> bool {
    matches!(
        request,
        Request::Fetch(_)
            | Request::FetchPages(..)
            | Request::Get { stale: true, .. }
            | Request::List(List { stale: true, .. })
            | Request::Copies(List { stale: true, .. })
            | Request::History(List { stale: true, .. })
            | Request::Latest(Latest { stale: true, .. })
            | Request::Scan(Scan { wait_ms: 1.., .. })
    )
}

fn slots(pieces: &[Piece]) -> u32 {
    let largest = pieces.iter().filter_map(Piece::location).map(|at| at.len).max().unwrap_or(0);
    (largest >> 20).clamp(1, READ_SLOTS as u32)
}

impl Local {
    pub(super) async fn read(self: Arc<Self>, request: Request) -> Result<Answer, Rejection> {
        self.check_replica()?;
        if !may_be_stale(&request) {
            self.log.read_index().await?;
        }
        match request {
            Request::Fetch(fetch) => self.fetch(fetch, None).await,
            Request::Get { topic, .. } => self.get(&topic).await,
            Request::List(list) => self.state.read().list(&list).map(Answer::from),
            Request::Copies(list) => self.state.read().copies(&list).map(Answer::from),
            Request::Consumers { stream, after } => self.state.read().list_consumers(&stream, &after).map(Answer::from),
            Request::Select(scope, which) => self.load_selected(&scope, &which).await,
            Request::Topics(scope, query) => self.checked(|state| state.topics(&scope, &query)).map(Answer::from),
            Request::Latest(latest) => Ok(self.load(self.checked(|state| state.latest(&latest))?).await?),
            Request::Keys(scope, after) => self.checked(|state| state.keys(&scope, after)).map(Answer::from),
            Request::StreamDetails { list, gaps } => {
                self.checked(|state| state.stream_details(&list, gaps)).map(Answer::from)
            }
            Request::ConsumerDetails { stream, name, after } => {
                self.checked(|state| state.consumer_details(&stream, name.as_deref(), &after)).map(Answer::from)
            }
            Request::Jobs(query) => self.checked(|state| state.jobs(&query)).map(|page| Response::Jobs(page).into()),
            Request::History(list) => self.state.read().history(&list.name.unwrap_or_default()).map(Answer::from),
            Request::Replies(stream) => self.state.read().replies(&stream).map(Answer::from),
            Request::Schedules { stream, after, max } => {
                Ok(Response::Schedules(self.schedules(&stream, after, max)?).into())
            }
            Request::OwnedSchedules { stream, after, max } => {
                Ok(Response::OwnedSchedules(self.schedules(&stream, after, max)?).into())
            }
            Request::Scan(scan) => self.scan(scan).await,
            _ => Err(Rejection::Invalid("the request is not a read".to_owned())),
        }
    }

    /// As [`Self::read`] for [`Request::Select`], with a future that is a fraction of the size.
    pub(super) async fn select(&self, scope: &Scope, which: &Which) -> Result<Answer, Rejection> {
        self.check_replica()?;
        self.log.read_index().await?;
        self.load_selected(scope, which).await
    }

    async fn load_selected(&self, scope: &Scope, which: &Which) -> Result<Answer, Rejection> {
        let selection = self.checked(|state| state.select(scope, which))?;
        Ok(self.load(selection).await?)
    }

    fn schedules(&self, stream: &str, after: u64, max: u32) -> Result<Box<SchedulePage>, Rejection> {
        let date = self.date();
        let page = self.checked(|state| {
            state.schedules(stream, after, max, |info, schedule, owner| review(self, date, info, schedule, owner))
        });
        page.map(Box::new)
    }

    pub(super) async fn catalog(self: Arc<Self>, known: Option<u64>, offset: u64) -> Result<Answer, Rejection> {
        self.check_replica()?;
        let mut version = self.topics_changed.subscribe();
        match known {
            Some(known) => _ = timeout(POLL_TIME, version.wait_for(|version| *version != known)).await.is_ok(),
            None => self.log.read_index().await?,
        }
        self.check_replica()?;
        // A change is in the state before it is in the version. So a page is at least as new as it says.
        let version = *version.borrow();
        let has_rows = known != Some(version) && offset < u64::MAX;
        let page = if has_rows { self.state.read().catalog(offset as usize) } else { CatalogPage::default() };
        Ok(Response::Catalog(CatalogPage { version, ..page }).into())
    }

    pub(super) async fn subjects(self: Arc<Self>, list: List) -> Result<Answer, Rejection> {
        self.check_replica()?;
        self.log.read_index().await?;
        self.checked(|state| state.subjects(&list)).map(Answer::from)
    }

    pub(super) async fn last_session(self: Arc<Self>, client: ClientId) -> Result<Answer, Rejection> {
        self.check_replica()?;
        self.log.read_index().await?;
        let session = self.state.read().last_session(&client);
        Ok(Answer::new(Response::Done, codec::encode(&session).into()))
    }

    pub(super) fn source_states(&self, stream_id: u64) -> Result<Answer, Rejection> {
        self.check_replica()?;
        let states = self.state.read().source_states(stream_id).unwrap_or_default();
        Ok(Answer::new(Response::Done, codec::encode(&states).into()))
    }

    pub(super) fn ages(&self, stream_id: u64, asked: &[u8]) -> Result<Answer, Rejection> {
        if !self.is_leading() {
            return Err(LogError::NotLeader.into());
        } else if stream_id == 0 {
            let numbers = vec![self.log.date(Calendar::steady_date) | Calendar::STEADY];
            return Ok(Answer::new(Response::Done, codec::encode(&numbers).into()));
        }

        let asked: Vec<(u64, u64)> = codec::decode(asked).map_err(|error| Rejection::Invalid(error.to_string()))?;
        let now = self.log.time();
        let ages: Vec<u64> =
            self.checked(|state| Ok(asked.iter().map(|&(seq, date)| state.age(stream_id, seq, date, now)).collect()))?;
        Ok(Answer::new(Response::Done, codec::encode(&ages).into()))
    }

    async fn scan(&self, scan: Scan) -> Result<Answer, Rejection> {
        let wait = POLL_TIME.min(Duration::from_millis(scan.wait_ms.into()));
        let (mut changes, deadline) = (self.changes(scan.scope.stream_id), Instant::now() + wait);
        loop {
            let selection @ Selection { counts, .. } = self.checked(|state| state.scan(&scan))?;
            // A reader that has skipped much goes on from there with its next request.
            let is_idle = selection.page.next == 0 || (selection.page.at_end && selection.pieces.is_empty());
            let has_skipped = matches!(scan.from, Start::Seq(from) if selection.page.next > from.saturating_add(64));
            if !is_idle || has_skipped || wait.is_zero() || timeout_at(deadline, changes.changed()).await.is_err() {
                return Ok(self.load(selection).await?.counted(counts));
            }
            self.check_replica()?;
        }
    }

    async fn get(&self, topic: &str) -> Result<Answer, Rejection> {
        let selection = self.checked(|state| state.get(topic))?;
        let location = selection.pieces.first().and_then(Piece::location);
        let answer = self.load(selection).await?;
        if !matches!(answer.response, Response::Page(Page { missed: 1.., .. })) {
            return Ok(answer);
        }

        // Usually the value was just replaced, and the client's next attempt gets the new one.
        if self.checked(|state| state.get(topic))?.pieces.first().and_then(Piece::location) != location {
            return Err(LogError::Removed.into());
        }
        Err(Rejection::Store(format!("the value of {topic} was lost to damage; put a new one, or delete the key")))
    }

    /// Sends consecutive pages to another node, without waiting for it to ask.
    pub(super) async fn fetch_pages(
        self: Arc<Self>,
        mut fetch: Fetch,
        mut pages: u8,
        interim: Interim,
    ) -> Result<Answer, Rejection> {
        loop {
            self.check_replica()?;
            let answer = self.fetch(fetch.clone(), None).await?;
            let Response::Page(Page { next, at_end: false, .. }) = answer.response else { return Ok(answer) };

            // Pages that wait for a slow link hold read slots, and must leave half of them to the other readers.
            let is_large = answer.entries.len() > 4 * PAGE_BYTES;
            if pages <= 1 || is_large || self.read_slots.available_permits() < READ_SLOTS / 2 {
                return Ok(answer);
            } else if !interim.send(answer) {
                return Ok(Response::Done.into());
            }

            fetch.from = next;
            fetch.wait = false;
            pages -= 1;
        }
    }

    /// One page for a reader that wants only a few runs. Nothing is read ahead for it.
    pub(super) async fn fetch_few(self: Arc<Self>, fetch: Fetch, max_runs: u32) -> Result<Answer, Rejection> {
        self.check_replica()?;
        self.fetch(fetch, Some(max_runs as usize)).await
    }

    async fn fetch(self: &Arc<Self>, mut fetch: Fetch, max_runs: Option<usize>) -> Result<Answer, Rejection> {
        let (mut changes, deadline) = (self.changes(fetch.stream_id), Instant::now() + POLL_TIME);
        let max_bytes = if max_runs.is_some() { PAGE_BYTES } else { self.page_bytes(&fetch) };
        let continues = max_bytes == PAGE_BYTES && max_runs.is_none();
        loop {
            let selection =
                self.checked(|state| state.fetch_up_to(&fetch, max_bytes, max_runs.unwrap_or(usize::MAX)))?;
            let page = &selection.page;
            let catches_up = (fetch.from..page.next).contains(&fetch.live_after);
            let has_gap = page.missed_on_resuming(&fetch.stream) != Ok(0);
            if fetch.wait && selection.pieces.is_empty() && !has_gap && page.at_end && !catches_up {
                fetch.from = page.next;
                fetch.wait = Instant::now() < deadline && timeout_at(deadline, changes.changed()).await.is_ok();
                self.check_replica()?;
                continue;
            }
            self.read_ahead.note_page_end(fetch.stream_id, page.next);
            if fetch.since_ms & Calendar::STEADY != 0 {
                return Ok(self.load_dated(selection, Calendar::steady_date).await?);
            }

            if continues && !page.at_end {
                self.start_read_ahead(&Fetch { from: page.next, ..fetch });
            }
            return match self.take_read_ahead(&selection).await {
                Some(answer) => Ok(answer),
                None => Ok(self.load(selection).await?),
            };
        }
    }

    /// One page for the replay of an MQTT session. It does not wait for messages.
    pub(super) async fn fetch_marked(self: Arc<Self>, fetch: Fetch) -> Result<Answer, Rejection> {
        self.check_replica()?;
        let max_bytes = self.page_bytes(&fetch);
        let mut selection = self.checked(|state| state.fetch_up_to(&fetch, max_bytes, usize::MAX))?;
        self.read_ahead.note_page_end(fetch.stream_id, selection.page.next);
        selection.show_marks();

        let date_of = if fetch.since_ms & Calendar::STEADY == 0 { Calendar::date } else { Calendar::steady_date };
        Ok(self.load_dated(selection, date_of).await?)
    }

    fn page_bytes(&self, fetch: &Fetch) -> usize {
        if self.read_ahead.was_page_end(fetch.stream_id, fetch.from) { PAGE_BYTES } else { FIRST_PAGE_BYTES }
    }

    fn start_read_ahead(self: &Arc<Self>, next: &Fetch) {
        let Ok(Selection { pieces, .. }) = self.checked(|state| state.fetch(next)) else { return };
        if slots(&pieces) > 1
            || pieces.iter().find_map(Piece::location).is_none_or(|oldest| self.log.cached(oldest).is_some())
        {
            return;
        }
        let (this, selection) = (Arc::clone(self), Selection::new(pieces.clone(), Page::default()));
        // The page may never be requested, so it must not keep its read slot.
        let load = async move { this.load(selection).await.ok().map(|answer| Answer { _slot: None, ..answer }) };
        self.read_ahead.start(pieces, Instant::now().into_std(), load);
    }

    async fn take_read_ahead(&self, Selection { pieces, page, .. }: &Selection) -> Option<Answer> {
        let Answer { response, entries, .. } = self.read_ahead.take(pieces)?.await.ok()??;
        let Response::Page(Page { runs, missed: 0, .. }) = response else { return None };
        let slot = Arc::clone(&self.read_slots).try_acquire_owned().ok()?;
        Some(Answer { _slot: Some(slot), ..Answer::new(Response::Page(Page { runs, ..*page }), entries) })
    }

    /// Reads the selected messages from the log. Those that it no longer has count as missed.
    pub(super) fn load(&self, selection: Selection) -> impl Future<Output = Result<Answer, LogError>> {
        self.load_dated(selection, Calendar::date)
    }

    async fn load_dated(
        &self,
        Selection { mut pieces, mut page, .. }: Selection,
        date_of: fn(&Calendar, u64) -> u64,
    ) -> Result<Answer, LogError> {
        if pieces.is_empty() {
            return Ok(Response::Page(page).into());
        }
        let slot = Arc::clone(&self.read_slots).acquire_many_owned(slots(&pieces)).await.ok();
        let blocks = match self.read_blocks(&pieces).await {
            Err(LogError::Removed) => self.read_remaining(&mut pieces, &mut page.missed).await?,
            blocks => blocks?,
        };
        let mut entries = Vec::with_capacity(blocks.iter().map(|block| block.len()).sum());
        let mut blocks = blocks.into_iter();
        let calendar = self.state.read().calendar();
        for piece in &pieces {
            let block = piece.location().and_then(|_| blocks.next()).unwrap_or_default();
            let mut run = piece.extract(&block, &mut entries);
            run.time_ms = date_of(&calendar, run.time_ms);
            page.runs.push(run);
        }
        // A worker may get one message of a large run, and the outbox does not count spare capacity.
        entries.shrink_to_fit();
        Ok(Answer { _slot: slot, ..Answer::new(Response::Page(page), entries.into()) })
    }

    async fn read_blocks(&self, pieces: &[Piece]) -> Result<Vec<Bytes>, LogError> {
        let locations: Vec<_> = pieces.iter().filter_map(Piece::location).collect();
        if let Some(kept) = locations.iter().map(|at| self.read_ahead.block(*at)).collect() {
            return Ok(kept);
        }
        let blocks = self.log.read(locations).await?;
        let unfinished = pieces.last().filter(|piece| piece.has_rest()).and_then(Piece::location);
        if let Some((at, block)) = unfinished.filter(|at| self.log.cached(*at).is_none()).zip(blocks.last()) {
            self.read_ahead.keep_block(at, block);
        }
        Ok(blocks)
    }

    /// Reads the pieces one by one, and drops those that were deleted since their selection or lost to damage.
    async fn read_remaining(&self, pieces: &mut Vec<Piece>, missed: &mut u64) -> Result<Vec<Bytes>, LogError> {
        let mut blocks = Vec::new();
        for piece in std::mem::take(pieces) {
            match self.log.read(piece.location().into_iter().collect()).await {
                Err(LogError::Removed) => *missed += piece.messages(),
                block => {
                    blocks.extend(block?);
                    pieces.push(piece);
                }
            }
        }
        Ok(blocks)
    }

    fn check_replica(&self) -> Result<(), LogError> {
        if self.has_replica() { Ok(()) } else { Err(LogError::NotLeader) }
    }
}
