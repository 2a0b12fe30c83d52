//! Takes a client identifier over from the other nodes.
//!
//! A node publishes a token and the key on `$mqtt.claim`. Every other node that serves MQTT ends its session with that
//! key, publishes its will, and then returns the token on `$mqtt.released.NODE`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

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
    /// The open claims, at most one per client. Each answer adds a permit.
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
        let mut nodes = self.pubsub.interested_nodes(&self.topic);
        if nodes == 0 {
            return true;
        }
        let (token, answers) = (rand::random::<Token>(), Arc::new(Semaphore::new(0)));
        self.shared.answers.lock().insert(token, Arc::clone(&answers));
        self.shared.publish(&self.topic, &[&token, &*key.0].concat());
        let released = async {
            // A node that leaves meanwhile never answers.
            while timeout(RECOUNT, answers.acquire_many(nodes as u32)).await.is_err() {
                nodes = nodes.min(self.pubsub.interested_nodes(&self.topic));
            }
        };
        let is_released = timeout(limit, released).await.is_ok();
        self.shared.answers.lock().remove(&token);
        is_released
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
            answers
                .take(now, |answer| _ = self.answers.lock().get(&*answer.payload).inspect(|open| open.add_permits(1)));
            claims.take(now, |Heard { from, mut payload, .. }| {
                if from == self.node || payload.len() < size_of::<Token>() {
                    return;
                }
                let (token, shared) = (payload.split_to(size_of::<Token>()), &self);
                let answer = move || shared.publish(&released_topic(from), &token);
                match registry.end(&Key(payload)) {
                    Some(released) => ending.push(released.map(move |_| answer())),
                    None => answer(),
                }
            });
            tokio::task::yield_now().await;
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
