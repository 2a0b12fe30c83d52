//! Keeps pub/sub informed of the streams' topics and of the leader, so that the publisher's node counts the plain
//! publishes that are not stored.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use sinew_pubsub::{PubSub, StoredTopics, StoringNode};
use sinew_stream::parse_patterns;
use sinew_topic::Pattern;
use sinew_wire::stream::{self, List, Request, Response};
use tokio::time::sleep;

use super::errand::Errand;
use super::execute::channel_message;
use super::local::Local;
use crate::error::{LogError, Result};

/// The least pause between two requests to the leader. Each pattern adds a millisecond, because all are sent each time.
const PAUSE: Duration = Duration::from_millis(200);
const RETRY: Duration = Duration::from_secs(2);

pub(super) struct TopicTracker {
    local: Arc<Local>,
    pubsub: PubSub,
    patterns: Vec<Pattern>,
    leader: Option<StoringNode>,
}

impl TopicTracker {
    pub(super) const fn new(local: Arc<Local>, pubsub: PubSub) -> Self {
        Self { local, pubsub, patterns: Vec::new(), leader: None }
    }

    /// Never returns.
    pub(super) async fn run(mut self) {
        let mut changes = self.local.topics_changed.subscribe();
        loop {
            let has_replica = self.local.has_replica();
            if has_replica {
                self.read_replica();
            }
            tokio::select! {
                _ = changes.changed() => {}
                () = self.follow_leader(), if !has_replica => {}
            }
        }
    }

    fn read_replica(&mut self) {
        let patterns = self.local.state.read().patterns().cloned().collect();
        let (leader, own) = (self.local.view.borrow().leader, self.local.log.node());
        self.set(patterns, leader.map(|node| if node == own { StoringNode::Local } else { StoringNode::Remote(node) }));
    }

    /// Asks again whenever a leader may have changed its subscriptions. Never returns.
    async fn follow_leader(&mut self) {
        // The first leader's subscriptions can arrive before the record that says that it has a replica.
        let mut expects_log = false;
        loop {
            let retries = match self.ask_leader().await {
                Ok(()) => false,
                Err(LogError::NoLog) => expects_log,
                Err(_) => {
                    self.set(self.patterns.clone(), None);
                    true
                }
            };
            sleep(PAUSE + Duration::from_millis(self.patterns.len() as u64)).await;
            expects_log = tokio::select! {
                () = self.pubsub.remote_blocking_changed() => true,
                () = sleep(RETRY), if retries => false,
            };
            self.local.topics_learned.send_replace(());
        }
    }

    async fn ask_leader(&mut self) -> Result<()> {
        let log = &self.local.log;
        if !log.has_other_replicas() {
            return Err(LogError::NoLog);
        }
        let leader = Some(log.leader().await?).filter(|node| *node != log.node()).ok_or(LogError::NotLeader)?;
        // The router would keep its channel open, and so connect every node to the leader for good.
        let mut channel = log.connect(leader).await?;
        let (mut patterns, mut next) = (Vec::new(), Some(String::new()));
        while let Some(after) = next {
            let errand = Errand::Read(Request::List(List { after, ..List::default() }));
            channel.send_bytes(channel_message(0, &errand, &[])).await?;
            let Ok((_, Response::Streams(streams, more), _)) = stream::decode(&channel.receive_bytes().await?) else {
                return Err(LogError::NotLeader);
            };
            patterns.extend(streams.iter().flat_map(|info| parse_patterns(&info.config.topics).unwrap_or_default()));
            next = more;
        }
        self.set(patterns, Some(StoringNode::Remote(leader)));
        Ok(())
    }

    fn set(&mut self, patterns: Vec<Pattern>, leader: Option<StoringNode>) {
        // Each change makes all routes stale.
        if (&patterns, leader) != (&self.patterns, self.leader) {
            let metrics = &self.local.metrics;
            self.pubsub.set_stored_topics(StoredTopics::new(&patterns, leader, metrics.lost_no_leader.clone()));
            metrics.patterns.store(patterns.len() as u64, Ordering::Relaxed);
            (self.patterns, self.leader) = (patterns, leader);
            self.local.topics_learned.send_replace(());
        }
    }
}
