//! Keeps pub/sub informed of the streams' topics, so that the publisher's node knows what to store.
//!
//! Any replica's word adds a pattern, but only a current one's removes it. A pattern too many costs a needless write,
//! and one too few loses messages.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use sinew_pubsub::{Leader, PubSub, StoredTopics};
use sinew_topic::Pattern;
use sinew_wire::stream::{self, DEAD_LETTERS, List, Request, Response, StreamConfig};
use sinew_wire::{Features, PeerId};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::errand::Errand;
use super::execute::channel_message;
use super::local::Local;
use super::topics_file::{self, Patterns, acknowledge};
use crate::error::{LogError, Result};
use crate::shared::LogConfig;

/// The least pause between two requests to the leader. Each pattern adds a millisecond, because all are sent each time.
const PAUSE: Duration = Duration::from_millis(100);
const RETRY: Duration = Duration::from_secs(2);
/// How long the clients of a new node wait for replicas that are up and do not answer.
const FIRST_ANSWER: Duration = Duration::from_secs(4);

#[derive(Debug)]
pub(super) struct TopicTracker {
    local: Arc<Local>,
    pubsub: PubSub,
    known: watch::Sender<Known>,
    introduced: CancellationToken,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Known {
    patterns: Patterns,
    leader: Option<PeerId>,
}

impl TopicTracker {
    /// Starts with the topics in the data directory.
    pub(super) fn new(local: Arc<Local>, pubsub: PubSub) -> Self {
        let LogConfig { data_dir, realm, .. } = local.log.config();
        let saved = data_dir.as_ref().map(|path| topics_file::load(path, realm)).unwrap_or_default();

        let tracker = Self { local, pubsub, known: watch::Sender::default(), introduced: CancellationToken::new() };
        tracker.replace(saved, None);
        tracker
    }

    /// Call it once the log has started, which until then seems not to exist. Never returns.
    pub(super) fn run(self: Arc<Self>) -> impl Future<Output = ()> {
        let saved = self.known.borrow().patterns.clone();
        self.read_replica();
        async move {
            tokio::join!(self.introduce(), self.follow(), self.keep_saved(saved));
        }
    }

    /// Waits while this node sees a log of whose streams it has never heard. Cancel safe.
    pub(super) async fn introduced(&self) {
        if !self.introduced.is_cancelled() && self.local.log.has_other_replicas() {
            self.introduced.cancelled().await;
        }
    }

    /// Gets a new node's first patterns from any replica, because there may be no leader now.
    async fn introduce(&self) {
        let _done = self.introduced.clone().drop_guard();
        if self.local.has_replica() {
            return;
        }

        let ask = async {
            let log = &self.local.log;
            log.other_replica_found().await;

            let answers: FuturesUnordered<_> =
                log.other_replicas_up().into_iter().map(|node| self.ask(node, true)).collect();
            let take = answers.for_each(|answer| {
                let knows_none = self.known.borrow().patterns.is_empty();
                if knows_none && let Ok(patterns) = answer {
                    let leader = self.known.borrow().leader;
                    self.replace(patterns, leader);
                }
                std::future::ready(())
            });
            if timeout(FIRST_ANSWER, take).await.is_err() {
                tracing::warn!("clients no longer wait for the replicas to name the stored topics");
            }
        };

        let mut known = self.known.subscribe();
        tokio::select! {
            () = ask => {}
            _ = async { known.wait_for(|known| !known.patterns.is_empty()).await.is_ok() } => {}
        }
    }

    async fn follow(&self) {
        let mut changes = self.local.topics_changed.subscribe();
        loop {
            let is_exact = self.read_replica();
            let has_replica = self.local.has_replica();
            tokio::select! {
                _ = changes.changed() => {}
                () = self.follow_leader(), if !has_replica => {}
                current = self.local.log.read_index(), if has_replica && !is_exact => match current {
                    Ok(()) => self.replace(self.replica_patterns(), self.leader()),
                    Err(_) => sleep(PAUSE).await,
                },
            }
        }
    }

    /// Returns whether the local replica has all the patterns that are known.
    fn read_replica(&self) -> bool {
        let was_leading = self.local.is_leading();
        let patterns = self.replica_patterns();
        if was_leading && self.local.is_leading() {
            self.replace(patterns, self.leader());
            return true;
        }

        self.add(&patterns, self.leader());
        self.known.borrow().patterns == patterns
    }

    fn replica_patterns(&self) -> Patterns {
        let state = self.local.state.read();
        state
            .published_streams()
            .flat_map(|(_, topics, no_ack)| topics.iter().map(move |topic| (topic.clone(), no_ack)))
            .collect()
    }

    fn leader(&self) -> Option<PeerId> {
        self.local.view.borrow().leader
    }

    /// Asks again whenever a leader may have changed its subscriptions. Never returns.
    async fn follow_leader(&self) {
        loop {
            let retries = match self.ask_leader().await {
                Ok(()) => false,
                Err(LogError::NoLog) => {
                    self.replace(Patterns::new(), None);
                    self.local.log.other_replica_found().await;
                    self.local.topics_learned.send_replace(());
                    continue;
                }
                Err(_) => {
                    let stale = async { self.ask(self.local.log.any_replica().await?, true).await };
                    self.add(&stale.await.unwrap_or_default(), None);
                    true
                }
            };

            let patterns = self.known.borrow().patterns.len();
            sleep(PAUSE + Duration::from_millis(patterns as u64)).await;
            tokio::select! {
                () = self.pubsub.remote_blocking_changed() => {}
                () = sleep(RETRY), if retries => {}
            }
            self.local.topics_learned.send_replace(());
        }
    }

    async fn ask_leader(&self) -> Result<()> {
        let log = &self.local.log;
        if !log.has_other_replicas() && self.known.borrow().patterns.is_empty() {
            return Err(LogError::NoLog);
        }

        let leader = log.leader().await?;
        self.replace(self.ask(leader, false).await?, Some(leader));
        Ok(())
    }

    async fn ask(&self, node: PeerId, stale: bool) -> Result<Patterns> {
        let log = &self.local.log;
        if node == log.node() {
            return Err(LogError::NotLeader);
        }

        // The router would keep its channel open, and so connect every node to the leader for good.
        let mut channel = log.connect(node).await?;
        let mut patterns = Patterns::new();
        let mut next = Some(String::new());
        while let Some(after) = next {
            let list = List { after, stale, ..List::default() };
            let errand = match stale || log.lacks(node, Features::STREAM_RULES) {
                true => Errand::Read(Request::List(list)),
                false if log.lacks(node, Features::PLAIN_WRITES) => {
                    Errand::Read(Request::StreamDetails { list, gaps: false })
                }
                false => Errand::Subjects(list),
            };
            channel.send_bytes(channel_message(0, &errand, &[])).await?;

            next = match stream::decode(&channel.receive_bytes().await?) {
                Ok((_, Response::Streams(streams, more), _)) => {
                    patterns.extend(streams.iter().flat_map(|stream| patterns_of(&stream.config, false)));
                    more
                }
                Ok((_, Response::StreamDetails(streams, more), _)) => {
                    for stream in streams {
                        patterns.extend(patterns_of(&stream.config, stream.rules.is_some_and(|rules| rules.no_ack)));
                    }
                    more
                }
                _ => return Err(LogError::NotLeader),
            };
        }
        Ok(patterns)
    }

    fn add(&self, patterns: &Patterns, leader: Option<PeerId>) {
        let mut all = patterns.clone();
        all.extend(self.known.borrow().patterns.clone());
        self.replace(all, leader);
    }

    fn replace(&self, patterns: Patterns, leader: Option<PeerId>) {
        // Each change makes all routes stale.
        let known = Known { patterns, leader };
        if known == *self.known.borrow() {
            return;
        }

        let parse = |(pattern, no_ack): (&String, &bool)| Some((Pattern::parse(pattern).ok()?, acknowledge(*no_ack)));
        let leader = match leader {
            Some(node) if self.local.log.lacks(node, Features::PLAIN_WRITES) => Leader::Older(node),
            Some(_) => Leader::Current,
            None => Leader::Unknown,
        };
        self.pubsub.set_stored_topics(StoredTopics::new(known.patterns.iter().filter_map(parse), leader));

        self.local.metrics.patterns.store(known.patterns.len() as u64, Ordering::Relaxed);
        self.known.send_replace(known);
        self.local.topics_learned.send_replace(());
    }

    async fn keep_saved(&self, mut saved: Patterns) {
        let LogConfig { data_dir: Some(data_dir), realm, .. } = self.local.log.config() else { return };
        let mut changes = self.known.subscribe();
        let mut has_failed = false;
        while changes.wait_for(|known| known.patterns != saved).await.is_ok() {
            let patterns = self.known.borrow().patterns.clone();
            let save = {
                let data_dir = data_dir.clone();
                let realm = realm.clone();
                let patterns = patterns.clone();
                move || topics_file::save(&data_dir, realm, patterns)
            };

            let Ok(result) = tokio::task::spawn_blocking(save).await else { return };
            match &result {
                Ok(()) => saved = patterns,
                Err(_) if has_failed => {}
                Err(error) => tracing::warn!(%error, "cannot save the stored topics in the data directory"),
            }
            has_failed = result.is_err();
            sleep(if has_failed { RETRY } else { PAUSE }).await;
        }
    }
}

fn patterns_of(config: &StreamConfig, no_ack: bool) -> impl Iterator<Item = (String, bool)> {
    config.topics.iter().filter(|_| config.name != DEAD_LETTERS).map(move |pattern| (pattern.clone(), no_ack))
}
