//! Chooses the subscriber that *leads* a push consumer without a queue group: it takes the messages, and the others get
//! copies. The first one leads until it leaves, is refused, or stops reading.
//!
//! Only the order depends on this. While two lead, each gets copies of what the other takes.

use std::time::{Duration, Instant};

use sinew_pubsub::{PubSub, Tap};
use sinew_topic::Topic;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::sleep;

/// How often a node looks whether another one still leads.
const POLL: Duration = Duration::from_millis(50);

/// The subscribers of one consumer on this node.
#[derive(Debug)]
pub(super) struct Candidates {
    /// tokio's mutex is fair.
    line: Mutex<()>,
    /// The node that leads subscribes to it, which all others see. A reader has none, since only its node knows it.
    claim: Option<Topic>,
}

/// Dropping it lets the next one lead.
#[derive(Debug)]
pub(super) struct Lead<'a> {
    claim: Option<(&'a Topic, Tap)>,
    _first: MutexGuard<'a, ()>,
}

impl Candidates {
    /// `id` is that of a consumer in the log.
    pub(super) fn new(id: Option<u64>) -> Self {
        let claim = id.map(|id| Topic::parse(&format!("$node.pushing.{id}")).expect("a number is a valid token"));
        Self { line: Mutex::default(), claim }
    }

    /// Waits until nobody else leads. Cancel safe.
    pub(super) async fn lead(&self, pubsub: &PubSub) -> Lead<'_> {
        let first = self.line.lock().await;
        while self.claim.as_ref().is_some_and(|claim| !pubsub.matches(claim).nodes.is_empty()) {
            sleep(POLL).await;
        }

        let claim = self.claim.as_ref().map(|claim| (claim, pubsub.tap(claim.clone().into(), 1, Instant::now())));
        Lead { claim, _first: first }
    }
}

impl Lead<'_> {
    /// Of two nodes that have begun without seeing each other, the one with the lower id goes on.
    pub(super) fn is_lost(&self, pubsub: &PubSub) -> bool {
        self.claim.iter().flat_map(|(claim, _)| pubsub.matches(claim).nodes).any(|other| other.node < pubsub.node())
    }
}
