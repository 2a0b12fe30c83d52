//! The link between a host and its site.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;

use super::packet::MTU;

/// The properties of a link, which are the same in both directions.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Link {
    pub(crate) delay: Duration,
    pub(crate) bits_per_second: u64,
    /// A packet that would wait for longer than this is dropped.
    pub(crate) queue: Duration,
    /// The share of packets that are lost at random.
    pub(crate) loss: f64,
}

impl Link {
    pub(crate) const CABLE: Self = Self {
        delay: Duration::from_micros(100),
        bits_per_second: 1_000_000_000,
        queue: Duration::from_millis(20),
        loss: 0.0,
    };

    pub(crate) const WIFI: Self = Self {
        delay: Duration::from_millis(2),
        bits_per_second: 20_000_000,
        queue: Duration::from_millis(100),
        loss: 0.0,
    };

    pub(crate) const MOBILE: Self = Self {
        delay: Duration::from_millis(30),
        bits_per_second: 2_000_000,
        queue: Duration::from_millis(300),
        loss: 0.01,
    };

    /// A thin link without loss.
    pub(crate) const fn radio(kilobits_per_second: u64) -> Self {
        Self { bits_per_second: kilobits_per_second * 1_000, queue: Duration::from_millis(300), ..Self::WIFI }
    }

    fn time_for(&self, bytes: usize) -> Duration {
        Duration::from_nanos(bytes as u64 * 8 * 1_000_000_000 / self.bits_per_second)
    }
}

/// One direction of a link.
#[derive(Debug, Default)]
pub(super) struct Pipe {
    busy_until: Duration,
}

impl Pipe {
    /// Returns when the packet comes out at the other end, or `None` if it is lost.
    pub(super) fn carry(
        &mut self,
        link: &Link,
        now: Duration,
        bytes: usize,
        random: &mut SmallRng,
    ) -> Option<Duration> {
        // Even the thinnest link holds a few packets.
        let longest_wait = link.queue.max(link.time_for(3 * MTU));
        if self.busy_until > now + longest_wait {
            return None;
        }

        self.busy_until = self.busy_until.max(now) + link.time_for(bytes);
        let is_lost = link.loss > 0.0 && random.random_bool(link.loss);
        (!is_lost).then_some(self.busy_until + link.delay)
    }
}
