//! Concludes from the times of a node's first connections whether its own link is thin. This does no I/O.

use std::time::{Duration, Instant};

/// Only the connections of this time after the first one count. Later ones are as likely to be slow because of the peer.
const JOINING: Duration = Duration::from_secs(20);

/// A slow connection that leaves the verdict open is followed by more if the link is thin. These count for this long.
const FOLLOWING: Duration = Duration::from_secs(10);

/// After this time, one quick connection ends the verdict. A shaped link lets short bursts through at full speed.
const THIN_FOR: Duration = Duration::from_secs(60);

/// At 256 kbit/s, the 7 kB of a handshake and the 3 kB of the identification need about this long.
const SLOW_HANDSHAKE: Duration = Duration::from_millis(250);
const SLOW_EXCHANGE: Duration = Duration::from_millis(50);

/// No distance explains these times.
const CONGESTED_HANDSHAKE: Duration = Duration::from_secs(1);
const CONGESTED_EXCHANGE: Duration = Duration::from_millis(750);

/// A mobile network alone does not explain this time.
const SLOWED_EXCHANGE: Duration = Duration::from_millis(400);

/// The most connections that have to be outweighed before the link counts as thin.
const MAX_DOUBTS: i32 = 3;

/// How long a new connection has taken.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Times {
    /// The transport's handshake, which takes one round trip. Zero if it is not known.
    pub(crate) handshake: Duration,
    /// The identification of both ends, which takes about two round trips, but has fewer bytes.
    pub(crate) exchange: Duration,
}

impl Times {
    fn is_quick(self) -> bool {
        self.handshake < SLOW_HANDSHAKE / 4 && self.exchange < SLOW_EXCHANGE
    }

    /// Whether the distance explains all of the time: the handshake has more bytes than an exchange, and took no longer.
    fn is_only_far(self, quickest_exchange: Duration) -> bool {
        !self.handshake.is_zero()
            && self.handshake < quickest_exchange + SLOW_EXCHANGE / 2
            && self.exchange < quickest_exchange + SLOW_EXCHANGE
    }

    /// Whether the time has gone into sending and queueing, and not only into the distance.
    fn is_slow(self, quickest_exchange: Duration) -> bool {
        // A handshake alone may have waited for a peer that was still starting.
        let is_handshake_slow = self.handshake > SLOW_HANDSHAKE.max(CONGESTED_HANDSHAKE.min(self.exchange * 3 / 2));
        (is_handshake_slow && self.exchange > SLOW_EXCHANGE)
            || self.exchange > CONGESTED_EXCHANGE.max(quickest_exchange.saturating_mul(3))
    }

    /// Whether the link is much slower than before an outage. A node rarely moves so far away from its peers.
    fn has_slowed(self, former_exchange: Duration) -> bool {
        self.exchange > SLOWED_EXCHANGE.max(former_exchange.saturating_mul(10))
    }
}

#[derive(Debug)]
pub(crate) struct Thinness {
    /// When the node last got a connection while it had no working one.
    begun: Instant,
    /// Until when new connections vote.
    votes_until: Instant,
    /// The slow connections among them, less the others.
    votes: i32,
    quickest_exchange: Duration,
    /// The quickest exchange before the node was last alone.
    former_exchange: Duration,
    /// Whether the distance has explained all the time of a connection.
    has_been_fast: bool,
    /// The slowest connection that has not voted, because there was no quicker one to compare it with.
    undecided: Option<Times>,
    is_thin: bool,
}

impl Thinness {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            begun: now,
            votes_until: now + JOINING,
            votes: 0,
            quickest_exchange: Duration::MAX,
            former_exchange: Duration::MAX,
            has_been_fast: false,
            undecided: None,
            is_thin: false,
        }
    }

    pub(crate) const fn is_thin(&self) -> bool {
        self.is_thin
    }

    /// When the node has last joined or returned.
    pub(crate) const fn begun(&self) -> Instant {
        self.begun
    }

    /// The node has been alone. It probably still has the same link.
    pub(crate) fn begin(&mut self, now: Instant) {
        let former_exchange = self.former_exchange.min(self.quickest_exchange);
        *self = Self { votes: self.is_thin.into(), is_thin: self.is_thin, former_exchange, ..Self::new(now) };
    }

    pub(crate) fn connected(&mut self, times: Times, now: Instant) {
        self.quickest_exchange = self.quickest_exchange.min(times.exchange);
        if now > self.votes_until {
            self.is_thin &= !(times.is_quick() && now > self.begun + THIN_FOR);
            return;
        }

        if self.undecided.take_if(|earlier| earlier.is_slow(self.quickest_exchange)).is_some() {
            self.votes = self.votes.saturating_add(1);
        }

        // A link that has carried a handshake without delay would also delay the exchange if it were full.
        let is_only_far = times.is_only_far(self.quickest_exchange);
        self.has_been_fast |= is_only_far;
        let is_peer_late = self.has_been_fast && times.exchange < self.quickest_exchange + SLOW_EXCHANGE;

        if (times.is_slow(self.quickest_exchange) && !is_peer_late) || times.has_slowed(self.former_exchange) {
            self.votes = self.votes.saturating_add(1);
            if self.votes <= 0 {
                self.votes_until = self.votes_until.max(now + FOLLOWING);
            }
        } else if times.exchange > CONGESTED_EXCHANGE {
            self.undecided = self.undecided.into_iter().chain([times]).max_by_key(|times| times.exchange);
        } else if times.is_quick() || is_only_far || !self.is_thin {
            // A node that knows of its thin link dials more slowly, so only a connection that has lost no time speaks
            // against it then.
            self.votes = (self.votes - 1).max(-MAX_DOUBTS);
        }
        self.is_thin = self.votes > 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each connection has its second, and the milliseconds of its handshake and its exchange.
    fn is_thin_after(connections: &[(u64, u64, u64)]) -> bool {
        let start = Instant::now();
        let mut thinness = Thinness::new(start);

        for &(second, handshake, exchange) in connections {
            let times =
                Times { handshake: Duration::from_millis(handshake), exchange: Duration::from_millis(exchange) };
            thinness.connected(times, start + Duration::from_secs(second));
        }
        thinness.is_thin()
    }

    #[test]
    fn a_thin_link_is_found_at_once_or_after_its_burst() {
        assert!(is_thin_after(&[(0, 430, 90)]));
        assert!(is_thin_after(&[(0, 430, 90), (1, 150, 130), (2, 150, 130)]));
        assert!(is_thin_after(&[(0, 20, 30), (1, 1_900, 400), (2, 0, 1_400)]));
    }

    #[test]
    fn a_link_that_is_congested_from_the_first_connection_is_thin() {
        assert!(is_thin_after(&[(0, 640, 1_580), (0, 0, 450), (0, 0, 780), (2, 1_660, 2_170)]));
        assert!(!is_thin_after(&[(0, 45, 900), (1, 45, 80)]));
    }

    #[test]
    fn a_link_that_fills_up_while_its_node_joins_is_thin() {
        let first = [(0, 430, 390), (0, 0, 500), (6, 3_460, 420), (6, 0, 430), (12, 540, 3_370), (21, 2_200, 4_830)];
        assert!(is_thin_after(&[&first[..], &[(25, 1_400, 3_550)]].concat()));
        assert!(!is_thin_after(&[&first[..], &[(35, 1_400, 3_550)]].concat()));
    }

    #[test]
    fn a_far_link_a_late_peer_and_a_peer_on_a_thin_link_make_no_link_thin() {
        assert!(!is_thin_after(&[(0, 310, 600), (1, 0, 1_250), (2, 1_300, 620), (2, 320, 610)]));
        assert!(!is_thin_after(&[(0, 3_000, 2)]));
        assert!(!is_thin_after(&[(0, 45, 80), (1, 45, 80), (8, 670, 410), (9, 0, 900)]));
        assert!(!is_thin_after(&[(0, 2, 2), (30, 670, 160), (31, 670, 160), (32, 670, 160)]));
    }

    #[test]
    fn lost_packets_in_handshakes_make_no_far_link_thin() {
        assert!(!is_thin_after(&[(0, 426, 200), (1, 200, 201), (1, 0, 200)]));
        assert!(!is_thin_after(&[(0, 1_060, 125), (2, 65, 120)]));
        assert!(!is_thin_after(&[(0, 200, 201), (1, 426, 201), (1, 701, 201), (1, 801, 201)]));
    }

    #[test]
    fn a_link_that_is_much_slower_after_an_outage_is_thin() {
        let is_thin_after_outage = |before, after| {
            let now = Instant::now();
            let times = |ms| Times { handshake: Duration::from_millis(ms / 2), exchange: Duration::from_millis(ms) };

            let mut thinness = Thinness::new(now);
            thinness.connected(times(before), now);
            thinness.begin(now);
            thinness.connected(times(after), now);
            thinness.is_thin()
        };

        assert!(is_thin_after_outage(2, 560));
        assert!(!is_thin_after_outage(2, 250));
        assert!(!is_thin_after_outage(500, 560));
    }

    #[test]
    fn a_quick_connection_ends_the_verdict() {
        assert!(!is_thin_after(&[(0, 630, 160), (1, 2, 2)]));
        assert!(is_thin_after(&[(0, 630, 160), (30, 2, 2)]));
        assert!(!is_thin_after(&[(0, 630, 160), (61, 2, 2)]));
    }
}
