//! Merges two copies of a session.

use std::collections::HashMap;
use std::time::Instant;

use sinew_core::session::Session;

use super::MqttCodec;
use crate::history::Process;
use crate::names;
use crate::saved::record::Record;

impl MqttCodec {
    /// From now on the session remembers what [`Self::merge`] needs. Call it before [`Self::restore`].
    pub fn track(&mut self, process: Process) {
        self.outbound.track(process);
    }

    /// Adds that to a record with the present [`Self::state`].
    pub fn save_history(&self, record: &mut Record) {
        self.outbound.save_history(record);
    }

    /// Takes the messages of an offline copy of this session, and leaves out those that either knows as acknowledged.
    /// A message of QoS 0 or 2 that may have been sent is dropped, and the client is told of a gap.
    pub fn merge(&mut self, other: &Self, session: &mut impl Session, now: Instant) {
        let patterns = self.subscriptions.patterns();
        let mut topics = HashMap::new();
        let is_subscribed = |topic: &str| {
            let matches =
                || names::sources(topic).iter().any(|name| patterns.iter().any(|pattern| pattern.matches(name)));
            *topics.entry(topic.to_owned()).or_insert_with(matches)
        };
        self.outbound.merge(&other.outbound, is_subscribed, session, now);
        self.merge_position(other, now);
    }
}
