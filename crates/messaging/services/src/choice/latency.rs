use std::time::{Duration, Instant};

use crate::choice::BalanceConfig;

/// The latency assumed until any instance has answered.
const UNKNOWN_MICROS: f32 = 1_000.0;

/// The number of recent answers that [`ProcedureLatency::p95`] is based on.
const WINDOW: usize = 128;

/// Minimum answers for a meaningful 95th percentile.
const MIN_SAMPLES: usize = 20;

/// The percentile is recomputed after this many answers.
const EVERY: usize = 32;

/// Latency on a logarithmic scale: the natural logarithm of microseconds.
fn scaled(latency: Duration) -> f32 {
    (latency.as_secs_f32() * 1e6).max(1.0).ln()
}

fn unscaled(scaled: f32) -> Duration {
    Duration::try_from_secs_f32(scaled.exp() / 1e6).unwrap_or(Duration::MAX)
}

/// Smoothed latency of one instance.
///
/// It rises faster than it falls, so that trouble shows early. It averages logarithms, so one answer that is a hundred
/// times slower raises it only about threefold.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Latency {
    scaled: Option<f32>,
    at: Instant,
}

impl Latency {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { scaled: None, at: now }
    }

    /// Adds a sample. `typical` is the procedure's mean, on the logarithmic scale.
    pub(crate) fn observe(&mut self, latency: Duration, typical: f32, config: &BalanceConfig, now: Instant) {
        let sample = scaled(latency);
        let before = self.scaled.map_or(sample, |_| self.now(typical, config, now));
        let passed = now.saturating_duration_since(self.at).as_secs_f64();
        let pace = passed / config.smoothing.as_secs_f64().max(1e-9);
        let part = if sample > before { config.rise } else { config.fall };
        self.scaled = Some(before + (sample - before) * part.min(pace) as f32);
        self.at = self.at.max(now);
    }

    /// The current estimate on the logarithmic scale, or `typical` before the first answer. A slow estimate decays
    /// towards `typical` while the instance is idle. Otherwise the instance would never be called again.
    pub(crate) fn now(&self, typical: f32, config: &BalanceConfig, now: Instant) -> f32 {
        let Some(scaled) = self.scaled else { return typical };
        let idle = now.saturating_duration_since(self.at);
        // Skip the exponential when the decay is negligible.
        if scaled <= typical || idle < config.forget / 16 {
            return scaled;
        }
        typical + (scaled - typical) * (-idle.as_secs_f32() / config.forget.as_secs_f32().max(1e-3)).exp()
    }

    pub(crate) const fn is_known(&self) -> bool {
        self.scaled.is_some()
    }

    /// The estimate without decay, for listings.
    pub(crate) fn measured(&self) -> Option<Duration> {
        self.scaled.map(unscaled)
    }
}

/// The latency of a procedure over all its instances.
#[derive(Debug, Clone)]
pub(crate) struct ProcedureLatency {
    mean: Option<f32>,
    window: [f32; WINDOW],
    seen: usize,
    p95: Option<f32>,
}

impl ProcedureLatency {
    pub(crate) const fn new() -> Self {
        Self { mean: None, window: [0.0; WINDOW], seen: 0, p95: None }
    }

    pub(crate) fn observe(&mut self, latency: Duration) {
        let sample = scaled(latency);
        let mean = self.mean.get_or_insert(sample);
        *mean += (sample - *mean) / EVERY as f32;
        if let Some(position) = self.window.get_mut(self.seen % WINDOW) {
            *position = sample;
        }
        self.seen = self.seen.wrapping_add(1);
        if self.seen == MIN_SAMPLES || self.seen.is_multiple_of(EVERY) && self.seen > MIN_SAMPLES {
            self.update_p95();
        }
    }

    /// The mean latency, on the logarithmic scale.
    pub(crate) fn mean(&self) -> f32 {
        self.mean.unwrap_or_else(|| UNKNOWN_MICROS.ln())
    }

    pub(crate) fn p95(&self) -> Option<Duration> {
        self.p95.map(unscaled)
    }

    fn update_p95(&mut self) {
        let mut sorted = self.window;
        let Some(seen) = sorted.get_mut(..self.seen.min(WINDOW)) else { return };
        let rank = seen.len() * 95 / 100;
        let (_, found, _) = seen.select_nth_unstable_by(rank, f32::total_cmp);
        self.p95 = Some(self.p95.map_or(*found, |before| (before + *found) / 2.0));
    }
}
