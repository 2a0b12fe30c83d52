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
    /// Set while it is paused: the entry bytes that may still be published. One message may overdraw them.
    credit: Option<i64>,
    /// Keeps the waiting publishes in order.
    turn: Arc<Semaphore>,
}

impl Pauses {
    pub(crate) fn set(&mut self, patterns: Vec<Pattern>) {
        self.lanes.iter_mut().filter(|lane| !patterns.contains(&lane.pattern)).for_each(|lane| lane.credit = None);
        self.lanes.retain(|lane| lane.credit.is_some() || lane.has_waiters());

        for pattern in patterns {
            match self.lanes.iter_mut().find(|lane| lane.pattern == pattern) {
                Some(lane) => lane.credit = lane.credit.or(Some(0)),
                None => self.lanes.push(Lane { pattern, credit: Some(0), turn: Arc::new(Semaphore::new(1)) }),
            }
        }
    }

    pub(crate) fn add_credit(&mut self, pattern: &str, bytes: u64) {
        for lane in self.lanes.iter_mut().filter(|lane| lane.pattern.as_str() == pattern) {
            lane.credit = lane.credit.map(|credit| credit.saturating_add_unsigned(bytes));
        }
    }

    /// Charges a message to the paused patterns that match its topic.
    #[inline]
    pub(crate) fn spend(&mut self, topic: &str, bytes: usize) {
        for lane in self.lanes.iter_mut().filter(|lane| lane.pattern.matches(topic)) {
            lane.credit = lane.credit.map(|credit| credit.saturating_sub_unsigned(bytes as u64));
        }
    }

    /// Whether a publish on this topic has to wait for credit, or for the end of a pause.
    #[inline]
    pub(crate) fn is_paused(&self, topic: &str) -> bool {
        self.lanes.iter().any(|lane| lane.is_spent() && lane.pattern.matches(topic))
    }

    /// Where a publish on this topic has to queue, because of a pause or behind others that have waited for one.
    pub(crate) fn queue_for(&self, topic: &str) -> Option<Arc<Semaphore>> {
        let mut lanes = self.lanes.iter().filter(|lane| lane.is_spent() || lane.has_waiters());
        lanes.find(|lane| lane.pattern.matches(topic)).map(|lane| Arc::clone(&lane.turn))
    }
}

impl Lane {
    fn is_spent(&self) -> bool {
        self.credit.is_some_and(|credit| credit <= 0)
    }

    fn has_waiters(&self) -> bool {
        Arc::strong_count(&self.turn) > 1
    }
}
