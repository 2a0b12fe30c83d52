//! Thins the messages for another node, and asks it to do the same for this one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use sinew_core::Interval;
use sinew_topic::Pattern;
use sinew_wire::MeshControl;

use super::{Remote, State};
use crate::attention::throttle::{Sink, Throttle};
use crate::node_queue::Forwarded;
use crate::reach::Recipients;
use crate::run::Slice;

/// How often [`Remote::intervals_acknowledged`] looks for the acknowledgement, which the other node delays by 20 ms.
const ACK_POLL: Duration = Duration::from_millis(5);

impl Remote {
    /// Takes the slice if all of its recipients have an interval. Returns the number of messages skipped, or `None` if
    /// the caller must forward the slice as usual.
    #[inline]
    pub(crate) fn thin(&self, slice: &Slice, to: &Arc<Recipients>) -> Option<u64> {
        if self.has_throttles.load(Ordering::Acquire) { self.thin_for_fastest(slice, to) } else { None }
    }

    /// Whether the node has asked for an interval for all of these recipients.
    pub(crate) fn thins(&self, to: &Recipients) -> bool {
        self.has_throttles.load(Ordering::Acquire) && !self.every(to).is_zero()
    }

    fn thin_for_fastest(&self, slice: &Slice, to: &Arc<Recipients>) -> Option<u64> {
        let mut throttles = self.throttles.lock();
        // A queue group needs every message.
        let fastest = to.direct_patterns().min_by_key(|pattern| (throttles.every(pattern), *pattern));
        let fastest = fastest.filter(|_| to.groups.as_groups().is_empty());
        let others = to.direct_patterns().filter(|pattern| Some(*pattern) != fastest);
        others.filter_map(|other| throttles.by_pattern.get(other)).for_each(|throttle| throttle.supersede(slice));
        let throttle = throttles.by_pattern.get(fastest?)?;
        let skipped = throttle.thin(slice, to.expected(), |sample| Forwarded::new(sample, Arc::clone(to)));
        if to.listeners.len() > 1 {
            throttles.overlapping.get_or_insert_with(fastest?, Pattern::clone);
        }
        skipped
    }

    /// The shortest interval that the node wants for these recipients.
    pub(crate) fn every(&self, to: &Recipients) -> Interval {
        let throttles = self.throttles.lock();
        to.direct_patterns().map(|pattern| throttles.every(pattern)).min().unwrap_or_default()
    }

    /// Applies an interval that the node has requested. Beyond its limit on patterns it gets every message.
    pub(crate) fn set_every(self: &Arc<Self>, pattern: &Pattern, every: Interval) {
        let config = &self.shared.forwarding;
        let mut throttles = self.throttles.lock();
        if every.is_zero() {
            throttles.by_pattern.remove(pattern).inspect(|throttle| throttle.flush());
        } else if throttles.by_pattern.len() < config.max_patterns || throttles.by_pattern.contains_key(pattern) {
            let create = || Throttle::new(self, config.max_queue_messages, &self.shared);
            throttles.by_pattern.entry(pattern.clone()).or_insert_with(create).set_every(every);
        } else {
            self.shared.metrics.thinning_evicted.inc();
        }
        throttles.flush_slower(pattern, every);
        self.has_throttles.store(!throttles.by_pattern.is_empty(), Ordering::Release);
    }

    /// Sends the messages held for a pattern that has lost its subscriptions, before newer ones can overtake them.
    pub(crate) fn flush_throttle(&self, pattern: &Pattern) {
        self.throttles.lock().by_pattern.get(pattern).inspect(|throttle| throttle.flush());
    }

    /// Sends all held messages, and forgets the intervals that the node has requested.
    pub(crate) fn reset_throttles(&self) {
        let mut throttles = self.throttles.lock();
        std::mem::take(&mut *throttles).by_pattern.values().for_each(|throttle| throttle.flush());
        if self.has_throttles.swap(false, Ordering::Release) {
            self.shared.demand_stale.store(true, Ordering::Release);
        }
    }

    /// Asks the node to thin a pattern.
    pub(crate) fn request_interval(self: &Arc<Self>, pattern: &Pattern, every: Interval) {
        let mut state = self.state.lock();
        if !state.backlog.closed {
            state.requested.set(pattern, every);
            self.after_push(state);
        }
    }

    /// Waits until the node has acknowledged the intervals requested so far, or is lost. Until then it may still thin
    /// the messages for a new subscription that wants all of them. Cancel safe.
    pub(crate) async fn intervals_acknowledged(&self) {
        let mut target = None;
        while !self.is_away() && self.state.lock().awaits_intervals(&mut target) {
            tokio::time::sleep(ACK_POLL).await;
        }
    }
}

impl State {
    /// The first call sets `target` to the frame count that covers all requests, so that later ones don't add to the wait.
    fn awaits_intervals(&mut self, target: &mut Option<u64>) -> bool {
        let acknowledged = self.in_flight.acknowledged();
        let target = *target.get_or_insert_with(|| {
            self.controls.extend(self.requested.take_frames());
            acknowledged.saturating_add((self.in_flight.frames() + self.controls.len()) as u64)
        });
        let mut pending = self.controls.iter().chain(self.in_flight.control_frames());
        !self.backlog.closed && acknowledged < target && pending.any(|frame| matches!(frame, MeshControl::Every { .. }))
    }
}

impl Sink<Forwarded> for Remote {
    fn send(self: Arc<Self>, sample: Forwarded) {
        if !self.shared.skip_if_expired(&sample.slice) {
            self.push(sample);
        }
    }

    fn is_stalled(&self) -> bool {
        // The queue has its own policy, and counts the messages for a node that is away.
        false
    }
}
