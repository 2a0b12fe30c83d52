//! Learns the streams' topics, so that the publisher's node knows what to store.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use sinew_pubsub::PubSub;
use sinew_wire::stream::{self, DEAD_LETTERS, List, Request, Response, StreamConfig};
use sinew_wire::{Features, PeerId, codec};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::errand::Errand;
use super::execute::channel_message;
use super::known_topics::KnownTopics;
use super::local::Local;
use super::topics_file::{self, Patterns};
use crate::error::{LogError, Result};
use crate::shared::LogConfig;

/// The least pause between two requests to the leader. Each pattern adds a millisecond, because all are sent each time.
const PAUSE: Duration = Duration::from_millis(100);
const RETRY: Duration = Duration::from_secs(2);
/// A node that starts asks other members only if the leader takes longer than this.
const PREFER_LEADER: Duration = Duration::from_millis(200);
/// How many members it asks. Any one of them may be new too.
const INFORMANTS: usize = 8;
/// How long the clients of a new node wait for members that are up and do not answer.
const FIRST_ANSWER: Duration = Duration::from_secs(4);

#[derive(Debug)]
pub(super) struct TopicTracker {
    local: Arc<Local>,
    pubsub: PubSub,
    known: Arc<KnownTopics>,
    /// Cancelled when clients need not wait.
    introduced: CancellationToken,
    /// Cancelled when a current replica has named the topics.
    confirmed: CancellationToken,
}

impl TopicTracker {
    pub(super) fn new(local: Arc<Local>, pubsub: PubSub, known: Arc<KnownTopics>) -> Self {
        Self { local, pubsub, known, introduced: CancellationToken::new(), confirmed: CancellationToken::new() }
    }

    /// Call it once the log has started, which until then seems not to exist. Never returns.
    pub(super) fn run(self: Arc<Self>) -> impl Future<Output = ()> {
        let saved = self.known.get().patterns.clone();
        self.read_replica();
        async move {
            tokio::join!(self.introduce(), self.follow(), self.keep_saved(saved));
        }
    }

    /// Waits while this node sees a log of whose streams it has never heard. Cancel safe.
    pub(super) async fn introduced(&self) {
        if !self.introduced.is_cancelled() && self.local.log.is_elsewhere() {
            self.introduced.cancelled().await;
        }
    }

    /// Gets the first patterns from other members, because no leader or replica may be up.
    async fn introduce(&self) {
        let _done = self.introduced.clone().drop_guard();
        if self.local.has_replica() {
            return;
        }

        let ask = async {
            self.local.log.found_elsewhere().await;
            sleep(PREFER_LEADER).await;

            let mut pause = PAUSE;
            while !self.ask_members().await {
                sleep(pause).await;
                pause = RETRY.min(pause * 2);
            }
        };
        let admit_clients = async {
            let _never_closed = self.known.changes().wait_for(|known| !known.patterns.is_empty()).await.is_ok();
            self.introduced.cancel();
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = self.confirmed.cancelled() => {}
            () = admit_clients => {}
            () = ask => {}
        }
    }

    /// Returns whether any has answered. Afterwards clients no longer wait.
    async fn ask_members(&self) -> bool {
        let _done = self.introduced.clone().drop_guard();
        let members = self.local.log.informants().into_iter().take(INFORMANTS);
        let mut answers: FuturesUnordered<_> = members.map(|node| self.ask(node, true)).collect();
        if answers.is_empty() {
            return false;
        }

        let mut has_answer = false;
        let take = async {
            while let Some(answer) = answers.next().await {
                has_answer |= answer.is_ok();
                self.known.add(answer.unwrap_or_default());
            }
        };
        let _some_are_silent = timeout(FIRST_ANSWER, take).await;

        let in_doubt = !has_answer && self.local.log.is_elsewhere() && self.known.get().patterns.is_empty();
        if in_doubt && !self.introduced.is_cancelled() {
            tracing::warn!(
                "no member has named the stored topics; until one does, all acknowledgements wait for the store"
            );
        }
        self.known.set_in_doubt(in_doubt);
        has_answer
    }

    fn confirm(&self, patterns: Patterns, leader: Option<PeerId>) {
        self.known.replace(patterns, leader);
        self.confirmed.cancel();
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
                    Ok(()) => self.confirm(self.replica_patterns(), self.leader()),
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
            self.confirm(patterns, self.leader());
            return true;
        }

        let leader = self.leader();
        self.known.add(patterns.clone());
        self.known.set_leader(leader);
        if leader.is_none() {
            self.known.add_announced();
        }
        self.known.get().patterns == patterns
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

    /// Never returns.
    async fn follow_leader(&self) {
        let changed = Notify::new();
        tokio::join!(self.follow_announcements(&changed), self.keep_asking(&changed));
    }

    /// Takes new patterns at once, because the leader may stop before it is asked.
    async fn follow_announcements(&self, changed: &Notify) {
        loop {
            self.pubsub.remote_blocking_changed().await;
            self.known.add_announced();
            changed.notify_one();

            // Each round visits all patterns.
            let patterns = self.known.get().patterns.len();
            sleep(Duration::from_micros(10 * patterns as u64)).await;
        }
    }

    /// Asks again whenever a leader may have changed its subscriptions.
    async fn keep_asking(&self, changed: &Notify) {
        loop {
            let retries = match self.ask_leader().await {
                Ok(()) => false,
                Err(LogError::NoLog) => {
                    self.known.replace(Patterns::new(), None);
                    self.local.log.found_elsewhere().await;
                    self.known.add_announced();
                    self.local.topics_learned.send_replace(());
                    continue;
                }
                Err(_) => {
                    let stale = async { self.ask(self.local.log.any_replica().await?, true).await };
                    self.known.add(stale.await.unwrap_or_default());
                    self.known.set_leader(None);
                    true
                }
            };

            let patterns = self.known.get().patterns.len();
            sleep(PAUSE + Duration::from_millis(patterns as u64)).await;
            tokio::select! {
                () = changed.notified() => {}
                () = sleep(RETRY), if retries => {}
            }
            self.local.topics_learned.send_replace(());
        }
    }

    async fn ask_leader(&self) -> Result<()> {
        let log = &self.local.log;
        if !log.is_elsewhere() && self.known.get().patterns.is_empty() {
            return Err(LogError::NoLog);
        }

        let leader = log.leader().await?;
        self.confirm(self.ask(leader, false).await?, Some(leader));

        // The announcement of a newer stream may have overtaken the answer.
        self.known.add_announced();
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
            let errand = match (log.lacks(node, Features::PLAIN_WRITES), stale) {
                (false, true) => Errand::KnownTopics { after: list.after },
                (false, false) => Errand::Subjects(list),
                _ if stale || log.lacks(node, Features::STREAM_RULES) => Errand::Read(Request::List(list)),
                _ => Errand::Read(Request::StreamDetails { list, gaps: false }),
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
                Ok((_, Response::Done, entries)) => {
                    let page: Patterns = codec::decode(entries).map_err(LogError::unavailable)?;
                    let last = page.keys().next_back().cloned();
                    patterns.extend(page);
                    last
                }
                _ => return Err(LogError::NotLeader),
            };
        }
        Ok(patterns)
    }

    async fn keep_saved(&self, mut saved: Patterns) {
        let LogConfig { data_dir: Some(data_dir), realm, .. } = self.local.log.config() else { return };
        let mut changes = self.known.changes();
        let mut has_failed = false;
        while changes.wait_for(|known| known.patterns != saved).await.is_ok() {
            let patterns = self.known.get().patterns.clone();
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
