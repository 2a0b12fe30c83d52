//! Finds out whether a stream stores a topic. That is done when a route is built, not for each message.

use std::sync::Arc;

use parking_lot::RwLock;
use sinew_topic::{Pattern, PatternTrie, Topic};

use super::capture::{Acknowledge, Mark};
use crate::route::{Interested, Matched, Stored};

/// The reserved topics that hold the data of users.
const STORE_PREFIXES: [&str; 3] = ["$kv.", "$queue.", sinew_topic::OBJECT_PREFIX];

/// The topics of all streams, as far as this node knows them. They also hold while the log has no leader.
#[derive(Debug, Default)]
pub struct StoredTopics {
    /// The value says whether publishers wait.
    patterns: RwLock<PatternTrie<bool>>,
    leader: Leader,
    /// There may be streams that the node does not know.
    pub(super) is_in_doubt: bool,
}

/// The log's leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Leader {
    /// This node has not reached one, and so may not know the newest streams.
    #[default]
    Unknown,
    /// This node has reached it.
    Current,
}

impl StoredTopics {
    /// The patterns may overlap, if some are of streams that were removed.
    pub fn new(patterns: impl IntoIterator<Item = (Pattern, Acknowledge)>, leader: Leader, is_in_doubt: bool) -> Self {
        let mut trie = PatternTrie::new();
        for (pattern, acknowledge) in patterns {
            trie.insert(&pattern, acknowledge == Acknowledge::WhenStored);
        }
        Self { patterns: RwLock::new(trie), leader, is_in_doubt }
    }

    /// Removes some patterns and adds others, in one step.
    pub(crate) fn change(
        &self,
        removed: impl IntoIterator<Item = (Pattern, Acknowledge)>,
        added: impl IntoIterator<Item = (Pattern, Acknowledge)>,
    ) {
        let mut trie = self.patterns.write();
        for (pattern, acknowledge) in removed {
            trie.remove(&pattern, &(acknowledge == Acknowledge::WhenStored));
        }
        for (pattern, acknowledge) in added {
            trie.insert(&pattern, acknowledge == Acknowledge::WhenStored);
        }
    }

    /// Whether the topic may have a stream that the node does not know. Replies and the system's messages never wait.
    pub(crate) fn may_store(&self, topic: &str) -> bool {
        let is_system =
            || sinew_topic::is_reserved(topic) && !STORE_PREFIXES.iter().any(|prefix| topic.starts_with(prefix));
        self.is_in_doubt && !sinew_topic::is_inbox(topic) && !is_system()
    }

    /// Whether the topic's stream makes publishers wait. `None` if it has no stream.
    pub(crate) fn waits(&self, topic: &str) -> Option<bool> {
        let mut any_waits = None;
        self.patterns.read().for_each_match(topic, |waits| any_waits = any_waits.max(Some(waits)));
        any_waits
    }

    /// Replaces the captures among a topic's subscribers with [`Matched::stored`].
    pub(crate) fn separate(&self, topic: &Topic, matched: &mut Matched) {
        let is_captured = matched.remote.iter().any(|other| other.mark.is_some())
            || matched.local.iter().any(|local| local.client.capture.get().is_some());
        if !is_captured && self.patterns.read().is_empty() && !self.is_in_doubt {
            return;
        }

        let marks: Vec<_> = matched.remote.extract_if(.., |other| other.mark.is_some()).collect();
        // The owner of an inbox decides who gets its messages, so there a stream stays a subscriber like any other.
        if sinew_topic::is_inbox(topic.as_str()) {
            return;
        }

        // A capture shows a new stream before this node has learned its topics. In doubt, publishers wait.
        let capture = matched.local.extract_if(.., |local| local.client.capture.get().is_some()).last();
        let mut acknowledge = capture.as_ref().and_then(|capture| capture.client.capture.get().copied());
        for (marked, mark) in marks.iter().filter_map(|marked| Some((marked, marked.mark?))) {
            leave_out_capture(marked, mark, &mut matched.remote);
            if self.leader == Leader::Unknown || !marked.remote.is_away() {
                acknowledge = acknowledge.max(Some(mark.acknowledge));
            }
        }
        self.patterns.read().for_each_match(topic.as_str(), |waits| {
            acknowledge = acknowledge.max(Some(if waits { Acknowledge::WhenStored } else { Acknowledge::AtOnce }));
        });

        let is_guess = acknowledge.is_none() && self.may_store(topic.as_str());
        let guess = is_guess.then_some(Acknowledge::WhenStored);
        matched.stored = acknowledge.or(guess).map(|acknowledge| Stored { is_guess, acknowledge, capture });
    }
}

fn leave_out_capture(marked: &Interested, mark: Mark, others: &mut Vec<Interested>) {
    others.retain_mut(|other| {
        let is_marked = Arc::ptr_eq(&other.remote, &marked.remote) && other.pattern == marked.pattern;
        if is_marked && other.interest.direct == mark.direct && other.interest.blocking > 0 {
            let interest = Arc::make_mut(&mut other.interest);
            interest.direct = interest.direct.saturating_sub(1);
            interest.blocking -= 1;
        }
        !other.interest.is_empty()
    });
}
