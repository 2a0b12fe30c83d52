use std::time::Duration;

/// How providers are chosen.
#[derive(Debug, Clone, PartialEq)]
pub struct BalanceConfig {
    /// Settings of each instance's circuit breaker.
    pub breaker: BreakerConfig,
    /// The time over which a new instance's share of calls grows from almost nothing to full. Zero disables slow start.
    pub slow_start: Duration,
    /// Latencies within this factor count as equal, and the load decides. The factor widens while an instance has given
    /// few answers, or answers of very different lengths. At least 1.
    pub alike: f64,
    /// A local instance loses its preference when it is slower than a remote one by this factor, or does not keep
    /// up. At least 1.
    pub local_bias: f64,
    /// Weight of a slower answer in the latency average, which uses a logarithmic scale. Above 0, at most 1.
    pub rise: f64,
    /// Weight of a faster answer.
    pub fall: f64,
    /// Caps an answer's weight at (time since the previous answer) / (this duration), so that a burst of late answers
    /// counts as one event.
    pub smoothing: Duration,
    /// After this long without an answer, a slow instance's estimate has moved two thirds of the way back to the
    /// average.
    pub forget: Duration,
    /// One in this many choices ignores cost, to notice when a slow instance recovers. 0 disables this.
    pub explore: u32,
    /// Concurrency assumed for an instance that declares none.
    pub default_concurrency: u32,
}

impl Default for BalanceConfig {
    fn default() -> Self {
        Self {
            breaker: BreakerConfig::default(),
            slow_start: Duration::from_secs(10),
            alike: 2.0,
            local_bias: 4.0,
            rise: 0.25,
            fall: 0.125,
            smoothing: Duration::from_millis(40),
            forget: Duration::from_secs(2),
            explore: 128,
            default_concurrency: 64,
        }
    }
}

/// When a circuit breaker opens and closes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BreakerConfig {
    /// Opens after this many consecutive failures of any kind. At least 1.
    pub failures: u32,
    /// Opens after this many network failures without a success in between. At least 1.
    pub network_failures: u32,
    /// Opens after this many timeouts without a success in between. At least 1.
    pub timeouts: u32,
    /// How long it is open the first time.
    pub open: Duration,
    /// Each time a probe fails it stays open twice as long, but never longer than this.
    pub max_open: Duration,
    /// Closes after this many consecutive successful probes. At least 1.
    pub probes: u32,
}

impl Default for BreakerConfig {
    fn default() -> Self {
        Self {
            failures: 5,
            network_failures: 3,
            timeouts: 2,
            open: Duration::from_secs(1),
            max_open: Duration::from_secs(60),
            probes: 2,
        }
    }
}
