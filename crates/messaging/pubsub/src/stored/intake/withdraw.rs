//! Keeps messages out of the store that their client will send again.
//!
//! An MQTT client with a persistent session repeats its unacknowledged messages of QoS 1 on its next connection, which
//! may lead to another node. If this node stored its own copies later, they would follow the client's newer messages.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use sinew_core::session::MQTT_QOS;
use sinew_wire::Headers;
use sinew_wire::entry::Entries;

use super::{Account, Intake, Unstored};
use crate::stored::wait::Fate;

/// Controls the messages that one publisher has in the intake.
#[derive(Debug)]
pub struct Withdrawal(pub(crate) Arc<Account>);

impl Withdrawal {
    /// Whether some of the messages wait for the store, and not just for room in a stream.
    pub fn awaits_store(&self) -> bool {
        !self.0.is_empty()
    }

    /// Keeps the publisher's present and later messages from being sent to a leader, until [`Self::resume`].
    pub fn pause(&self) {
        self.0.is_paused.store(true, Relaxed);
    }

    /// Whether the messages are paused.
    pub fn is_paused(&self) -> bool {
        self.0.is_paused.load(Relaxed)
    }

    /// Lets the messages go on to the store.
    pub fn resume(&self, intake: &Intake) {
        // A writer that sees the end of the pause must also see a withdrawal that came before it.
        if self.0.is_paused.swap(false, Release) {
            intake.filled.notify_one();
        }
    }

    /// Withdraws the messages of QoS 1 before the sequence number `seq`, also those that reach the intake later.
    /// Their connection must have ended, because their results do not say that they are missing.
    pub fn withdraw_before(&self, seq: u64) {
        self.0.withdrawn_before.fetch_max(seq, Relaxed);
    }
}

impl Intake {
    /// How many messages were withdrawn.
    pub fn withdrawn(&self) -> u64 {
        self.totals.withdrawn.load(Relaxed)
    }
}

impl Unstored {
    /// Whether its publisher's messages must not be sent to a leader for now.
    pub fn is_paused(&self) -> bool {
        self.account.is_paused.load(Acquire)
    }

    /// Whether some of the messages are withdrawn. Then call [`Self::without_withdrawn`].
    pub fn has_withdrawn(&self) -> bool {
        self.is_of_ended_connection() && self.have_qos_1().any(|has_qos_1| has_qos_1)
    }

    pub(super) fn is_wholly_withdrawn(&self) -> bool {
        self.is_of_ended_connection() && self.have_qos_1().all(|has_qos_1| has_qos_1)
    }

    /// Counts the withdrawn messages, and returns the others in their order. A run may mix QoS 1 and 2.
    pub fn without_withdrawn(self) -> Vec<Self> {
        let have_qos_1: Vec<_> = self.have_qos_1().collect();
        let mut others = Vec::new();
        let mut rest = Some(self);
        for same in have_qos_1.chunk_by(PartialEq::eq) {
            let Some((mut part, later)) = rest.map(|rest| rest.split(same.len())) else { break };
            rest = later;

            if part.is_wholly_withdrawn() {
                part.count_withdrawn();
            } else {
                others.push(part);
            }
        }
        others
    }

    pub(super) fn count_withdrawn(&mut self) {
        self.account.totals.withdrawn.fetch_add(self.messages as u64, Relaxed);
        self.settle(Fate::Withdrawn);
    }

    /// Messages that are acknowledged without waiting for the store have no patience, and are never sent again.
    fn is_of_ended_connection(&self) -> bool {
        self.is_patient() && self.slice.first_seq() < self.account.withdrawn_before.load(Relaxed)
    }

    /// One answer for each message. Only a withdrawal reads the headers, so other messages cost nothing.
    fn have_qos_1(&self) -> impl Iterator<Item = bool> {
        Entries::new(self.slice.block())
            .map(|(_, entry)| Headers::decode(entry.headers).is_ok_and(|headers| headers.get(MQTT_QOS) == Some(b"1")))
    }
}
