//! A position in a stream, which this node holds for an ordered consumer or a watch. Reading writes nothing.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_access::{Name, Operation, Target};
use sinew_replica::serve::Found;
use sinew_wire::stream::{Mark, Rejection, Scan, Scope, Start, StreamDetails};
use tokio_util::sync::CancellationToken;

use super::resume::set_back;
use crate::format::consumer::ConsumerConfig;
use crate::format::message::Stored;
use crate::format::{names, time};
use crate::log::{Log, PAUSE, for_nats, scope_in};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position {
    next: u64,
    /// The messages from `next` on, as far as they are counted. Some may have been removed since.
    pub(crate) pending: u64,
    counted_through: u64,
    pub(crate) delivered: Mark,
    /// The next message has to tell the client that others may be missing.
    has_gap: bool,
}

#[derive(Debug)]
struct State {
    config: ConsumerConfig,
    scope: Scope,
    position: Position,
    used: Instant,
    /// It is moving into the log, and hands over nothing more.
    is_frozen: bool,
}

#[derive(Debug)]
pub(crate) struct Reader {
    /// Its stream's name for NATS clients.
    pub(crate) stream: String,
    pub(crate) stream_id: u64,
    pub(crate) has_rules: bool,
    pub(crate) name: String,
    pub(crate) created_ms: u64,
    /// The login against whose quota it counts.
    pub(super) login: Option<Name>,
    started_at: u64,
    last_per_topic: bool,
    /// Gaps up to this number are not reported: a new reader does not expect what was removed before it.
    expects_after: u64,
    state: Mutex<State>,
    pub(crate) removed: CancellationToken,
}

/// Messages that were read, but are not handed over yet.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) messages: Vec<Stored>,
    before: Position,
    /// The position after all of them.
    pub(crate) after: Position,
}

impl Reader {
    pub(crate) async fn open(
        log: &Log,
        stream: &StreamDetails,
        config: ConsumerConfig,
        start: Start,
    ) -> Result<Self, Rejection> {
        let scope = scope_in(stream, config.filter());
        let resumes_at = config.resumes_at();
        let restart = match resumes_at {
            Some(from) => set_back(log, stream, &scope, from).await?,
            None => None,
        };

        let start = restart.unwrap_or(start);
        let last_per_topic = start == Start::Last;
        let mut scan = Scan {
            last_per_topic,
            ..log.store.scan_of(scope.clone(), if last_per_topic { Start::First } else { start })
        };
        let (next, counts) = log.store.count(&mut scan).await?;
        let delivered = Mark { delivery: 0, seq: next.saturating_sub(1) };
        let has_gap = restart.is_some();
        // The first read finds the gaps before the first message.
        let next = resumes_at.filter(|_| !has_gap).unwrap_or(next);
        let position = Position { next, pending: counts.messages, counted_through: counts.through, delivered, has_gap };

        Ok(Self {
            stream: names::alias(stream),
            stream_id: stream.id,
            has_rules: stream.rules.is_some(),
            name: config.name.clone(),
            login: log.store.permit().permissions().name().cloned(),
            created_ms: time::now_ms(),
            started_at: counts.last_seq,
            last_per_topic,
            expects_after: if resumes_at.is_some() { 0 } else { counts.last_seq },
            state: Mutex::new(State { config, scope, position, used: Instant::now(), is_frozen: false }),
            removed: CancellationToken::new(),
        })
    }

    pub(crate) fn config(&self) -> ConsumerConfig {
        self.state.lock().config.clone()
    }

    pub(crate) fn scope(&self) -> Scope {
        self.state.lock().scope.clone()
    }

    pub(crate) fn position(&self) -> Position {
        self.state.lock().position
    }

    pub(crate) fn reconfigure(&self, stream: &StreamDetails, config: ConsumerConfig) {
        let mut state = self.state.lock();
        if state.config.filter() != config.filter() {
            let delivered = state.position.delivered;
            state.position =
                Position { next: delivered.seq + 1, pending: 0, counted_through: delivered.seq, ..state.position };
        }
        (state.scope, state.config) = (scope_in(stream, config.filter()), config);
    }

    /// Ends its deliveries, and returns the number of the next message. Only the first call does.
    pub(crate) fn freeze(&self) -> Option<u64> {
        let mut state = self.state.lock();
        let was_frozen = std::mem::replace(&mut state.is_frozen, true);
        (!was_frozen).then_some(state.position.next)
    }

    pub(crate) fn is_frozen(&self) -> bool {
        self.state.lock().is_frozen
    }

    pub(crate) fn touch(&self) {
        self.state.lock().used = Instant::now();
    }

    /// When it counts as unused. Its users report every third of the idle time, so that much is added.
    pub(crate) fn idle_at(&self) -> Option<Instant> {
        let state = self.state.lock();
        state.config.idle().and_then(|idle| state.used.checked_add(idle + idle / 3))
    }

    fn scan(&self, log: &Log) -> (Scan, Position) {
        let State { scope, position, .. } = &*self.state.lock();
        let scan = log.store.scan_of(scope.clone(), Start::Seq(position.next));
        (Scan { started_at: Some(self.started_at), last_per_topic: self.last_per_topic, ..scan }, *position)
    }

    /// Whether the client needs no further permission for it.
    pub(crate) fn is_open_to(&self, log: &Log) -> bool {
        let permit = log.store.permit();
        permit.is_unrestricted() || permit.permissions().name() == self.login.as_ref()
    }

    /// For any other login than its own it is a consumer, whose messages can be taken away. Each scan checks the topics.
    fn check_login(&self, log: &Log) -> Result<(), Rejection> {
        if self.is_open_to(log) {
            return Ok(());
        }

        let stream = self.state.lock().scope.stream.clone();
        let target = Target { consumer: &self.name, is_jetstream: true, ..Target::stream(&stream) };
        Ok(log.store.permit().authorize(Operation::Consume, target)?)
    }

    /// Fails unless the client may use it.
    pub(crate) async fn check_permission(&self, log: &Log) -> Result<(), Rejection> {
        self.check_login(log)?;
        log.store.scan(&Scan { from: Start::New, ..self.scan(log).0 }).await.map(drop)
    }

    /// Makes the pending count exact.
    pub(crate) async fn recount(&self, log: &Log) -> Result<(), Rejection> {
        let (mut scan, before) = self.scan(log);
        let (_, counts) = log.store.count(&mut scan).await?;
        let position = &mut self.state.lock().position;
        if *position == before {
            (position.pending, position.counted_through) = (counts.messages, counts.through);
        }
        Ok(())
    }

    /// Clients end a listing at the message whose pending count is 0. So that is exact, while others may be too high.
    pub(crate) async fn read(&self, log: &Log, max: u32, wait: Duration) -> Result<Read, Rejection> {
        self.check_login(log)?;

        let (scan, before) = self.scan(log);
        let (mut scan, mut after, mut messages) =
            (Scan { max, wait_ms: wait.as_millis() as u32, ..scan }, before, Vec::new());
        loop {
            scan.count_from = Some(after.counted_through + 1);
            let Found { messages: found, page, counts } = log.store.scan(&scan).await?;
            if page.next == 0 && messages.is_empty() {
                return Ok(Read { messages, before, after });
            } else if page.next == 0 {
                tokio::time::sleep(PAUSE).await;
                continue;
            }
            after.has_gap |= after.next > self.expects_after && page.missed_on_resuming(&self.stream) != Ok(0);
            after.pending = (after.pending + counts.messages).saturating_sub(found.len() as u64);
            (after.next, after.counted_through) = (page.next, counts.through.max(page.next - 1));
            messages.extend(for_nats(found));
            if page.at_end || (counts.has_more && !messages.is_empty()) {
                after.pending = if page.at_end { 0 } else { after.pending.max(1) };
                return Ok(Read { messages, before, after });
            }
            (scan.from, scan.max) = (Start::Seq(page.next), if messages.is_empty() { max } else { 0 });
            scan.wait_ms = scan.wait_ms.min(1);
        }
    }

    /// Offers each message with the number of its delivery, its pending count and whether it reports a gap, until one is
    /// declined. Offers nothing if another connection has read on meanwhile.
    ///
    /// The position is locked meanwhile, so that no description of the reader overtakes the messages that it counts.
    pub(crate) fn hand_over(
        &self,
        Read { messages, before, mut after }: Read,
        mut offer: impl FnMut(&Stored, u64, u64, bool) -> bool,
    ) {
        let State { position, is_frozen, .. } = &mut *self.state.lock();
        if *is_frozen || (position.next, position.delivered) != (before.next, before.delivered) {
            return;
        }
        for (at, message) in messages.iter().enumerate() {
            let (delivery, left) = (after.delivered.delivery + 1, (messages.len() - at) as u64);
            if !offer(message, delivery, after.pending + left - 1, after.has_gap) {
                (after.next, after.pending) = (message.seq, after.pending + left);
                break;
            }
            after.delivered = Mark { delivery, seq: message.seq };
            after.has_gap = false;
        }
        *position = after;
    }
}
