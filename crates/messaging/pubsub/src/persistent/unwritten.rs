//! The persistent values of this node's clients that are in no file yet, and who waits for them.
//!
//! They are written when somebody waits, so values that nobody asks about cost one write for each topic and save.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_topic::Topic;
use sinew_wire::RefusedRun;
use tokio::sync::Notify;

use crate::confirm::Ack;
use crate::flushes::Unflushed;
use crate::retained::value::Value;

/// With so many topics, the values are written although nobody waits. If the disk hangs, further topics are left to the
/// next save, and whoever waits is told that the values were not written.
const WRITE_AT: usize = 16_384;
const MAX_TOPICS: usize = 4 * WRITE_AT;

/// A disk that hangs must not make the waiters pile up.
const MAX_WAITERS: usize = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct Unwritten {
    is_wanted: AtomicBool,
    batch: Mutex<UnwrittenValues>,
    due: Notify,
}

/// Whoever waits until a value is written.
#[derive(Debug)]
pub(crate) enum Waiter {
    Result(Arc<Ack>),
    /// With the topic of the client's last value.
    Flush(Unflushed, Topic),
}

impl Waiter {
    fn finish(self, is_written: bool) {
        match self {
            Self::Result(ack) => ack.settle_file(is_written),
            Self::Flush(flush, topic) if !is_written => flush.refuse(topic.as_str(), RefusedRun::RetainedFull),
            Self::Flush(..) => {}
        }
    }
}

/// Values to be written together.
#[derive(Debug, Default)]
pub struct UnwrittenValues {
    values: HashMap<Topic, Value>,
    waiters: Vec<Waiter>,
    has_overflowed: bool,
}

impl UnwrittenValues {
    pub(super) fn values(&self) -> impl Iterator<Item = Value> {
        self.values.values().cloned()
    }

    /// Whether there is no record.
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Whether some values are missing, because they were too many.
    pub const fn has_overflowed(&self) -> bool {
        self.has_overflowed
    }

    /// Tells the publishers whether these values and all earlier ones are in a file.
    pub fn finish(self, are_written: bool) {
        self.waiters.into_iter().for_each(|waiter| waiter.finish(are_written));
    }
}

impl Unwritten {
    pub(crate) fn is_wanted(&self) -> bool {
        self.is_wanted.load(Relaxed)
    }

    pub(super) fn want(&self) {
        self.is_wanted.store(true, Relaxed);
    }

    pub(super) async fn due(&self) {
        self.due.notified().await;
    }

    pub(super) fn take(&self) -> UnwrittenValues {
        std::mem::take(&mut self.batch.lock())
    }

    pub(super) fn add(&self, topic: &Topic, value: &Value) {
        let mut batch = self.batch.lock();
        if batch.values.len() < MAX_TOPICS {
            batch.values.insert(topic.clone(), value.clone());
        } else {
            batch.has_overflowed = true;
        }
        if batch.values.len() >= WRITE_AT {
            self.due.notify_one();
        }
    }

    /// Waits for all values that were added before.
    pub(crate) fn wait(&self, waiter: Waiter) {
        let mut batch = self.batch.lock();
        if batch.waiters.len() >= MAX_WAITERS {
            drop(batch);
            return waiter.finish(false);
        }

        batch.waiters.push(waiter);
        self.due.notify_one();
    }
}
