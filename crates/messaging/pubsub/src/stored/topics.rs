//! Finds out whether a stream stores a topic. That is done when a route is built, not for each message.

use std::sync::Arc;

use sinew_topic::{Pattern, PatternTrie, Topic};
use sinew_wire::PeerId;

use super::capture::{Acknowledge, Mark};
use crate::route::{Interested, Matched, Stored};

/// The topics of all streams, as far as this node knows them. They also hold while the log has no leader.
#[derive(Debug, Default)]
pub struct StoredTopics {
    /// The value says whether publishers wait.
    patterns: PatternTrie<bool>,
    older_leader: Option<PeerId>,
}

impl StoredTopics {
    /// `older_leader` is the log's leader, if it is of a release before 0.1.3.
    pub fn new(patterns: impl IntoIterator<Item = (Pattern, Acknowledge)>, older_leader: Option<PeerId>) -> Self {
        let mut trie = PatternTrie::new();
        for (pattern, acknowledge) in patterns {
            trie.insert(&pattern, acknowledge == Acknowledge::WhenStored);
        }
        Self { patterns: trie, older_leader }
    }

    /// Replaces the captures among a topic's subscribers with [`Matched::stored`].
    pub(crate) fn separate(&self, topic: &Topic, matched: &mut Matched) {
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
            acknowledge = acknowledge.max(Some(mark.acknowledge).filter(|_| !marked.remote.is_away()));
        }
        self.patterns.for_each_match(topic.as_str(), |waits| {
            acknowledge = acknowledge.max(Some(if waits { Acknowledge::WhenStored } else { Acknowledge::AtOnce }));
        });

        let is_older_capture = |other: &Interested| {
            Some(other.remote.node()) == self.older_leader && other.interest.blocking > 0 && !other.remote.is_away()
        };
        matched.stored = acknowledge.map(|acknowledge| Stored {
            acknowledge,
            capture,
            has_older_capture: matched.remote.iter().any(is_older_capture),
        });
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
