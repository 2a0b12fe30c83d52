use std::time::Instant;

/// The size of a retry budget.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RetryConfig {
    /// Retries earned per call, such as 0.1.
    pub ratio: f64,
    /// Retries per second that are always allowed, so that rarely called procedures can retry.
    pub floor: f64,
    /// Maximum retries that can be saved up.
    pub saved: f64,
}

impl Default for RetryConfig {
    fn default() -> Self {
        Self { ratio: 0.1, floor: 10.0, saved: 1_000.0 }
    }
}

/// Limits retries to a fraction of the calls, so that they cannot multiply an overload.
#[derive(Debug, Clone)]
pub struct RetryBudget {
    config: RetryConfig,
    /// Retries that calls have earned.
    earned: f64,
    /// Retries available from `RetryConfig::floor`, at most one second's worth.
    floor: f64,
    at: Instant,
}

impl RetryBudget {
    /// A budget with no earned retries yet.
    pub const fn new(config: RetryConfig, now: Instant) -> Self {
        Self { config, earned: 0.0, floor: config.floor, at: now }
    }

    /// Records a call, which earns a fraction of a retry.
    pub fn called(&mut self) {
        self.earned = (self.earned + self.config.ratio).min(self.config.saved);
    }

    /// Spends one retry. Returns `false` if none is available.
    #[must_use = "whether there may be a retry"]
    pub fn take(&mut self, now: Instant) -> bool {
        let passed = now.saturating_duration_since(self.at).as_secs_f64();
        self.floor = (self.floor + passed * self.config.floor).min(self.config.floor);
        self.at = self.at.max(now);
        let source = if self.earned >= 1.0 { &mut self.earned } else { &mut self.floor };
        let there = *source >= 1.0;
        if there {
            *source -= 1.0;
        }
        there
    }
}
