//! Tells from the times of a new connection whether a thin or full link has delayed it. This does no I/O.
//!
//! A distance makes all steps equally slow. On a thin link, each step depends on its bytes and on the queue that it meets.

use std::time::Duration;

/// At 256 kbit/s, the bytes of a handshake need about this long.
pub(crate) const DELAY: Duration = Duration::from_millis(100);

/// How long a new connection has taken.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Setup {
    /// The transport's handshake, which takes one round trip.
    pub(crate) handshake: Duration,
    /// The identification of both ends, which takes one or two round trips.
    pub(crate) exchange: Duration,
    /// The first ping, once it is answered. It has few bytes.
    pub(crate) ping: Option<Duration>,
    /// Whether the peer has a private address. The round trips across the internet vary more.
    pub(crate) is_local: bool,
    /// Whether this node had no other working connection.
    pub(crate) was_alone: bool,
}

impl Setup {
    /// A node that is short of CPU is slow on any link, so its `slowness` raises the limits.
    pub(crate) fn is_delayed(&self, slowness: u32) -> bool {
        let least = DELAY * slowness;

        // If one of the large steps was quick, the other has only waited for a busy peer.
        let quicker = self.handshake.min(self.exchange);
        if quicker < least / 2 {
            return false;
        }

        // A link that is full from the start delays all steps almost alike. Few local networks are that far.
        let is_even = [self.exchange, self.exchange / 2].iter().any(|trip| trip.abs_diff(self.handshake) < least / 10);
        if self.was_alone && self.is_local && quicker >= least * 5 / 2 && !is_even {
            return true;
        }

        let distance = self.ping.map_or(quicker, |ping| ping.min(quicker));
        let slowest = self.handshake.max(self.exchange / 2).max(self.ping.unwrap_or_default());
        slowest >= distance + if self.is_local { least } else { least.max(distance * 3 / 5) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn setup(handshake: u64, exchange: u64, ping: Option<u64>) -> Setup {
        let [handshake, exchange] = [handshake, exchange].map(Duration::from_millis);
        Setup { handshake, exchange, ping: ping.map(Duration::from_millis), is_local: false, was_alone: false }
    }

    #[test]
    fn a_thin_or_full_link_delays_a_connection() {
        assert!(setup(217, 160, Some(20)).is_delayed(1));
        assert!(setup(353, 93, None).is_delayed(1));
        assert!(setup(930, 547, None).is_delayed(1));
        assert!(setup(464, 322, Some(2_000)).is_delayed(1));
        assert!(Setup { is_local: true, ..setup(464, 322, None) }.is_delayed(1));
        assert!(Setup { is_local: true, was_alone: true, ..setup(534, 451, None) }.is_delayed(1));
    }

    #[test]
    fn a_far_peer_a_busy_peer_and_a_slow_cpu_do_not() {
        assert!(!Setup { is_local: true, was_alone: true, ..setup(1_200, 1_201, Some(1_200)) }.is_delayed(1));
        assert!(!Setup { is_local: true, was_alone: true, ..setup(1_200, 2_401, Some(1_200)) }.is_delayed(1));
        assert!(!setup(310, 600, Some(300)).is_delayed(1));
        assert!(!setup(780, 650, Some(600)).is_delayed(1));
        assert!(!setup(3_000, 2, Some(1)).is_delayed(1));
        assert!(!setup(353, 93, None).is_delayed(4));
    }
}
