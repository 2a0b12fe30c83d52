//! Takes a client identifier over from the other nodes.
//!
//! A node publishes a token, a kind and the key on `$mqtt.claim`. Every other node that serves MQTT returns the token
//! on `$mqtt.released.NODE`. For a takeover it first ends its session with that key and publishes its will. For a
//! query it appends one byte if that client is connected.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Buf;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use sinew_pubsub::{Announcer, Heard, PubSub, Tap};
use sinew_topic::{Pattern, Topic};
use sinew_wire::PeerId;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::debug;

use super::registry::{Key, Registry};

const CLAIM: &str = "$mqtt.claim";
/// Claims, and answers, that may wait for this node. Beyond that the oldest are dropped, and their claims time out.
const MAX_QUEUED: usize = 16_384;
/// How often an open claim checks whether a node has left.
const RECOUNT: Duration = Duration::from_millis(50);

// The kinds of claims.
const TAKEOVER: u8 = 0;
const QUERY: u8 = 1;

type Token = [u8; 8];

#[derive(Debug)]
pub(super) struct Claims {
    shared: Arc<Shared>,
    pubsub: PubSub,
    topic: Topic,
    _listener: JoinSet<()>,
}

#[derive(Debug)]
struct Shared {
    node: PeerId,
    announcer: Mutex<Announcer>,
    /// The open claims, at most one per client. Each answer adds a permit, and "connected" closes the semaphore.
    answers: Mutex<HashMap<Token, Arc<Semaphore>>>,
}

impl Claims {
    pub(super) fn start(node: PeerId, pubsub: &PubSub, registry: Arc<Registry>) -> Self {
        let shared =
            Arc::new(Shared { node, announcer: Mutex::new(pubsub.announcer(node)), answers: Mutex::default() });
        let tap = |name| pubsub.tap(Pattern::parse(name).expect("a topic is a pattern"), MAX_QUEUED, Instant::now());
        let (mut listener, released) = (JoinSet::new(), released_topic(node));
        listener.spawn(Arc::clone(&shared).listen(tap(released.as_str()), tap(CLAIM), registry));
        Self { shared, pubsub: pubsub.clone(), topic: Topic::parse(CLAIM).expect("a valid topic"), _listener: listener }
    }

    /// Returns whether all other nodes have released the key within `limit`. Not cancel safe.
    pub(super) async fn claim(&self, key: &Key, limit: Duration) -> bool {
        self.ask(TAKEOVER, key, limit).await.is_some()
    }

    /// Whether this client is connected to another node. `None` if answers are missing after `limit`. Not cancel safe.
    pub(super) async fn is_connected_elsewhere(&self, key: &Key, limit: Duration) -> Option<bool> {
        self.ask(QUERY, key, limit).await
    }

    /// Returns whether a node has answered "connected", or `None` if answers are missing.
    async fn ask(&self, kind: u8, key: &Key, limit: Duration) -> Option<bool> {
        let mut nodes = self.pubsub.interested_nodes(&self.topic);
        if nodes == 0 {
            return Some(false);
        }
        let (token, answers) = (rand::random::<Token>(), Arc::new(Semaphore::new(0)));
        self.shared.answers.lock().insert(token, Arc::clone(&answers));
        self.shared.publish(&self.topic, &[&token[..], &[kind], &key.0].concat());
        let answered = async {
            // A node that leaves meanwhile never answers.
            while timeout(RECOUNT, answers.acquire_many(nodes as u32)).await.is_err() {
                nodes = nodes.min(self.pubsub.interested_nodes(&self.topic));
            }
        };
        let is_answered = timeout(limit, answered).await.is_ok();
        self.shared.answers.lock().remove(&token);
        is_answered.then(|| answers.is_closed())
    }
}

impl Shared {
    async fn listen(self: Arc<Self>, mut answers: Tap, mut claims: Tap, registry: Arc<Registry>) {
        // At most one for each session of this node.
        let mut ending = FuturesUnordered::new();
        loop {
            tokio::select! {
                () = answers.ready() => {}
                () = claims.ready() => {}
                Some(()) = ending.next() => continue,
            }
            let now = Instant::now();
            answers.take(now, |answer| self.count_answer(&answer.payload));
            claims.take(now, |Heard { from, mut payload, .. }| {
                if from == self.node || payload.len() <= size_of::<Token>() {
                    return;
                }
                let (token, shared) = (payload.split_to(size_of::<Token>()), &self);
                let (kind, key) = (payload.get_u8(), Key(payload));
                if kind != TAKEOVER {
                    let connected: &[u8] = if registry.is_connected(&key) { &[1] } else { &[] };
                    return self.publish(&released_topic(from), &[&token[..], connected].concat());
                }
                let answer = move || shared.publish(&released_topic(from), &token);
                match registry.end(&key) {
                    Some(released) => ending.push(released.map(move |_| answer())),
                    None => answer(),
                }
            });
            tokio::task::yield_now().await;
        }
    }

    fn count_answer(&self, answer: &[u8]) {
        let Some((token, connected)) = answer.split_at_checked(size_of::<Token>()) else { return };
        match self.answers.lock().get(token) {
            Some(open) if connected.is_empty() => open.add_permits(1),
            Some(open) => open.close(),
            None => {}
        }
    }

    fn publish(&self, topic: &Topic, payload: &[u8]) {
        if let Err(reason) = self.announcer.lock().publish(topic, payload, Instant::now()) {
            debug!(%topic, %reason, "could not publish a message for an MQTT takeover");
        }
    }
}

fn released_topic(node: PeerId) -> Topic {
    Topic::parse(&format!("$mqtt.released.{node}")).expect("a node id is a valid token")
}
