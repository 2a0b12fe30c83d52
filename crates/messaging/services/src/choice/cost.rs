//! What a call to an instance is expected to cost, and which of two instances is better.

use std::cmp::Ordering;

use crate::choice::latency::Forecast;

/// The cost of calling an instance. It is not a single number, because similar latencies count as equal.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cost {
    forecast: Forecast,
    /// Its running and queued calls.
    load: u32,
    /// The factor by which queueing lengthens a call. 1 with a free slot.
    waiting: f32,
    turn: u64,
}

impl Cost {
    pub(crate) const fn new(forecast: Forecast, load: u32, waiting: f32, turn: u64) -> Self {
        Self { forecast, load, waiting, turn }
    }

    pub(crate) const fn forecast(&self) -> &Forecast {
        &self.forecast
    }

    /// Whether a call would start without queueing.
    pub(crate) fn has_room(&self) -> bool {
        self.waiting <= 1.0
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.load == 0 && self.has_room()
    }

    /// `Less` means that `self` is preferred. Unless one instance is clearly faster, the load decides.
    pub(crate) fn compare(&self, other: &Self, alike: f32) -> Ordering {
        if self.forecast.beats(&other.forecast, alike) || other.forecast.beats(&self.forecast, alike) {
            return self.time().total_cmp(&other.time());
        }

        let by_silence = || self.forecast.is_overdue(alike).cmp(&other.forecast.is_overdue(alike));
        self.burden().total_cmp(&other.burden()).then_with(by_silence)
    }

    /// On a tie, the instance called least recently wins.
    pub(crate) fn is_better_than(&self, other: &Self, alike: f32) -> bool {
        self.compare(other, alike).then(self.turn.cmp(&other.turn)).is_le()
    }

    /// The expected duration of a call including queueing, on the logarithmic scale.
    pub(crate) fn time(&self) -> f32 {
        self.forecast.loaded() + self.waiting.ln()
    }

    fn burden(&self) -> f32 {
        self.load.saturating_add(1) as f32 * self.waiting
    }
}
