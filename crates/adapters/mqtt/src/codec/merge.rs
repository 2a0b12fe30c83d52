//! Merges two copies of a session.

use std::collections::HashMap;
use std::time::Instant;

use sinew_core::session::Session;

use super::MqttCodec;
use crate::history::Process;
use crate::message::{Message, RESTORED, Stored};
use crate::packet::Qos;
use crate::saved::record::Record;

impl MqttCodec {
    /// From now on the session remembers what [`Self::merge`] needs. Call it before [`Self::restore`].
    pub fn track(&mut self, process: Process) {
        self.outbound.track(process);
    }

    /// The client connects, subscribes, or gets old messages after newer ones. A copy that has missed this must go back
    /// to this copy's position when they merge.
    pub(super) fn note_use(&mut self, now: Instant) {
        if let Some(process) = self.outbound.process() {
            self.subscriptions.lineage.note_connection(process.id, process.micros(now));
        }
    }

    /// Adds what [`Self::merge`] needs to a record with the present [`Self::state`].
    pub fn save_history(&self, record: &mut Record) {
        self.outbound.save_history(record);
        if !self.session_expiry.is_zero() {
            record.lineage = self.subscriptions.lineage.encode();
        }
    }

    /// Starts the subscriptions that only an offline copy of this session knows. Call it before that copy takes its last
    /// messages, and [`Self::merge`] afterwards.
    pub fn merge_subscriptions(&mut self, other: &Self, session: &mut impl Session, now: Instant) {
        self.subscriptions.date_ms = self.outbound.tracker.as_ref().map_or(0, |tracker| tracker.date(now));
        self.subscriptions.adopt(&other.subscriptions, session, now);
    }

    /// Takes the messages of an offline copy of this session, except those that a stream can replay and those that either
    /// copy knows as acknowledged. A message of QoS 0 or 2 that may have been sent is dropped, and the client is told of
    /// a gap.
    pub fn merge(&mut self, other: &Self, session: &mut impl Session, now: Instant) {
        let has_grown = self.subscriptions.merge_dates(&other.subscriptions);
        let has_diverged = self.subscriptions.lineage.has_diverged(&other.subscriptions.lineage);
        self.subscriptions.lineage.merge(&other.subscriptions.lineage);

        if let Some((ours, theirs)) = self.outbound.tracker.as_mut().zip(other.outbound.tracker.as_ref()) {
            ours.exact.merge(&theirs.exact);
        }

        let filters = self.subscriptions.filters();
        let mut has_gap = false;
        let mut topics = HashMap::new();
        let wanted = other.outbound.select(|copy: &Stored| {
            let Message { topic, qos, .. } = copy.message();
            let replayed_from_ms = *topics.entry(topic.to_owned()).or_insert_with(|| {
                let from_ms = filters.vouched_from_ms(topic)?;
                Some(if self.outbound.is_stored(topic, session) { from_ms } else { u64::MAX })
            });
            let Some(from_ms) = replayed_from_ms else { return false };
            let is_wanted = copy.arrived_ms <= from_ms.max(RESTORED);

            // A message of QoS 2 that is older than the list may have been sent, so no replay sends it either.
            let is_unlisted = self.outbound.tracker.as_ref().is_some_and(|ours| !ours.exact.covers(copy.arrived_ms));
            has_gap |= !is_wanted && qos == Qos::Two && is_unlisted;
            is_wanted
        });
        self.outbound.encoder.has_gap |= has_gap;
        self.outbound.merge(&other.outbound, &wanted, session, now);

        let Some(ours) = &mut self.outbound.tracker else { return };
        // An ancestor's position is as old as its node's absence, and ours already vouches for all that it lacks.
        if let Some(theirs) = other.outbound.tracker.as_ref().filter(|_| has_diverged || has_grown) {
            ours.move_back(theirs, other.outbound.in_flight_ms(), &self.outbound.budget);
        }
        ours.note_fault(now);
    }
}
