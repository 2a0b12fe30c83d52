//! Detects publishes that a stream should store, but whose route does not lead to the log's leader.

use sinew_observe::Counter;
use sinew_topic::{Pattern, PatternTrie, Topic};
use sinew_wire::{PeerId, Policy};

use crate::route::Matched;

/// The node that stores plain publishes. It subscribes to them with policy `block`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoringNode {
    /// This node.
    Local,
    /// Another node.
    Remote(PeerId),
}

/// The topics of all streams. They are checked when a route is built, not for each message.
#[derive(Debug)]
pub struct StoredTopics {
    patterns: PatternTrie<u64>,
    node: Option<StoringNode>,
    unstored: Counter,
}

impl StoredTopics {
    /// `unstored` counts the messages that local clients publish on `patterns`, and that are not routed to `node`.
    pub fn new(patterns: &[Pattern], node: Option<StoringNode>, unstored: Counter) -> Self {
        let mut trie = PatternTrie::new();
        patterns.iter().for_each(|pattern| _ = trie.insert(pattern, 0));
        Self { patterns: trie, node, unstored }
    }

    /// The counter, if the topic belongs to a stream and the storing node is not among its subscribers.
    pub(crate) fn unstored(&self, topic: &Topic, matched: &Matched) -> Option<Counter> {
        let mut has_stream = false;
        self.patterns.for_each_match(topic.as_str(), |_| has_stream = true);
        let reaches = |node| match node {
            StoringNode::Local => matched.local.iter().any(|local| local.spec.policy == Policy::Block),
            StoringNode::Remote(node) => matched
                .remote
                .iter()
                .any(|other| other.remote.node() == node && other.interest.blocking > 0 && !other.remote.is_away()),
        };
        (has_stream && !self.node.is_some_and(reaches)).then(|| self.unstored.clone())
    }
}
