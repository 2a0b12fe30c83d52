//! Asks the sender to pause the patterns whose subscribers are behind, so that its other runs go on.

use std::time::Instant;

use sinew_access::Verb;
use sinew_topic::Pattern;
use sinew_wire::{Control, Features};

use super::{Publisher, Sender};

impl Publisher {
    /// For a sender that understands pauses, and may have `in_flight` bytes on their way when it reads one.
    /// The owner then has to wait for [`Publisher::woken`] whenever the publisher [is waiting](Publisher::is_waiting).
    pub fn allow_pauses(&mut self, in_flight: usize) {
        self.delivery.allow_parking(in_flight.saturating_add(self.hub.shared.forwarding.hold_bytes));
    }

    /// Whether it is blocked, or has runs that wait for a subscriber without blocking it, or is paused.
    pub fn is_waiting(&self) -> bool {
        self.is_blocked() || self.delivery.has_lanes()
    }

    pub(crate) fn paused(&self) -> &[Pattern] {
        self.delivery.paused()
    }

    /// The bytes that the sender may now send on paused patterns.
    pub(crate) fn take_pause_credit(&mut self, now: Instant) -> Vec<(String, u64)> {
        self.delivery.take_credit(&self.origin, now)
    }

    pub(crate) fn parked_bytes(&self) -> u64 {
        self.delivery.parked_bytes() as u64
    }

    /// Another node learns of the pauses from the [`Inbound`](crate::Inbound).
    #[cold]
    pub(super) fn park(&mut self, now: Instant) {
        let has_changed = self.delivery.park(&self.origin, now);
        self.pass_late_posts();
        let Sender::Client(client) = &self.sender else { return };

        if has_changed {
            let patterns = self.paused().iter().map(ToString::to_string).collect();
            client.outgoing.control(&Control::Paused { patterns });
        }
        if client.features.contains(Features::RELEASE_0_3_0) {
            for (pattern, bytes) in self.delivery.take_credit(&self.origin, now) {
                client.outgoing.control(&Control::PauseCredit { pattern, bytes });
            }
        }
        while let Some(&(runs, nonce)) = self.late_pongs.front()
            && !self.delivery.has_parked_any_of(runs)
        {
            self.late_pongs.pop_front();
            client.outgoing.control(&Control::Pong { nonce });
        }
    }

    /// Drops the parked runs whose publisher has lost the permission while they waited.
    pub(super) fn recheck_parked(&mut self) {
        if self.is_revoked() {
            return self.delivery.miss_denied_parked(|_| true);
        }

        let Sender::Client(client) = &self.sender else { return };
        let generation = client.permit.generation();
        if std::mem::replace(&mut self.parked_generation, generation) != generation {
            // A reply was allowed by its request.
            let is_denied = |topic: &str| !sinew_topic::is_inbox(topic) && !client.permit.may(Verb::Publish, topic);
            self.delivery.miss_denied_parked(is_denied);
        }
    }
}
