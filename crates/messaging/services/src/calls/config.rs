use std::time::Duration;

use crate::choice::{BalanceConfig, RetryConfig};

/// Limits and settings for the calls of a node.
#[derive(Debug, Clone)]
pub struct CallsConfig {
    /// Maximum open calls, counting those of local clients and those of other nodes to local providers.
    pub max_calls: usize,
    /// Maximum open calls of one client.
    pub max_calls_per_client: usize,
    /// Deadline of a call whose caller sets none.
    pub default_deadline: Duration,
    /// Longest deadline that a caller may set.
    pub max_deadline: Duration,
    /// Concurrent calls per provider, if the provider sets no limit.
    pub default_concurrency: u32,
    /// Upper bound on the concurrency that a provider may ask for.
    pub max_concurrency: u32,
    /// Length of each provider's first-in, first-out queue.
    pub queue: usize,
    /// Calls that may wait when that queue is full. Beyond this, a call of the lowest priority is rejected.
    pub overflow: usize,
    /// Largest window of a call, in bytes. It bounds how much of a stream the node buffers. A larger window in a
    /// request is reduced to it, and a client that grants more credit is disconnected.
    pub max_window: u32,
    /// Maximum calls that wait for a link to one other node.
    pub waiting_per_node: usize,
    /// The delay before the node first re-examines a waiting call. A call that waits for a link then moves to a
    /// reachable provider. A call in a provider's queue is rejected if it cannot meet its deadline.
    pub first_check: Duration,
    /// How long a call waits in the queue of its provider before it looks for a free slot at another provider. The
    /// short waits of fast calls cause no notices.
    pub move_after: Duration,
    /// How many providers one call may try.
    pub attempts: AttemptsConfig,
    /// The retry budget of each procedure.
    pub retry: RetryConfig,
    /// When a slow call is also sent to a second provider.
    pub hedge: HedgeConfig,
    /// How providers are chosen.
    pub balance: BalanceConfig,
    /// The result cache.
    pub cache: CacheConfig,
    /// Maximum procedures with routing state. The least recently called are evicted first.
    pub procedures: usize,
    /// Number of lock stripes in the call table.
    pub stripes: usize,
}

/// How many providers one call may try in sequence. Hedged calls don't count, nor do providers that never received the
/// request.
#[derive(Debug, Clone, Copy)]
pub struct AttemptsConfig {
    /// Maximum providers that reject the call as overloaded. A call without a sticky key goes on after providers
    /// that are merely too busy for its deadline. An endless stream tries all providers.
    pub refused: u8,
    /// Maximum providers lost while executing an idempotent call. This stops a request that crashes every provider.
    pub lost: u8,
}

/// A hedged call also goes to a second provider once it has taken longer than the procedure's 95th percentile.
#[derive(Debug, Clone, Copy)]
pub struct HedgeConfig {
    /// Minimum delay before the second request.
    pub at_least: Duration,
}

/// Limits of the result cache.
#[derive(Debug, Clone, Copy)]
pub struct CacheConfig {
    /// Total size of cached results and their keys.
    pub max_bytes: u64,
    /// Upper bound on the time to live that a provider may ask for.
    pub max_ttl: Duration,
}

impl Default for CallsConfig {
    fn default() -> Self {
        Self {
            max_calls: 100_000,
            max_calls_per_client: 256,
            default_deadline: Duration::from_secs(10),
            max_deadline: Duration::from_secs(300),
            default_concurrency: 64,
            max_concurrency: 1_024,
            queue: 1_000,
            overflow: 10_000,
            max_window: 1 << 20,
            waiting_per_node: 11_000,
            first_check: Duration::from_millis(50),
            move_after: Duration::from_millis(10),
            attempts: AttemptsConfig { refused: 3, lost: 8 },
            retry: RetryConfig::default(),
            hedge: HedgeConfig { at_least: Duration::from_millis(1) },
            balance: BalanceConfig::default(),
            cache: CacheConfig { max_bytes: 64 << 20, max_ttl: Duration::from_secs(3_600) },
            procedures: 10_000,
            stripes: 64,
        }
    }
}
