//! A long-distance line between two TAP devices. Not every kernel has netem, and a firewall rule for loss drops whole
//! bursts of offloaded UDP. A TAP device gets single packets.

use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tun_tap::Iface;

/// A packet that would wait longer than this for its turn is dropped.
const QUEUE: Duration = Duration::from_secs(1);

/// What a line does to the packets of each direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Line {
    /// The round trip while nothing is queued.
    pub round_trip: Duration,
    /// Per second.
    pub kilobits: u32,
    /// The share of lost packets, in per cent.
    pub loss: u32,
}

/// More than any line of the tests holds. Beyond it, packets wait in the device.
const PACKETS_IN_FLIGHT: usize = 65_536;

impl Line {
    /// As good as no line.
    pub const CLEAR: Self = Self { round_trip: Duration::ZERO, kilobits: 1_000_000, loss: 0 };

    /// Carries packets in one direction, until the devices are deleted.
    pub(crate) fn carry(self, from: Arc<Iface>, to: Arc<Iface>, seed: u64) {
        let (travelling, arriving) = sync_channel::<(Instant, Vec<u8>)>(PACKETS_IN_FLIGHT);
        thread::spawn(move || {
            let (mut chance, mut free_at, mut buffer) = (StdRng::seed_from_u64(seed), Instant::now(), [0; 2_048]);
            while let Ok(length) = from.recv(&mut buffer) {
                let now = Instant::now();
                if free_at > now + QUEUE || chance.random_ratio(self.loss, 100) {
                    continue;
                }
                free_at = free_at.max(now) + Duration::from_millis(8 * length as u64) / self.kilobits;
                if travelling.send((free_at + self.round_trip / 2, buffer[..length].to_vec())).is_err() {
                    return;
                }
            }
        });
        thread::spawn(move || {
            for (due, packet) in arriving {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                let _the_device_may_be_gone = to.send(&packet);
            }
        });
    }
}
