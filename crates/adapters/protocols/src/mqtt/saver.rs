//! Keeps the record of one session up to date.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_mqtt::saved::{Link, Record, Status};
use sinew_mqtt::{MqttCodec, Progress};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::key::Key;
use super::records::{Records, clock};

/// Dropping it leaves the record in place, for the next start of the node.
#[derive(Debug)]
pub(super) struct Saver {
    records: Arc<Records>,
    key: Key,
    /// That of the record, if there is one.
    serial: Option<u64>,
    pub(super) status: Status,
    saved: Progress,
    /// New subscriptions are not saved before this time. All are encoded each time, and a client may have 100,000.
    pause_until: Instant,
    _writer: TaskTrackerToken,
}

impl Saver {
    pub(super) fn new(records: &Arc<Records>, key: Key, status: Status) -> Self {
        Self {
            records: Arc::clone(records),
            key,
            serial: None,
            status,
            saved: Progress::default(),
            pause_until: Instant::now(),
            _writer: records.writers.token(),
        }
    }

    pub(super) const fn key(&self) -> &Key {
        &self.key
    }

    /// The key changes when the access list learns the client's password. Call [`Self::save`] next.
    pub(super) fn set_key(&mut self, key: &Key) {
        if self.key != *key {
            self.remove();
            self.key = key.clone();
        }
    }

    /// A record with the status and the state, but without the stored messages.
    pub(super) fn head(&self, codec: &MqttCodec) -> Record {
        let mut head = Record::new(self.status.clone(), codec.state(self.status.link == Link::Connected, clock()));
        codec.save_history(&mut head);
        head
    }

    /// Saves all of the session.
    pub(super) fn save(&mut self, codec: &MqttCodec) {
        if !codec.needs_saving() {
            return self.remove();
        }
        let mut head = self.head(codec);
        // So one session saves at most 1 MB a second.
        self.pause_until = Instant::now() + Duration::from_micros(head.state_bytes() as u64);
        self.saved = codec.progress();
        match self.serial {
            Some(serial) => self.records.update(&self.key, serial, |record| {
                record.set_head(head);
                codec.save_messages(record);
            }),
            None => {
                codec.save_messages(&mut head);
                self.serial = Some(self.records.insert(&self.key, head));
            }
        }
    }

    /// Saves the changes of a persistent session's subscriptions and stored messages.
    #[inline]
    pub(super) fn follow(&mut self, codec: &MqttCodec, now: Instant) {
        let Some(serial) = self.serial else { return };
        if self.deadline(codec).is_some_and(|at| at <= now) {
            return self.save(codec);
        }
        let stored = codec.progress().stored;
        if stored != self.saved.stored {
            self.saved.stored = stored;
            self.records.update(&self.key, serial, |record| codec.save_messages(record));
        }
    }

    /// When to call [`Self::follow`] at the latest.
    #[inline]
    pub(super) fn deadline(&self, codec: &MqttCodec) -> Option<Instant> {
        let is_due = !codec.session_expiry().is_zero() && codec.progress().subscriptions != self.saved.subscriptions;
        is_due.then_some(self.pause_until)
    }

    pub(super) fn remove(&mut self) {
        if let Some(serial) = self.serial.take() {
            self.records.remove(&self.key, serial);
        }
    }
}
