//! The bytes that all retries of unreachable nodes share, so that many of them cost no more traffic than a few.
//!
//! This does no I/O.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use sinew_link::QUIC_KNOCK_BYTES;
use sinew_wire::PeerId;

/// For this long after a start, a failure or a change of network, retries get the higher rates.
const HURRY: Duration = Duration::from_secs(120);

/// Bytes per second for retries over TCP and relays, in a hurry and afterwards.
const RATES: Rates = Rates { hurried: 400, calm: 250 };

/// Bytes per second for knocks over QUIC. They are large, and matter only where TCP does not get through.
const QUIC_RATES: Rates = Rates { hurried: 350, calm: 100 };

/// The time for which unused bytes are saved up.
const SAVED: Duration = Duration::from_secs(30);

/// Retries that have begun may overdraw the budget, by the bytes of this time at most.
const OVERDRAFT: Duration = Duration::from_secs(8);

/// As many as a node of a large realm has.
const LAST_NEIGHBOURS: usize = 4;

/// Half of the savings is kept for the retries that are most likely to lead back to the realm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rank {
    Likely,
    Other,
}

#[derive(Clone, Copy)]
struct Rates {
    hurried: u32,
    calm: u32,
}

struct Account {
    rates: Rates,
    /// When the bytes so far will have been earned.
    paid: Instant,
}

impl Account {
    fn allows(&self, rank: Rank, now: Instant) -> bool {
        self.paid < now + if rank == Rank::Likely { SAVED } else { SAVED / 2 }
    }

    fn charge(&mut self, bytes: u32, is_hurried: bool, now: Instant) {
        let rate = if is_hurried { self.rates.hurried } else { self.rates.calm };
        let paid = self.paid.max(now) + Duration::from_secs(bytes.into()) / rate;
        self.paid = paid.min(now + SAVED + OVERDRAFT);
    }
}

pub(crate) struct Retries {
    bytes: Account,
    quic: Account,
    hurried_until: Instant,
    /// The members that had a direct connection to this node when they failed, the latest first.
    last_neighbours: VecDeque<PeerId>,
}

impl Retries {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            bytes: Account { rates: RATES, paid: now },
            quic: Account { rates: QUIC_RATES, paid: now },
            hurried_until: now + HURRY,
            last_neighbours: VecDeque::new(),
        }
    }

    /// Whether a retry may begin.
    pub(crate) fn allows(&self, rank: Rank, now: Instant) -> bool {
        self.bytes.allows(rank, now)
    }

    pub(crate) fn charge(&mut self, bytes: u32, now: Instant) {
        self.bytes.charge(bytes, now < self.hurried_until, now);
    }

    /// Takes the bytes for a knock over QUIC, if they are left.
    pub(crate) fn take_quic_knock(&mut self, rank: Rank, now: Instant) -> bool {
        let is_allowed = self.quic.allows(rank, now);
        if is_allowed {
            self.quic.charge(QUIC_KNOCK_BYTES, now < self.hurried_until, now);
        }
        is_allowed
    }

    pub(crate) fn member_failed(&mut self, peer: PeerId, was_neighbour: bool, now: Instant) {
        self.hurried_until = now + HURRY;

        if was_neighbour {
            self.last_neighbours.retain(|other| *other != peer);
            self.last_neighbours.push_front(peer);
            self.last_neighbours.truncate(LAST_NEIGHBOURS);
        }
    }

    /// Refills the budget, because what has failed in the old network says nothing about the new one.
    pub(crate) fn network_changed(&mut self, now: Instant) {
        *self = Self { last_neighbours: std::mem::take(&mut self.last_neighbours), ..Self::new(now) };
    }

    pub(crate) fn last_neighbours(&self) -> Vec<PeerId> {
        self.last_neighbours.iter().copied().collect()
    }

    pub(crate) fn rank(&self, peer: &PeerId) -> Rank {
        if self.last_neighbours.contains(peer) { Rank::Likely } else { Rank::Other }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_of_retries_stays_below_forty_megabytes() {
        let start = Instant::now();
        let mut retries = Retries::new(start);
        let mut sent = 0;

        for now in (0..86_400).map(|second| start + Duration::from_secs(second)) {
            while retries.allows(Rank::Likely, now) {
                retries.charge(400, now);
                sent += 400;
            }
            while retries.take_quic_knock(Rank::Likely, now) {
                sent += QUIC_KNOCK_BYTES;
            }
        }
        assert!((25_000_000..35_000_000).contains(&sent), "{sent}");
    }

    #[test]
    fn other_retries_leave_bytes_for_the_last_neighbours() {
        let now = Instant::now();
        let [neighbour, other] = [1, 2].map(|key| PeerId::from_public_key([key; 32]));
        let mut retries = Retries::new(now);
        retries.member_failed(neighbour, true, now);
        retries.member_failed(other, false, now);

        while retries.allows(retries.rank(&other), now) {
            retries.charge(400, now);
        }
        assert!(retries.allows(retries.rank(&neighbour), now));

        retries.network_changed(now);
        assert!(retries.allows(retries.rank(&other), now));
    }
}
