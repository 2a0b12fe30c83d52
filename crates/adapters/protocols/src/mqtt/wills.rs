//! Publishes wills, unless their client has connected again.
//!
//! A write can reach the log long after it was sent. So a node learns the number of the topic's last message, then asks
//! the other nodes for the client, and stores the will only if that message is still the last.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use sinew_mqtt::saved::Seen;
use sinew_observe::{Counter, wall_clock_ms};
use sinew_pubsub::Loss;
use sinew_wire::stream::{Operation, Put, Rejection, Response};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout, timeout_at};
use tracing::debug;

use super::claims::{Claim, Claims};
use super::client::Client;
use super::key::Key;
use super::members::{MEETING, Members};
use super::records::Records;
use super::registry::{Hold, Registry};
use crate::context::Context;
use crate::session::UnstoredWill;

/// How long the first question waits for the other nodes. Further ones wait longer, for slow links.
const FIRST_QUERY: Duration = Duration::from_millis(500);
const LATER_QUERY: Duration = Duration::from_secs(1);
/// How long a will waits for a node that is silent and does not count as failed.
const PATIENCE: Duration = Duration::from_secs(10);
/// The longest that a session waits for its will to reach its subscribers and its stream.
const WILL_TIMEOUT: Duration = Duration::from_millis(1_500);
/// After this time a write is repeated.
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_millis(250);
/// How long a will of a draining node waits for a store that fails.
const DRAIN_PATIENCE: Duration = Duration::from_secs(3);
/// The wills that are being written. The others wait, without asking anybody.
const MAX_WRITING: usize = 512;
/// The memory of a waiting will besides its message.
const TASK_BYTES: usize = 1 << 10;
/// No message has this number, so the log answers with the right one. That needs no permission to read.
const PROBE: u64 = u64::MAX;
/// On a topic that many clients share, the condition might never hold. It is dropped after this many tries.
const MAX_CONFLICTS: usize = 2;

/// Whether a client has connected again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Back,
    Gone,
    Unknown,
}

#[derive(Debug)]
pub(super) struct Wills {
    context: Arc<Context>,
    claims: Arc<Claims>,
    members: Arc<Members>,
    records: Arc<Records>,
    registry: Arc<Registry>,
    writing: Semaphore,
    /// The wills of a drain that only the other nodes have recorded. Each session of this node adds at most one.
    left_to_others: Mutex<Vec<(Key, Seen)>>,
    pub(super) discarded: Counter,
}

impl Wills {
    pub(super) fn new(
        context: &Arc<Context>,
        claims: &Arc<Claims>,
        members: &Arc<Members>,
        records: &Arc<Records>,
        registry: &Arc<Registry>,
    ) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(context),
            claims: Arc::clone(claims),
            members: Arc::clone(members),
            records: Arc::clone(records),
            registry: Arc::clone(registry),
            writing: Semaphore::new(MAX_WRITING),
            left_to_others: Mutex::default(),
            discarded: Counter::default(),
        })
    }

    /// Publishes or discards the will, if there is one, and waits until it has arrived: the client's next connection may
    /// be waiting for that. Without a `hold` on the identifier it does not wait for silent nodes.
    pub(super) async fn publish(self: &Arc<Self>, client: &mut Client, hold: Option<&Hold>) {
        if client.codec.will_topic().is_none() {
            return;
        }

        let key = client.key();
        let used_ms = client.saver.status.used_ms;
        if self.is_back(&key, used_ms, hold).await || self.is_void(client) {
            self.note_discarded(&key);
            return client.codec.discard_will();
        }

        // The client may be connected to a node that is cut off, now or when the client returns. A node that hands over to
        // others leaves it to them: it misses the return of all its clients, and would make them reconnect after its restart.
        let hands_over = self.context.draining.is_cancelled() && self.members.count() > 0;
        let is_orderly = hands_over && !self.members.is_any_away() && !client.is_recovered();
        if client.session.is_admitted() {
            let seen = Seen { will_ms: Seen::after(used_ms), ..Seen::default() };
            if is_orderly {
                self.claims.tell_others(&key, seen);
                self.left_to_others.lock().push((key.clone(), seen));
            } else {
                self.claims.tell(&key, seen);
            }
        }

        let until = Instant::now() + WILL_TIMEOUT;
        let unstored = client.publish_will();
        let _late = timeout_at(until.into(), client.await_will()).await;

        if let Some(will) = unstored {
            self.records.watch(&key, used_ms);
            let storing = Arc::clone(self).store(key, used_ms, will, client.session.all_stored());
            // Answers to claims arrive only while a record may change.
            let storing = self.context.tasks.spawn(self.records.writers.track_future(storing));
            let _goes_on = timeout_at(until.into(), storing).await;
        }
    }

    /// Call it at the end of a drain. A session that no other node has taken may have queued the wills of the drain, and
    /// misses the return of their clients. So this node has to remember those wills after all.
    pub(super) fn record_if_sessions_stay(&self) {
        if !self.records.has_sessions() {
            return;
        }

        for (key, seen) in std::mem::take(&mut *self.left_to_others.lock()) {
            self.records.note(&key, seen);
        }
    }

    /// Whether the client is known to be back. The will of a recovered session is also void if the session's own node, or
    /// one with another copy, has dealt with it.
    pub(super) fn is_void(&self, client: &Client) -> bool {
        let seen = self.records.seen(&client.key());
        let used_ms = client.saver.status.used_ms;
        used_ms < seen.connected_ms || (client.is_recovered() && used_ms < seen.will_ms.max(seen.ended_ms))
    }

    fn note_discarded(&self, key: &Key) {
        self.discarded.inc();
        debug!(client = &*key.client_id(), "discarded a will that is out of date");
    }

    async fn is_back(&self, key: &Key, used_ms: u64, hold: Option<&Hold>) -> bool {
        let may_wait = || hold.is_some_and(|hold| !hold.is_lost());
        match self.ask_patiently(key, used_ms, may_wait).await {
            // A takeover by another node has removed the identifier, so the client has probably moved.
            Verdict::Unknown if !self.registry.is_held(key) => {
                self.ask(key, used_ms, LATER_QUERY).await != Verdict::Gone
            }
            verdict => verdict == Verdict::Back,
        }
    }

    /// Asks until every node that may be reachable has answered.
    pub(super) async fn ask_patiently(&self, key: &Key, used_ms: u64, may_wait: impl Fn() -> bool) -> Verdict {
        self.context.draining.run_until_cancelled(self.context.joined.cancelled()).await;

        let mut limit = FIRST_QUERY;
        // It adds up the waits, so that a pause of this process does not use up the patience.
        let mut waited = Duration::ZERO;
        loop {
            let was_meeting = self.members.is_meeting();
            let verdict = self.ask(key, used_ms, limit).await;
            waited += limit;

            let is_last = waited >= PATIENCE || !may_wait() || self.context.draining.is_cancelled();
            match verdict {
                Verdict::Gone if was_meeting && !is_last => sleep(limit).await,
                Verdict::Unknown if !is_last => {}
                _ => return verdict,
            }
            limit = LATER_QUERY;
        }
    }

    async fn ask(&self, key: &Key, used_ms: u64, limit: Duration) -> Verdict {
        let started = Instant::now();
        let answers = self.claims.ask(Claim::Query, key, limit).await;
        if answers.is_connected || self.has_later_connection(key, used_ms) {
            return Verdict::Back;
        }

        // Answers that have waited through a pause of this process say nothing about the present.
        if answers.is_complete && started.elapsed() <= limit { Verdict::Gone } else { Verdict::Unknown }
    }

    fn has_later_connection(&self, key: &Key, used_ms: u64) -> bool {
        self.records.seen(key).connected_ms > used_ms
    }

    /// A date after the client's connections so far, even if a clock was ahead and they lie in the future. It goes on at
    /// half speed there, so that the wall clock catches up.
    fn present_ms(&self, key: &Key) -> u64 {
        let elapsed_ms = self.records.age(key).as_millis() as u64;
        wall_clock_ms().max(self.records.seen(key).connected_ms.saturating_add(elapsed_ms / 2))
    }

    /// Stores a will after the `earlier` messages of its client, or counts its loss.
    async fn store(
        self: Arc<Self>,
        key: Key,
        used_ms: u64,
        mut will: UnstoredWill,
        mut earlier: BoxFuture<'static, ()>,
    ) {
        let Context { pubsub, draining, abort, .. } = &*self.context;
        let intake = pubsub.intake();
        let Some(_share) = intake.share(will.entries.len() + TASK_BYTES, true) else {
            return intake.losses().count(
                Loss::QueueFull,
                1,
                &will.append.topic,
                "too many messages wait for the store",
            );
        };

        let writing = async {
            // A resumed session may always have messages on their way.
            while !self.has_later_connection(&key, used_ms) && timeout(LATER_QUERY, &mut earlier).await.is_err() {}

            let _turn = self.writing.acquire().await;
            Box::pin(self.write(&key, used_ms, &mut will)).await
        };
        let stranded = async {
            draining.cancelled().await;
            sleep(DRAIN_PATIENCE).await;
            while !self.context.lacks_leader() {
                sleep(DRAIN_PATIENCE).await;
            }
        };

        let (loss, cause) = tokio::select! {
            written = writing => match written {
                Ok(()) => return,
                Err(rejection) => (Loss::Refused, rejection.to_string()),
            },
            _ = abort.run_until_cancelled(stranded) => {
                (Loss::Unknown, "the node has stopped before the store answered".to_owned())
            }
        };
        intake.losses().count(loss, 1, &will.append.topic, cause);
    }

    async fn write(&self, key: &Key, used_ms: u64, will: &mut UnstoredWill) -> Result<(), Rejection> {
        let mut last = Some(PROBE);
        let mut conflicts = 0;
        let mut has_failed = false;
        loop {
            let is_probe = last == Some(PROBE);
            let asked_ms = self.present_ms(key);
            if self.has_later_connection(key, used_ms)
                || (!is_probe && self.ask_patiently(key, used_ms, || true).await == Verdict::Back)
            {
                self.note_discarded(key);
                return Ok(());
            }

            // A node that is away may have a later connection. Its client then has to announce itself again.
            if !is_probe && self.members.is_any_away() {
                self.claims.tell(key, Seen { will_ms: asked_ms, ..Seen::default() });
            }

            match write_once(will, last).await {
                Err(Rejection::WrongRevision { current, .. }) => {
                    conflicts += usize::from(!is_probe);
                    last = (conflicts < MAX_CONFLICTS).then_some(current);

                    // A node that was cut off may reach the leader before it knows that there are further nodes.
                    if std::mem::take(&mut has_failed) {
                        self.context.draining.run_until_cancelled(sleep(MEETING)).await;
                    }
                }
                Err(Rejection::NoLog) if !self.context.pubsub.intake().may_store(&will.append.topic) => return Ok(()),
                Ok(Response::Interrupted) | Err(Rejection::Unavailable(_) | Rejection::NoLog) => {
                    has_failed = true;
                    last = Some(PROBE);
                    sleep(RETRY).await;
                }
                // The stream allows no time to live.
                Err(Rejection::Invalid(_)) if will.append.ttl_ms > 0 => will.append.ttl_ms = 0,
                Ok(_) | Err(Rejection::NoStreamFor(_)) => return Ok(()),
                Err(rejection) => return Err(rejection),
            }
        }
    }
}

async fn write_once(will: &UnstoredWill, if_last: Option<u64>) -> Result<Response, Rejection> {
    let append = will.append.clone();
    let operation = match if_last.map(|seq| (append.topic.clone(), seq)) {
        None => Operation::Append(append),
        if_last_on => Operation::Put(append, Box::new(Put { if_last_on, ..Put::default() })),
    };

    let entries = will.entries.clone();
    let written = match will.mark {
        Some(mark) => timeout(WRITE_TIMEOUT, will.caller.write_marked(mark, operation, entries)).await,
        None => timeout(WRITE_TIMEOUT, will.caller.write(operation, entries)).await,
    };
    written.unwrap_or(Ok(Response::Interrupted))
}
