//! Gives the unacknowledged QoS 1 messages of shared subscriptions to other members.

use sinew_core::session::Session;

use super::Outbound;
use crate::fill::fingerprints::fingerprint;

impl Outbound {
    /// The messages in flight on this connection.
    pub(crate) fn sent(&self) -> usize {
        self.window.len()
    }

    /// Lets the session keep the message that was sent last, which has this index in its item.
    pub(crate) fn keep_share(&mut self, index: usize, session: &mut impl Session) {
        if let Some(message) = self.window.last_mut() {
            message.share = session.keep_share(index);
        }
    }

    /// See [`Session::hand_over`]. Call it while the client is offline.
    pub(crate) fn hand_over(&mut self, is_ending: bool, session: &mut impl Session) {
        self.to_resend.retain(|message| {
            if !message.share.is_some_and(|ticket| session.hand_over(ticket, is_ending)) {
                return true;
            }

            self.confirmations.settle(message.confirm, false, session);
            let Some(copy) = &message.copy else { return false };

            // A merge must not bring it back, but a replay must if the other member fails.
            if let Some(history) = &mut self.history {
                history.note_acknowledged(copy.mark.process, copy.mark.time);
            }
            if let Some(tracker) = &mut self.tracker {
                tracker.forget_sent(fingerprint(copy.message().topic, copy.message().payload));
            }
            false
        });
    }
}
