use std::time::{Duration, Instant};

use sinew_wire::call::Strategy;
use sinew_wire::rollout::DEFAULT_WEIGHT;
use sinew_wire::{PeerId, ProviderHealth};

use crate::choice::ring::KeyPosition;

/// Identifies an instance within the realm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct InstanceId {
    /// The node that the provider is connected to.
    pub node: PeerId,
    /// That node's number for the instance. Never reused.
    pub id: u64,
}

/// An instance that could be chosen, as discovery knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Candidate {
    /// The instance.
    pub id: InstanceId,
    /// Whether it is on the calling node.
    pub local: bool,
    /// The health that it reports.
    pub health: ProviderHealth,
    /// Maximum concurrent calls, or 0 for
    /// [`BalanceConfig::default_concurrency`](crate::choice::BalanceConfig::default_concurrency).
    pub concurrency: u32,
    /// Its share of the calls, relative to the weights of the others. With 0, only
    /// [`Balancer::choose_all`](crate::choice::Balancer::choose_all) picks it.
    pub weight: u16,
    /// Decides which sticky keys it gets.
    pub keys: KeyPosition,
}

impl Candidate {
    /// A healthy remote instance with the default concurrency and weight.
    pub fn new(id: InstanceId) -> Self {
        let keys = KeyPosition::of_instance(&id.node, id.id);
        Self { id, local: false, health: ProviderHealth::Good, concurrency: 0, weight: DEFAULT_WEIGHT, keys }
    }
}

/// How to choose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Choice<'a> {
    /// The strategy. [`Strategy::All`] is treated as [`Strategy::Balanced`]: use
    /// [`Balancer::choose_all`](crate::choice::Balancer::choose_all) for it.
    pub strategy: Strategy,
    /// With [`Strategy::Sticky`], equal keys go to the same instance as long as it is available.
    pub key: &'a [u8],
}

/// What decides whether a busy instance accepts a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Urgency {
    /// A higher priority may overtake a lower one.
    pub priority: u8,
    /// When the answer is due.
    pub deadline: Instant,
}

/// A chosen instance. Pass it to [`Balancer::started`](crate::choice::Balancer::started), and then once to
/// [`Balancer::finished`](crate::choice::Balancer::finished).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pick {
    /// The instance.
    pub id: InstanceId,
    /// Whether this call tests if a failed instance has recovered. Other calls avoid the instance meanwhile.
    pub probe: bool,
    /// Its weight at that time.
    pub weight: u16,
    /// Whether it was chosen in spite of its breaker.
    pub(crate) forced: bool,
    /// Whether the call has had its first item, which has given its latency.
    pub(crate) is_streaming: bool,
    /// This node's open calls to the instance at that time.
    pub(crate) ahead: u32,
    pub(crate) slot: u32,
    /// Distinguishes it from other instances that use the same slot earlier or later.
    pub(crate) serial: u64,
}

impl Pick {
    /// The pick to finish a call with, once it is [streaming](crate::choice::Balancer::streaming). It is no probe any
    /// more, since a stream may last for days.
    pub const fn streaming(self) -> Self {
        Self { probe: false, is_streaming: true, ..self }
    }
}

/// How a call ended, for the statistics of its provider.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The provider answered with a result.
    Success {
        /// From the dispatch to the answer.
        latency: Duration,
        /// The running and queued calls that the instance reports, including this one.
        load: u32,
        /// The health that it reports.
        health: ProviderHealth,
    },
    /// The provider answered with an error of the application. This opens no breaker.
    Error {
        /// From the dispatch to the answer.
        latency: Duration,
        /// The running and queued calls that the instance reports, including this one.
        load: u32,
        /// The health that it reports.
        health: ProviderHealth,
    },
    /// The provider's handler failed.
    Failure,
    /// The provider was unreachable, or the link was lost.
    NetworkFailure,
    /// It didn't answer before the deadline.
    Timeout,
    /// The provider rejected the call. This is no failure, but other instances are preferred for `retry_after`.
    Overloaded {
        /// The delay that the provider suggests. At most 5 s of it count.
        retry_after: Duration,
    },
    /// The end was not the provider's doing, as with a cancelled call.
    NotCounted,
}

impl Outcome {
    /// The latency, if the provider has answered.
    pub(crate) const fn latency(self) -> Option<Duration> {
        match self {
            Self::Success { latency, .. } | Self::Error { latency, .. } => Some(latency),
            _ => None,
        }
    }
}

/// The state of an instance's circuit breaker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BreakerState {
    /// All calls pass.
    Closed,
    /// Only calls pass that nobody else can take.
    Open {
        /// Time until the first probe.
        left: Duration,
    },
    /// One probe at a time.
    HalfOpen,
}

impl BreakerState {
    /// The name used in listings.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Open { .. } => "open",
            Self::HalfOpen => "half-open",
        }
    }
}

/// The statistics of an instance, for listings.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct InstanceView {
    /// The instance.
    pub id: InstanceId,
    /// Whether it is on this node.
    pub local: bool,
    /// The health that it reports.
    pub health: ProviderHealth,
    /// The state of its circuit breaker.
    pub breaker: BreakerState,
    /// Smoothed latency; `None` before the first answer.
    pub latency: Option<Duration>,
    /// This node's unanswered calls to it.
    pub in_flight: u32,
    /// Other nodes' calls to it, estimated from its last answer.
    pub foreign: u32,
    /// Calls that this node has sent to it.
    pub started: u64,
    /// How many of those failed, timed out or were lost.
    pub failed: u64,
    /// How many others it answered with an error of the application.
    pub errors: u64,
}
