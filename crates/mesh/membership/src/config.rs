//! Limits and timing of the membership protocol.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ed25519_dalek::{Signature, Verifier as _, VerifyingKey};
use sinew_wire::PeerId;

/// Limits and timing. With the defaults, all nodes learn of a crash within 10 s, and a pause of 2 s is tolerated.
///
/// The timeouts are those for near members. None is shorter than six round trips to the member that it waits for,
/// and a suspicion lasts for 18.
///
/// All nodes of a realm must use the same timing. Each field's comment ends with its default.
#[derive(Debug, Clone)]
pub struct MembershipConfig {
    /// The realm. Records of any other are refused.
    pub realm: String,
    /// Maximum members, including this node. The same number of down members is remembered: 2,048.
    pub max_members: usize,
    /// The most nodes that all stay in contact with each other. With more, each has four neighbours: 16.
    pub small_realm: usize,
    /// Maximum patterns and maximum services that one node publishes: 100,000 each.
    pub max_keys: usize,
    /// Memory limit for the state that one node publishes: 64 MiB.
    pub max_node_bytes: usize,
    /// Memory limit for the replicas of all other nodes: 512 MiB.
    pub max_bytes: usize,
    /// Maximum tombstones. A member that has missed older removals fetches the full state instead: 4,096.
    pub max_tombstones: usize,
    /// Maximum queued outputs. At the limit, outgoing messages are dropped and input is refused: 65,536.
    pub max_outputs: usize,
    /// Maximum requests in flight, with at most one of each kind per peer: 256.
    pub max_requests: usize,
    /// Maximum pending calls of [`crate::Membership::settle`]: 1,024.
    pub max_settles: usize,
    /// Bytes of recent changes that a record carries inline: 512.
    pub inline_bytes: usize,
    /// How long changes are batched before they are sent, plus [`Self::spread`] per member: 5 ms.
    pub coalesce: Duration,
    /// By how much [`Self::coalesce`] grows per member: 50 µs.
    pub spread: Duration,
    /// The longest time for which a node of a large realm holds the news of joins back, for each 100 members up
    /// to 500: 1 s.
    pub join_pause: Duration,
    /// Whether the others may hold the news of this node's join back, until it [hurries](crate::Membership::hurry): no.
    pub can_wait: bool,
    /// How often this node probes one of its partners. Neighbours are probed after 4.5 periods of silence: 500 ms.
    pub probe_period: Duration,
    /// Timeout of a direct probe, after which other members probe indirectly: 200 ms.
    pub probe_rtt: Duration,
    /// How long a suspected member may be silent without refuting the suspicion: 4 s.
    pub suspicion: Duration,
    /// Interval of the anti-entropy comparison: 1 s.
    pub anti_entropy: Duration,
    /// Interval for retrying failed members: 1 s.
    pub retry_down: Duration,
    /// How long a failed member's record and published state are kept. After that it is retried less often: 15 min.
    pub forget_down: Duration,
    /// Timeout of a request: 5 s.
    pub request_timeout: Duration,
    /// Timeout after which a settle reports how many members have not confirmed: 10 s.
    pub settle_timeout: Duration,
    /// The signature verifier.
    pub verifier: VerifierHandle,
}

impl MembershipConfig {
    /// The defaults, for a realm.
    pub fn new(realm: impl Into<String>) -> Self {
        Self {
            realm: realm.into(),
            max_members: 2_048,
            small_realm: 16,
            max_keys: 100_000,
            max_node_bytes: 64 << 20,
            max_bytes: 512 << 20,
            max_tombstones: 4_096,
            max_outputs: 65_536,
            max_requests: 256,
            max_settles: 1_024,
            inline_bytes: 512,
            coalesce: Duration::from_millis(5),
            spread: Duration::from_micros(50),
            join_pause: Duration::from_secs(1),
            can_wait: false,
            probe_period: Duration::from_millis(500),
            probe_rtt: Duration::from_millis(200),
            suspicion: Duration::from_secs(4),
            anti_entropy: Duration::from_secs(1),
            retry_down: Duration::from_secs(1),
            forget_down: Duration::from_secs(900),
            request_timeout: Duration::from_secs(5),
            settle_timeout: Duration::from_secs(10),
            verifier: VerifierHandle::default(),
        }
    }
}

/// Signs with the key of the node.
pub trait Signer {
    /// The Ed25519 signature of `message`.
    fn sign(&self, message: &[u8]) -> [u8; 64];
}

/// Verifies signatures. Production uses [`Ed25519`]. Simulations substitute a cheaper one, because a thousand nodes
/// verify each record.
pub trait Verifier: Send + Sync {
    /// Whether `peer` signed `message`.
    fn verify(&self, peer: &PeerId, message: &[u8], signature: &[u8; 64]) -> bool;
}

/// The real [`Verifier`].
#[derive(Debug, Clone, Copy, Default)]
pub struct Ed25519;

impl Verifier for Ed25519 {
    fn verify(&self, peer: &PeerId, message: &[u8], signature: &[u8; 64]) -> bool {
        // Every node checks every change of a subscription, and ring is slower at that.
        let signature = Signature::from_bytes(signature);
        VerifyingKey::from_bytes(peer.public_key()).is_ok_and(|key| key.verify(message, &signature).is_ok())
    }
}

/// A shared [`Verifier`]; [`Ed25519`] by default.
#[derive(Clone)]
pub struct VerifierHandle(pub Arc<dyn Verifier>);

impl Default for VerifierHandle {
    fn default() -> Self {
        Self(Arc::new(Ed25519))
    }
}

impl fmt::Debug for VerifierHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("VerifierHandle")
    }
}
