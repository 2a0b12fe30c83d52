//! The interval of a subscription.

use std::sync::Arc;

use sinew_core::Interval;

use super::Subscription;
use crate::attention::throttle::{Sink, Throttle};
use crate::run::Slice;
use crate::subscription::spec::Kind;

impl Subscription {
    /// The current interval between two messages of a topic.
    pub fn every(&self) -> Interval {
        self.throttle.get().map_or(Interval::ZERO, |throttle| throttle.every())
    }

    pub(crate) fn set_every(self: &Arc<Self>, every: Interval) {
        let every = if matches!(self.kind(), Kind::Demand(_)) { every.max(Interval::DEMAND) } else { every };
        if every != self.every() {
            let create = || Throttle::new(self, self.lagging().capacity, &self.shared);
            self.throttle.get_or_init(create).set_every(every);
        }
    }

    /// Call it before it ends, with its client's other subscriptions. NATS and MQTT clients change an interval by
    /// subscribing again, so the held messages go to those with the same pattern that came too late for them.
    pub fn hand_over_held<'a>(&self, others: impl Iterator<Item = &'a Arc<Self>>) {
        let Some(throttle) = self.throttle.get().filter(|_| self.kind() == Kind::Topics) else { return };
        let held = throttle.take_all();
        if held.is_empty() {
            return;
        }

        let is_alike = |other: &&Arc<Self>| {
            other.pattern() == self.pattern() && other.group().is_none() && other.spec.no_local == self.spec.no_local
        };
        let heirs: Vec<_> = others.filter(|other| other.key > self.key).filter(is_alike).collect();

        for sample in held {
            let mut late = heirs.iter().filter(|heir| sample.run().received <= heir.made).peekable();
            if late.peek().is_none() {
                self.shared.metrics.thinned.inc();
            }
            for &heir in late {
                if heir.thin(&sample).is_none() {
                    Sink::send(Arc::clone(heir), sample.clone());
                }
            }
        }
    }

    /// Takes the slice if the subscription has an interval. Returns the number of messages skipped, or `None` if the
    /// caller must deliver the slice as usual.
    #[inline]
    pub(crate) fn thin(&self, slice: &Slice) -> Option<u64> {
        self.throttle.get()?.thin(slice, 1, |sample| sample)
    }
}

impl Sink<Slice> for Subscription {
    fn send(self: Arc<Self>, sample: Slice) {
        if !self.shared.skip_if_expired(&sample) {
            self.push([sample]);
        }
    }

    fn is_stalled(&self) -> bool {
        match &self.feed {
            Some(_) => self.load() >= STALLED_BYTES,
            None => self.state.lock().window.available() == 0,
        }
    }
}

/// A shared queue has no credit window, so it counts as stalled at this backlog.
const STALLED_BYTES: u64 = 1 << 20;
