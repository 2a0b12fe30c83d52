//! The settings and sizes that a seed picks.

use std::time::Duration;

use super::dice::Dice;

#[derive(Debug, Clone, Copy)]
pub(super) struct Setup {
    pub(super) replicas: usize,
    /// Whether the operator asks for that number, or leaves it to the store.
    pub(super) asks_for_replicas: bool,
    /// Nodes that never take a replica.
    pub(super) gateways: usize,
    pub(super) heal_after: Duration,
    /// How long each node runs before the next has its turn. No message is faster.
    pub(super) turn: Duration,
    /// The longest further delay of a message, of a round of gossip, and of a healthy disk.
    pub(super) network_ms: u64,
    pub(super) gossip_ms: u64,
    pub(super) disk_ms: u64,
    /// These are small, so that a short run seals, merges and compacts files.
    pub(super) file_bytes: u64,
    pub(super) cache_bytes: usize,
    pub(super) payload_bytes: u64,
    pub(super) with_ids: bool,
    /// The longest pause of a client.
    pub(super) pause_ms: u64,
}

impl Setup {
    pub(super) fn new(dice: &Dice) -> Self {
        let replicas = dice.pick(&[1, 3, 3, 3, 3, 3, 3, 5]);
        Self {
            replicas,
            asks_for_replicas: replicas != 3 || dice.one_in(3),
            gateways: dice.pick(&[0, 1, 1, 2]),
            heal_after: Duration::from_secs(dice.pick(&[20, 600])),
            turn: Duration::from_millis(dice.pick(&[3, 7, 10])),
            network_ms: dice.pick(&[1, 5, 15]),
            gossip_ms: dice.pick(&[60, 200]),
            disk_ms: dice.pick(&[2, 10, 30]),
            file_bytes: dice.pick(&[8 << 10, 64 << 10, 1 << 20]),
            cache_bytes: dice.pick(&[64 << 10, 4 << 20]),
            payload_bytes: dice.pick(&[16, 200, 4_000]),
            with_ids: dice.one_in(2),
            pause_ms: dice.pick(&[3_000, 8_000]),
        }
    }
}
