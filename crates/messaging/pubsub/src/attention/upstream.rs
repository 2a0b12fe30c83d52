//! Which nodes thin which patterns for this one.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_core::Interval;
use sinew_topic::Pattern;

use crate::attention::timers::now;
use crate::interest::InterestFeed;
use crate::node::Remote;

/// How long an interval outlives the last subscription to its pattern. Resetting it at once would let the sources run
/// at full rate until their nodes learn that the pattern is gone.
const LINGER: Duration = Duration::from_secs(10);

/// The nodes that have sent more messages than were wanted. They get every change of the pattern's shortest interval.
///
/// An entry ends only after the interval 0 was sent. Otherwise a node would keep thinning for later subscribers.
#[derive(Debug, Default)]
pub(crate) struct Upstream(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    nodes: HashMap<Pattern, Vec<Weak<Remote>>>,
    /// When each pattern without subscriptions lost its last one.
    unused: HashMap<Pattern, Instant>,
}

impl Upstream {
    /// Sends a node the pattern's interval, now and at each change.
    pub(crate) fn add(&self, pattern: &Pattern, remote: &Arc<Remote>, interest: &InterestFeed) {
        let mut state = self.0.lock();
        let Some(every) = interest.shortest(pattern) else { return };
        let nodes = state.nodes.entry(pattern.clone()).or_default();
        if !nodes.iter().any(|node| node.as_ptr() == Arc::as_ptr(remote)) {
            nodes.retain(|node| node.strong_count() > 0);
            nodes.push(Arc::downgrade(remote));
            remote.request_interval(pattern, every);
        }
    }

    /// Call it after any change of the subscriptions to a pattern.
    pub(crate) fn update(&self, pattern: &Pattern, interest: &InterestFeed) {
        let State { nodes, unused } = &mut *self.0.lock();
        let Some(nodes) = nodes.get(pattern) else { return };
        // Read under our lock, so that concurrent changes are sent in their order.
        if let Some(every) = interest.shortest(pattern) {
            unused.remove(pattern);
            request(nodes, pattern, every);
        } else {
            unused.entry(pattern.clone()).or_insert_with(now);
        }
    }

    /// Resets the patterns that have been unused for [`LINGER`].
    pub(crate) fn expire(&self, now: Instant) {
        let State { nodes, unused } = &mut *self.0.lock();
        for (pattern, _) in unused.extract_if(|_, since| *since + LINGER <= now) {
            request(&nodes.remove(&pattern).unwrap_or_default(), &pattern, Interval::ZERO);
        }
    }
}

fn request(nodes: &[Weak<Remote>], pattern: &Pattern, every: Interval) {
    nodes.iter().filter_map(Weak::upgrade).for_each(|remote| remote.request_interval(pattern, every));
}
