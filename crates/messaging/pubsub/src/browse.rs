//! Reads topics and their last messages without subscribing.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use sinew_topic::Topic;

use crate::access::tables;
use crate::hub::PubSub;
use crate::route::Plan;
use crate::sightings::{LastMessage, is_listed};

/// While it exists, the node notes what its own clients publish. From [`PubSub::record`].
#[derive(Debug)]
pub struct Recording(PubSub);

impl Recording {
    /// The topics with a message at or after `since`, or else all, each with its number of messages. Visits every topic.
    pub fn changes(&self, since: Option<Instant>, now: Instant) -> Vec<(Topic, u64)> {
        self.0.0.sightings.changes(since, now)
    }

    /// The last message on a topic, unless it has expired or there was no room for it.
    pub fn last(&self, topic: &str, now: Instant) -> Option<LastMessage> {
        self.0.0.sightings.last(topic, now)
    }

    /// Whether new topics are left out.
    pub fn is_full(&self) -> bool {
        self.0.0.sightings.is_full()
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        self.0.0.sightings.stop();
    }
}

impl PubSub {
    /// Starts the node's one recording, with the topics of the route cache.
    pub fn record(&self) -> Recording {
        self.0.sightings.start();
        for shard in &self.0.shards {
            let routes: Vec<_> = shard.state.lock().routes.iter().cloned().collect();
            let counts = routes.iter().map(|route| (&route.topic, route.counts.published.load(Relaxed)));
            counts.filter(|(_, count)| *count > 0).for_each(|(topic, n)| self.0.sightings.note_earlier(topic, n));
        }
        Recording(self.clone())
    }

    /// Runs that a full [`Recording`] has left out.
    pub fn unrecorded(&self) -> u64 {
        self.0.sightings.unlisted()
    }

    /// Up to `max` topics that have a retained value.
    pub fn retained_topics(&self, max: usize) -> Vec<Topic> {
        let tables: Vec<_> = self.0.shards.iter().flat_map(tables).collect();
        let values = tables.iter().flat_map(|values| values.walk().select(|value| !value.is_deletion()));
        values.filter_map(|value| Topic::parse(value.topic()).ok()).filter(is_listed).take(max).collect()
    }

    /// The retained value of a topic. The caller checks the permission.
    pub fn retained_value(&self, topic: &Topic, now: Instant) -> Option<LastMessage> {
        let tables = tables(&self.0.shards[self.0.shard_index(topic.as_str())]);
        let mut values = tables.iter().filter_map(|values| values.get(topic.as_str().as_bytes()));
        let value = values.find(|value| is_listed(topic) && !value.is_deletion() && !value.is_expired(now))?;
        Some(LastMessage::of(&value.to_slice(&self.0.shared.budget, now), Vec::new()))
    }

    /// The subscriptions in the realm that match a topic. A queue group counts once. Leaves the route cache as it is.
    pub fn listeners(&self, topic: &Topic) -> u64 {
        let matched = self.0.shards[self.0.shard_index(topic.as_str())].matching(topic);
        Plan::new(topic, Arc::default(), matched, self.0.workers.len()).matched()
    }
}
