//! The publishers that stand for those of another realm.
//!
//! What comes over an uplink is published under the uplink's key, so a leaf cannot impersonate anyone. The instance tells
//! the original publishers apart, and counts the realms that a message has crossed:
//!
//! ```text
//! mark 28 bits | realms 4 bits | hash of the publisher 32 bits
//! ```

use serde::{Deserialize, Serialize};
use sinew_wire::PeerId;

const MARK: u64 = 0x1EA_F5EE;

/// The most uplinks that a message crosses.
const MAX_HOPS: u8 = 15;

/// The bit of a source's hops that stands for [`Source::reaches_offline`].
const REACHES_OFFLINE: u8 = 1 << 7;

/// A publisher, as the other realm learns of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    hash: u32,
    hops: u8,
}

/// Spreads each bit over the whole word.
const fn mix(word: u64) -> u64 {
    const ODD: u64 = 0x9E37_79B9_7F4A_7C15;
    let word = (word ^ (word >> 32)).wrapping_mul(ODD);
    let word = (word ^ (word >> 29)).wrapping_mul(ODD);
    word ^ (word >> 32)
}

const fn hops_of(instance: u64) -> u8 {
    if instance >> 36 == MARK { (instance >> 32) as u8 & MAX_HOPS } else { 0 }
}

/// Whether a message has entered this realm by the uplink with this key, on whichever node.
pub fn came_by(key: PeerId, (peer, instance): (PeerId, u64)) -> bool {
    peer == key && hops_of(instance) > 0
}

impl Source {
    /// `None` if the publisher's messages have crossed too many realms, which means that they circle.
    ///
    /// With the same `seed`, every node and release gives the same result, so a leaf that moves recognises publishers.
    pub fn of(publisher: (PeerId, u64), seed: u64) -> Option<Self> {
        let hops = hops_of(publisher.1) + 1;
        let words = publisher.0.public_key().as_chunks().0.iter().copied().map(u64::from_le_bytes);
        let hash = words.chain([publisher.1]).fold(seed, |hash, word| mix(hash ^ word));
        (hops <= MAX_HOPS).then_some(Self { hash: hash as u32, hops })
    }

    /// Sets [`Self::reaches_offline`]. Only for an end with [`RELEASE_0_3_0`](crate::message::RELEASE_0_3_0).
    #[must_use]
    pub const fn reaching_offline(self) -> Self {
        Self { hops: self.hops | REACHES_OFFLINE, ..self }
    }

    /// Whether offline MQTT sessions queue its messages at any level.
    pub const fn reaches_offline(self) -> bool {
        self.hops & REACHES_OFFLINE != 0
    }

    /// The instance to publish under.
    pub fn instance(self) -> u64 {
        MARK << 36 | u64::from((self.hops & !REACHES_OFFLINE).clamp(1, MAX_HOPS)) << 32 | u64::from(self.hash)
    }

    /// For a retained value, which comes with the instance that it has in the other realm.
    pub const fn of_instance(instance: u64) -> Self {
        Self { hash: instance as u32, hops: hops_of(instance) + 1 }
    }
}
