//! Wakes the requests that wait for one stream, or for one consumer.

use std::hash::Hash;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::host::HashMap;

/// It drops the keys that nobody waits for before it grows, so the open requests bound it.
#[derive(Debug)]
pub(super) struct Signals<K>(Mutex<HashMap<K, watch::Sender<()>>>);

impl<K: Hash + Eq> Signals<K> {
    pub(super) fn new() -> Self {
        Self(Mutex::default())
    }

    /// Signals the changes after this call.
    pub(super) fn subscribe(&self, key: K) -> watch::Receiver<()> {
        let mut signals = self.0.lock();
        if signals.len() == signals.capacity() {
            signals.retain(|_, signal| !signal.is_closed());
            let in_use = signals.len();
            signals.reserve(in_use);
        }
        signals.entry(key).or_default().subscribe()
    }

    pub(super) fn wake(&self, key: &K) {
        if let Some(signal) = self.0.lock().get(key) {
            let _nobody_waits = signal.send(());
        }
    }

    pub(super) fn wake_all(&self) {
        self.0.lock().retain(|_, signal| signal.send(()).is_ok());
    }
}
