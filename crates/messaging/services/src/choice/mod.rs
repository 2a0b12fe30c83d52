//! Chooses among the providers of a procedure, by latency, load and failures.
//!
//! The calling node has one [`Balancer`] per procedure. The node reports the start and end of each call, and the
//! balancer picks the instance for the next one:
//!
//! - *Balanced* samples a few instances at random and takes the one expected to answer sooner. Similar latencies
//!   ([`BalanceConfig::alike`]) count as equal, and the load decides, so equal providers get equal shares. The time for
//!   which an instance has left its calls unanswered counts as its latency. Local instances are preferred while they
//!   keep up.
//! - *Circuit breakers*: an instance that fails repeatedly gets no calls for a while, then one probe at a time. If it
//!   can be reached, it still gets the calls that nobody else can take.
//! - *Outliers*: an instance that fails far more often than another leaves its calls to that one.
//! - *Slow start*: a new instance begins with a small share of the calls.
//! - *Weights*: if they differ, they decide each instance's share with every strategy. Latency and load then choose only
//!   between instances of the same weight.
//! - [`RetryBudget`] limits retries to a fraction of the calls, so that they cannot multiply an overload.
//!
//! A choice allocates nothing, and takes constant time unless weights differ, all breakers are open or an instance was
//! too busy for the call. This module does no I/O and reads no clock. The current time and the random seed are passed in.
//!
//! ```
//! use std::time::{Duration, Instant};
//!
//! use sinew_services::choice::{BalanceConfig, Balancer, Candidate, Choice, InstanceId, Outcome};
//! use sinew_wire::{PeerId, ProviderHealth};
//!
//! let mut now = Instant::now();
//! let node = PeerId::from_public_key([7; 32]);
//! let candidate = |id| Candidate { local: true, ..Candidate::new(InstanceId { node, id }) };
//! let mut balancer = Balancer::new(BalanceConfig::default(), 42);
//! balancer.set(&[candidate(1), candidate(2)], now);
//!
//! let pick = balancer.choose(Choice::default(), &[], now).expect("somebody provides it");
//! balancer.started(&pick, now);
//! now += Duration::from_micros(80);
//! let latency = Duration::from_micros(80);
//! balancer.finished(&pick, Outcome::Success { latency, load: 1, health: ProviderHealth::Good }, now);
//! assert_eq!(balancer.in_flight(), 0);
//! ```

mod balancer;
mod breaker;
mod budget;
mod candidate;
mod config;
mod cost;
mod failures;
mod latency;
mod pool;
mod ring;
mod rng;
mod stats;
mod weights;

pub use balancer::Balancer;
pub use budget::{RetryBudget, RetryConfig};
pub use candidate::{BreakerState, Candidate, Choice, InstanceId, InstanceView, Outcome, Pick, Urgency};
pub use config::{BalanceConfig, BreakerConfig};
pub use ring::KeyPosition;
pub(crate) use ring::hash as hash_key;
