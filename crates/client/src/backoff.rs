use std::time::Duration;

use sinew_link::DialError;
use sinew_wire::{Limit, Refusal};

use crate::config::Reconnect;
use crate::error::messages::ConnectError;

/// A connection that lasts this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(1);

/// The growth factor of the delay. After a node restarts, the next attempt follows within about half its downtime.
const GROWTH: f64 = 1.5;

/// The range of delays before retrying a busy node. After a restart all its clients return together, and shorter delays
/// would keep it busy refusing them.
const BUSY: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));

/// The delays between connection attempts.
#[derive(Debug)]
pub(crate) struct Backoff {
    reconnect: Reconnect,
    /// The next delay, without jitter.
    next: Duration,
    attempts: u32,
    /// Consecutive short connections that were followed by a retry without delay.
    immediate_retries: usize,
}

impl Backoff {
    pub(crate) const fn new(reconnect: Reconnect) -> Self {
        Self { reconnect, next: reconnect.min_delay, attempts: 0, immediate_retries: 0 }
    }

    /// Whether the client may connect again at all.
    pub(crate) const fn allow_any(&self) -> bool {
        !matches!(self.reconnect.max_attempts, Some(0))
    }

    /// Records how long the last connection lasted.
    pub(crate) fn connected(&mut self, lasted: Duration) {
        if lasted >= STABLE_AFTER {
            *self = Self::new(self.reconnect);
        }
    }

    /// Like [`Backoff::after`], but without a delay until each of the other servers has had an immediate retry.
    pub(crate) fn immediate(&mut self, others: usize) -> Option<(u32, Duration)> {
        if self.immediate_retries >= others {
            return self.after(None);
        }
        self.immediate_retries += 1;
        Some((self.attempt()?, Duration::ZERO))
    }

    /// Returns the next attempt's number and delay, or `None` to give up. `failed` is the last attempt's error.
    pub(crate) fn after(&mut self, failed: Option<&ConnectError>) -> Option<(u32, Duration)> {
        let attempt = self.attempt()?;
        let Reconnect { min_delay, max_delay, .. } = self.reconnect;
        let longest = max_delay.max(min_delay);
        if failed.is_some_and(is_busy) {
            let pause = BUSY.0 + (BUSY.1 - BUSY.0).mul_f64(rand::random());
            return Some((attempt, pause.clamp(min_delay, longest)));
        }
        // Jitter keeps the clients of a restarting node from returning at the same moment.
        let pause = self.next.mul_f64(0.5 + rand::random::<f64>());
        self.next = self.next.mul_f64(GROWTH).min(longest);
        Some((attempt, pause.min(longest)))
    }

    const fn attempt(&mut self) -> Option<u32> {
        if let Some(max) = self.reconnect.max_attempts
            && self.attempts >= max
        {
            return None;
        }
        self.attempts = self.attempts.saturating_add(1);
        Some(self.attempts)
    }
}

/// Whether the node is up but overloaded: it reports a handshake limit, or hangs up during the handshake.
const fn is_busy(error: &ConnectError) -> bool {
    match error {
        ConnectError::Refused { refusal: Refusal::Limit { limit, .. }, .. } => {
            matches!(limit, Limit::PendingHandshakes | Limit::HandshakeTime)
        }
        ConnectError::Dial(DialError::Handshake { .. }) | ConnectError::Link { .. } => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backoff() -> Backoff {
        Backoff::new(Reconnect::default())
    }

    #[test]
    fn reconnects_within_about_half_the_downtime() {
        for _ in 0..100 {
            let mut backoff = backoff();
            let mut away = Duration::ZERO;
            while away < Duration::from_secs(10) {
                let (_, pause) = backoff.after(None).expect("goes on");
                assert!(pause <= Duration::from_millis(150) + away * 3 / 2, "{pause:?} after {away:?}");
                away += pause;
            }
            let (attempt, pause) = backoff.after(None).expect("goes on");
            assert!(pause <= Duration::from_secs(5) && attempt < 40, "{attempt}: {pause:?}");
        }
    }

    #[test]
    fn only_a_lasting_connection_resets_the_backoff() {
        let mut backoff = backoff();
        for _ in 0..10 {
            backoff.after(None);
        }
        backoff.connected(Duration::from_millis(10));
        assert!(backoff.after(None).is_some_and(|(attempt, pause)| attempt == 11 && pause > Duration::from_secs(1)));
        backoff.connected(STABLE_AFTER);
        assert!(
            backoff.after(None).is_some_and(|(attempt, pause)| attempt == 1 && pause <= Duration::from_millis(150))
        );
    }

    #[test]
    fn each_other_server_is_tried_at_once_but_not_for_ever() {
        let mut backoff = backoff();
        for attempt in 1..=2 {
            assert_eq!(backoff.immediate(2), Some((attempt, Duration::ZERO)));
            backoff.connected(Duration::from_millis(10));
        }
        assert!(backoff.immediate(2).is_some_and(|(_, pause)| !pause.is_zero()));
        backoff.connected(STABLE_AFTER);
        assert_eq!(backoff.immediate(2), Some((1, Duration::ZERO)));
        assert!(backoff.immediate(0).is_some_and(|(_, pause)| !pause.is_zero()), "there is no other");
    }

    #[test]
    fn gives_up_at_the_attempt_limit() {
        let mut backoff = Backoff::new(Reconnect { max_attempts: Some(2), ..Reconnect::default() });
        assert!(backoff.allow_any());
        assert_eq!(backoff.immediate(1), Some((1, Duration::ZERO)));
        assert!(backoff.after(None).is_some());
        assert_eq!(backoff.after(None), None);
        let mut never = Backoff::new(Reconnect::never());
        assert!(!never.allow_any());
        assert_eq!((never.immediate(1), never.after(None)), (None, None));
    }
}
