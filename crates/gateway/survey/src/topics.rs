//! Keeps the index of topics current, as long as somebody reads it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::{BoxFuture, Shared, join_all};
use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_pubsub::PubSub;
use sinew_topic::{Pattern, Topic};
use sinew_wire::PeerId;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::answer::RECORD_FOR;
use crate::index::{Index, MAX_TOPICS};
use crate::links::{Links, Member};
use crate::question::{Changes, Question};

/// A node is asked at most this often, however many clients read the index.
const FRESH: Duration = Duration::from_millis(900);

/// How long a reader waits for a node. A later answer goes into the index all the same.
const READER_WAIT: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct Topics {
    links: Arc<Links>,
    pubsub: PubSub,
    /// Locked only on blocking threads.
    index: Mutex<Option<Index>>,
    updates: Mutex<HashMap<PeerId, Update>>,
    /// The patterns of each node's views of retained values, with their numbers, as of its last answer.
    views: Mutex<HashMap<PeerId, Vec<(Pattern, u64)>>>,
    unlisted: AtomicU64,
}

/// The latest question to a node.
#[derive(Debug)]
struct Update {
    started: Instant,
    /// `None` if the node gave no answer.
    done: Shared<BoxFuture<'static, Option<()>>>,
    /// Whether it has answered the one before.
    was_answered: bool,
}

impl Topics {
    pub(crate) fn new(links: Arc<Links>, pubsub: PubSub) -> Self {
        Self {
            links,
            pubsub,
            index: Mutex::default(),
            updates: Mutex::default(),
            views: Mutex::default(),
            unlisted: AtomicU64::new(0),
        }
    }

    /// Asks the nodes for their changes. Returns the names of those that the index lacks.
    pub async fn update(self: &Arc<Self>) -> Vec<String> {
        let update = |Member { id, name }| {
            let (done, was_answered) = self.update_of(id);
            async move { (!timeout(READER_WAIT, done).await.map_or(was_answered, |done| done.is_some())).then_some(name) }
        };

        let members = self.links.members();
        self.views.lock().retain(|node, _| members.iter().any(|member| member.id == *node));
        join_all(members.into_iter().map(update)).await.into_iter().flatten().collect()
    }

    /// How many views of retained values follow this topic on all nodes, as of the last [`Self::update`].
    pub fn views_of(&self, topic: &str) -> u64 {
        let views = self.views.lock();
        let matching = views.values().flatten().filter(|(pattern, _)| pattern.matches(topic));
        matching.fold(0, |sum, (_, views)| sum.saturating_add(*views))
    }

    fn update_of(self: &Arc<Self>, node: PeerId) -> (Shared<BoxFuture<'static, Option<()>>>, bool) {
        let mut updates = self.updates.lock();
        let latest = updates.get(&node).map(|update| (update.started, update.done.clone().now_or_never()));
        if latest.is_none_or(|(started, result)| result.is_some() && started.elapsed() >= FRESH) {
            let this = Arc::clone(self);
            let task = tokio::spawn(async move {
                let since = this.with_index(move |index| index.mark(node)).await?;
                let mut changes: Changes = this.links.ask(node, &Question::Topics { since }, PATIENCE).await?;

                let parse = |(pattern, views): (String, u64)| Some((Pattern::parse(&pattern).ok()?, views));
                let views = std::mem::take(&mut changes.views).into_iter().filter_map(parse).collect();
                this.views.lock().insert(node, views);

                let left_out = this.with_index(move |index| index.merge(node, changes, Instant::now())).await?;
                this.unlisted.fetch_add(left_out, Relaxed);
                Some(())
            });
            let done = task.map(|joined| joined.ok().flatten()).boxed().shared();
            let was_answered = matches!(latest, Some((_, Some(Some(())))));
            updates.insert(node, Update { started: Instant::now(), done, was_answered });
        }
        (updates[&node].done.clone(), updates[&node].was_answered)
    }

    /// Runs `work` on a blocking thread. `None` if the runtime is shutting down.
    pub async fn with_index<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&mut Index) -> T + Send + 'static,
    ) -> Option<T> {
        let this = Arc::clone(self);
        let working = spawn_blocking(move || {
            // Half, so that retained values leave room for the topics with messages.
            let retained = || Index::with_topics(this.pubsub.retained_topics(MAX_TOPICS / 2).iter().map(Topic::as_str));
            work(this.index.lock().get_or_insert_with(retained))
        });
        working.await.ok()
    }

    pub(crate) async fn tidy(self: &Arc<Self>) {
        let has_ended = {
            let mut updates = self.updates.lock();
            let was_read = !updates.is_empty();
            updates.retain(|_, update| update.started.elapsed() < RECORD_FOR);
            was_read && updates.is_empty()
        };
        if has_ended {
            let this = Arc::clone(self);
            let _shutting_down = spawn_blocking(move || drop(this.index.lock().take())).await;
        }
    }

    pub(crate) fn unlisted(&self) -> u64 {
        self.unlisted.load(Relaxed) + self.pubsub.unrecorded()
    }
}
