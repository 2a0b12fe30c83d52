//! Makes the nodes that keep a copy of the catalog load it again, before a change of the streams is answered.
//!
//! Otherwise a JetStream publish on a new stream could reach a node that does not know the stream yet, and would be
//! taken for an ordinary request. The leader publishes a token on `$store.reload`, and each of these nodes answers on
//! `$store.reloaded.TOKEN` when its copy is current.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_pubsub::{Announcer, PubSub, Tap};
use sinew_topic::{Pattern, Topic};
use sinew_wire::PeerId;
use tokio::time::timeout;

const RELOAD: &str = "$store.reload";

/// A failed node delays a change by this much.
const PATIENCE: Duration = Duration::from_secs(1);

/// Beyond this many waiting tokens or answers the oldest are dropped, and their changes wait for [`PATIENCE`].
const MAX_QUEUED: usize = 4_096;

#[derive(Debug)]
pub(super) struct Catalogs {
    node: PeerId,
    pubsub: PubSub,
    announcer: Mutex<Announcer>,
    /// Whether this node keeps a copy.
    is_kept_here: AtomicBool,
}

/// One change that waits for the copies.
#[derive(Debug)]
pub(super) struct Round<'a> {
    catalogs: &'a Catalogs,
    token: u64,
    missing: Vec<PeerId>,
    answers: Tap,
}

fn answers_to(token: u64) -> String {
    format!("{RELOAD}ed.{token:x}")
}

impl Catalogs {
    pub(super) fn new(pubsub: &PubSub, node: PeerId) -> Self {
        Self { node, pubsub: pubsub.clone(), announcer: Mutex::new(pubsub.announcer(node)), is_kept_here: false.into() }
    }

    /// `None` if no node keeps a copy. The node must settle its subscriptions before it [runs](Round::run) the round.
    pub(super) fn round(&self) -> Option<Round<'_>> {
        let mut missing = self.pubsub.interested_nodes(&Topic::parse(RELOAD).ok()?);
        missing.extend(self.is_kept_here.load(Ordering::Relaxed).then_some(self.node));
        let token = rand::random();
        (!missing.is_empty()).then(|| Round { catalogs: self, token, missing, answers: self.tap(&answers_to(token)) })
    }

    /// From this call on, changes wait for this node, which must [answer](Self::answer).
    pub(super) fn join(&self) -> Tap {
        let requests = self.tap(RELOAD);
        self.is_kept_here.store(true, Ordering::Relaxed);
        requests
    }

    /// Never returns.
    pub(super) async fn answer<F: Future<Output = ()>>(&self, mut requests: Tap, reload: impl Fn() -> F) {
        loop {
            requests.ready().await;
            let mut tokens = Vec::new();
            requests.take(Instant::now(), |request| {
                tokens.extend(request.payload.first_chunk().copied().map(u64::from_be_bytes));
            });
            if !tokens.is_empty() {
                reload().await;
                tokens.into_iter().for_each(|token| self.publish(&answers_to(token), &[]));
            }
        }
    }

    fn tap(&self, name: &str) -> Tap {
        self.pubsub.tap(Pattern::parse(name).expect("a valid topic"), MAX_QUEUED, Instant::now())
    }

    fn publish(&self, name: &str, payload: &[u8]) {
        let topic = Topic::parse(name).expect("a valid topic");
        let _the_round_times_out = self.announcer.lock().publish(&topic, payload, Instant::now());
    }
}

impl Round<'_> {
    pub(super) async fn run(mut self) {
        self.catalogs.publish(RELOAD, &self.token.to_be_bytes());
        let answered = async {
            while !self.missing.is_empty() {
                self.answers.ready().await;
                self.answers.take(Instant::now(), |answer| self.missing.retain(|node| *node != answer.from));
            }
        };
        if timeout(PATIENCE, answered).await.is_err() {
            tracing::debug!(nodes = self.missing.len(), "not all nodes have confirmed a change of the streams");
        }
    }
}
