//! The streams' topics as far as this node knows them, for its pub/sub and for new nodes.
//!
//! Any node's word adds a pattern, but only a current replica's removes it. A pattern too many costs a needless write,
//! and one too few loses messages.

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use sinew_pubsub::{Acknowledge, Leader, PubSub, StoredTopics};
use sinew_topic::Pattern;
use sinew_wire::stream::{PAGE_BYTES, Response};
use sinew_wire::{Features, MAX_TOPIC, PeerId, codec};
use tokio::sync::watch;

use super::errand::Answer;
use super::local::Local;
use super::topics_file::{self, Patterns, acknowledge};
use crate::shared::LogConfig;

const PAGE_PATTERNS: usize = PAGE_BYTES / MAX_TOPIC;

/// Only one task may change it.
#[derive(Debug)]
pub(super) struct KnownTopics {
    local: Arc<Local>,
    pubsub: PubSub,
    known: watch::Sender<Known>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Known {
    pub(super) patterns: Patterns,
    pub(super) leader: Option<PeerId>,
    /// There is a log, and nobody has named its topics. Until then all topics count as stored.
    in_doubt: bool,
}

impl KnownTopics {
    /// Starts with the topics in the data directory.
    pub(super) fn load(local: Arc<Local>, pubsub: PubSub) -> Self {
        let LogConfig { data_dir, realm, .. } = local.log.config();
        let saved = data_dir.as_ref().map(|path| topics_file::load(path, realm)).unwrap_or_default();

        let topics = Self { local, pubsub, known: watch::Sender::default() };
        topics.replace(saved, None);
        topics
    }

    pub(super) fn get(&self) -> watch::Ref<'_, Known> {
        self.known.borrow()
    }

    pub(super) fn changes(&self) -> watch::Receiver<Known> {
        self.known.subscribe()
    }

    pub(super) fn add(&self, patterns: Patterns) {
        self.edit(|known| {
            for (pattern, no_ack) in patterns {
                known.patterns.entry(pattern).or_insert(no_ack);
            }
        });
    }

    /// Takes the word of a current replica.
    pub(super) fn replace(&self, patterns: Patterns, leader: Option<PeerId>) {
        self.set(Known { patterns, leader, in_doubt: false });
    }

    pub(super) fn set_leader(&self, leader: Option<PeerId>) {
        if self.get().leader != leader {
            self.edit(|known| known.leader = leader);
        }
    }

    pub(super) fn set_in_doubt(&self, in_doubt: bool) {
        self.edit(|known| known.in_doubt = in_doubt);
    }

    /// If a leader fails just after it has created a stream, its announcement is the only sign of that stream.
    pub(super) fn add_announced(&self) {
        self.add(self.announced());
    }

    fn announced(&self) -> Patterns {
        let leader = self.get().leader;
        let marked = self.pubsub.marked_patterns(leader).into_iter();
        marked.map(|(pattern, acknowledge)| (pattern.to_string(), acknowledge == Acknowledge::AtOnce)).collect()
    }

    /// The first patterns that sort after this one. An empty page is the last.
    pub(super) fn page(&self, after: &str) -> Answer {
        let announced = self.announced();
        let known = self.get();
        let rest = (Bound::Excluded(after), Bound::Unbounded);

        let mut page = Patterns::new();
        for patterns in [&announced, &known.patterns] {
            let first = patterns.range::<str, _>(rest).take(PAGE_PATTERNS);
            page.extend(first.map(|(pattern, no_ack)| (pattern.clone(), *no_ack)));
        }

        let page: Patterns = page.into_iter().take(PAGE_PATTERNS).collect();
        Answer::new(Response::Done, codec::encode(&page).into())
    }

    fn edit(&self, change: impl FnOnce(&mut Known)) {
        let mut known = self.get().clone();
        change(&mut known);
        self.set(known);
    }

    fn set(&self, known: Known) {
        // Each change makes all routes stale.
        if known == *self.get() {
            return;
        }

        let named = known.patterns.iter().map(|(pattern, no_ack)| (pattern.as_str(), *no_ack));
        let patterns = named
            .chain(known.in_doubt.then_some((">", false)))
            .filter_map(|(pattern, no_ack)| Some((Pattern::parse(pattern).ok()?, acknowledge(no_ack))));
        let leader = match known.leader {
            Some(node) if self.local.log.lacks(node, Features::PLAIN_WRITES) => Leader::Older(node),
            Some(_) => Leader::Current,
            None => Leader::Unknown,
        };
        self.pubsub.set_stored_topics(StoredTopics::new(patterns, leader));

        self.local.metrics.patterns.store(known.patterns.len() as u64, Ordering::Relaxed);
        self.known.send_replace(known);
        self.local.topics_learned.send_replace(());
    }
}
