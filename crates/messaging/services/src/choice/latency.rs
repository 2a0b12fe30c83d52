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

/// The [`Latency::scatter`] assumed after one answer, which may have been ten times shorter or longer than the usual one.
const FIRST_SCATTER: f32 = 2.3;

/// The scatter is an average of about this many answers.
const SCATTER_ANSWERS: u8 = 16;

/// Latency on a logarithmic scale: the natural logarithm of microseconds.
pub(crate) fn scaled(latency: Duration) -> f32 {
    (latency.as_secs_f32() * 1e6).max(1.0).ln()
}

/// The logarithm of the number of open calls, when one joins `ahead` others.
fn load_behind(ahead: u32) -> f32 {
    if ahead == 0 { 0.0 } else { (ahead as f32 + 1.0).ln() }
}

fn unscaled(scaled: f32) -> Duration {
    Duration::try_from_secs_f32(scaled.exp() / 1e6).unwrap_or(Duration::MAX)
}

/// What is known about the latency of an instance's next call. All times are on the logarithmic scale.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Forecast {
    /// The average of its answers.
    usual: f32,
    /// How far that average may be off. Infinite before the first answer.
    doubt: f32,
    /// For how long it has had calls and answered none.
    silence: f32,
    /// Its open calls with the next one, divided by the number at which the average was measured.
    strain: f32,
}

impl Forecast {
    /// The latency at its usual load.
    pub(crate) const fn latency(&self) -> f32 {
        self.usual.max(self.silence)
    }

    /// The latency at its present load. An instance with free slots may still run one call after the other, so it is
    /// trusted only with as many calls as it had when it was measured.
    pub(crate) fn loaded(&self) -> f32 {
        self.latency() + self.strain.max(0.0)
    }

    /// Whether it has been silent for longer than its answers explain.
    pub(crate) fn is_overdue(&self, alike: f32) -> bool {
        self.silence > self.usual + alike + if self.doubt.is_finite() { self.doubt } else { 0.0 }
    }

    /// Whether this instance is faster, even if chance has favoured it and the other was only slow under more load.
    pub(crate) fn beats(&self, other: &Self, alike: f32) -> bool {
        let others_best = other.silence.max(other.usual + other.strain.min(0.0) - other.doubt);
        self.silence.max(self.usual + self.doubt) + alike <= others_best
    }
}

/// Smoothed latency of one instance.
///
/// It rises faster than it falls, so that trouble shows early. It averages logarithms, so one answer that is a hundred
/// times slower raises it only about threefold.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Latency {
    scaled: Option<f32>,
    at: Instant,
    /// The logarithm of the number of open calls that the measured calls were part of, averaged in the same way.
    load: f32,
    /// The mean difference between successive answers. Unlike a variance, it stays low when the latency changes for good.
    scatter: f32,
    /// The latest sample, and the number of samples up to [`SCATTER_ANSWERS`].
    last: f32,
    answers: u8,
    /// The open calls that have had no answer.
    awaited: u32,
    /// The start of the first call since the last answer, while any call is awaited.
    silent_since: Option<Instant>,
}

impl Latency {
    pub(crate) const fn new(now: Instant) -> Self {
        Self {
            scaled: None,
            at: now,
            load: 0.0,
            scatter: FIRST_SCATTER,
            last: 0.0,
            answers: 0,
            awaited: 0,
            silent_since: None,
        }
    }

    /// A call has begun. Report its first answer to [`Self::answered`], or else its end to [`Self::unanswered`].
    pub(crate) fn asked(&mut self, now: Instant) {
        self.awaited = self.awaited.saturating_add(1);
        self.silent_since.get_or_insert(now);
    }

    /// Adds the sample of a call that began behind `ahead` others. `typical` is the procedure's mean, on the logarithmic
    /// scale.
    pub(crate) fn answered(
        &mut self,
        latency: Duration,
        ahead: u32,
        typical: f32,
        config: &BalanceConfig,
        now: Instant,
    ) {
        self.awaited = self.awaited.saturating_sub(1);
        self.silent_since = None;

        let sample = scaled(latency);
        let before = self.now(typical, config, now);
        let passed = now.saturating_duration_since(self.at).as_secs_f64();
        let pace = passed / config.smoothing.as_secs_f64().max(1e-9);
        let part = if sample > before { config.rise } else { config.fall };
        let part = if self.is_known() { part.min(pace) as f32 } else { 1.0 };
        self.scaled = Some(before + (sample - before) * part);
        self.load += (load_behind(ahead) - self.load) * part;
        self.at = self.at.max(now);

        self.answers = SCATTER_ANSWERS.min(self.answers + 1);
        if self.answers > 1 {
            self.scatter += ((sample - self.last).abs() - self.scatter) / f32::from(self.answers);
        }
        self.last = sample;
    }

    /// A call has ended without an answer. The silence outlasts the last such call as the estimate. Otherwise a stalled
    /// instance would look fast whenever its callers have given up.
    pub(crate) fn unanswered(&mut self, typical: f32, config: &BalanceConfig, now: Instant) {
        self.awaited = self.awaited.saturating_sub(1);
        if self.awaited > 0 {
            return;
        }

        let silence = self.silence(now);
        self.silent_since = None;
        if self.is_known() && silence > self.now(typical, config, now) {
            (self.scaled, self.at) = (Some(silence), self.at.max(now));
        }
    }

    /// The forecast for a call that would begin behind `ahead` others.
    pub(crate) fn forecast(&self, ahead: u32, typical: f32, config: &BalanceConfig, now: Instant) -> Forecast {
        Forecast {
            usual: self.now(typical, config, now),
            doubt: if self.is_known() { self.scatter / f32::from(self.answers).sqrt() * 2.0 } else { f32::INFINITY },
            silence: self.silence(now),
            strain: load_behind(ahead) - self.load,
        }
    }

    fn silence(&self, now: Instant) -> f32 {
        self.silent_since.map_or(0.0, |since| scaled(now.saturating_duration_since(since)))
    }

    /// The current estimate on the logarithmic scale, or `typical` before the first answer. A slow estimate decays
    /// towards `typical` while the instance is idle. Otherwise the instance would never be called again.
    fn now(&self, typical: f32, config: &BalanceConfig, now: Instant) -> f32 {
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
