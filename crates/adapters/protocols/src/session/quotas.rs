//! The quotas `rate` and `sessions` of NATS and MQTT clients.
//!
//! These clients hardly notice a refused message, so beyond their rate their input is read more slowly.

use std::time::Instant;

use sinew_wire::{OverQuota, Quota, Refusal};

use super::ClientSession;

impl ClientSession {
    /// Counts bytes of input, and pauses reading while the login has sent too much.
    #[inline]
    pub(crate) fn charge(&mut self, bytes: usize, now: Instant) {
        let Some(allowed) = self.permit().rate() else { return };

        let wait = self.permit().charge(bytes, now);
        if !wait.is_zero() {
            self.permit().record_quota(OverQuota { quota: Quota::Rate, allowed });
            self.runs.pace.paused_until = self.runs.pace.paused_until.max(now.checked_add(wait));
        }
    }

    /// The most bytes to read at once, so that the pauses stay short.
    pub(crate) fn rate_room(&self) -> usize {
        self.permit().rate().and_then(|rate| rate.try_into().ok()).unwrap_or(usize::MAX)
    }

    /// Counts a new session that is to outlive its connection.
    pub(crate) fn keep(&mut self) -> Result<(), Refusal> {
        self.presence.seat = self.presence.admission.new_session()?;
        Ok(())
    }
}
