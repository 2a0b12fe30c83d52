//! The patterns on which the node has paused this client, because subscribers with the policy `block` are behind.

use std::sync::Arc;

use sinew_topic::Pattern;
use tokio::sync::Semaphore;

#[derive(Debug, Default)]
pub(crate) struct Pauses {
    lanes: Vec<Lane>,
}

/// It outlasts its pause while publishes wait in it.
#[derive(Debug)]
struct Lane {
    pattern: Pattern,
    is_paused: bool,
    /// Keeps the waiting publishes in order.
    turn: Arc<Semaphore>,
}

impl Pauses {
    pub(crate) fn set(&mut self, patterns: Vec<Pattern>) {
        self.lanes.retain(Lane::has_waiters);
        self.lanes.iter_mut().for_each(|lane| lane.is_paused = false);

        for pattern in patterns {
            match self.lanes.iter_mut().find(|lane| lane.pattern == pattern) {
                Some(lane) => lane.is_paused = true,
                None => self.lanes.push(Lane { pattern, is_paused: true, turn: Arc::new(Semaphore::new(1)) }),
            }
        }
    }

    #[inline]
    pub(crate) fn is_paused(&self, topic: &str) -> bool {
        self.lanes.iter().any(|lane| lane.is_paused && lane.pattern.matches(topic))
    }

    /// Where a publish on this topic has to queue, because of a pause or behind others that have waited for one.
    pub(crate) fn queue_for(&self, topic: &str) -> Option<Arc<Semaphore>> {
        let mut lanes = self.lanes.iter().filter(|lane| lane.is_paused || lane.has_waiters());
        lanes.find(|lane| lane.pattern.matches(topic)).map(|lane| Arc::clone(&lane.turn))
    }
}

impl Lane {
    fn has_waiters(&self) -> bool {
        Arc::strong_count(&self.turn) > 1
    }
}
