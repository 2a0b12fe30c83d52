//! What all sessions of a node share to fill their gaps.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use sinew_core::Budget;
use sinew_mqtt::fill::View;
use sinew_mqtt::saved::Clock;
use sinew_observe::{Readings, wall_clock_ms};
use sinew_pubsub::{ClientState, PubSub};
use sinew_replica::serve::Streams;
use sinew_wire::PeerId;

use super::reader::Reader;
use super::shares::Shares;

#[derive(Debug)]
pub(in crate::mqtt) struct Filler {
    pub(super) streams: Streams,
    pub(super) reader: Reader,
    pub(super) shares: Shares,
    /// The view, and how many faults the mesh has had until then.
    state: Mutex<(Arc<View>, u64)>,
    /// Changes with the state, and is cheaper to read.
    pub(super) version: AtomicU64,
    /// The queues of the persistent sessions, by their address.
    pub(super) sessions: Mutex<HashMap<usize, Arc<ClientState>>>,
    pub(super) open_gaps: AtomicU64,
    pub(super) filled: AtomicU64,
    pub(super) failures: AtomicU64,
}

impl Filler {
    pub(in crate::mqtt) fn new(streams: Streams, pubsub: &PubSub, node: PeerId, budget: &Arc<Budget>) -> Arc<Self> {
        let view = View {
            sources: None,
            clock: Clock { now: Instant::now(), unix_ms: wall_clock_ms() },
            is_guess: true,
            settled_ms: 0,
            outage_ms: 0,
        };
        Arc::new(Self {
            reader: Reader::new(&streams, node, budget),
            shares: Shares::new(pubsub, node),
            streams,
            state: Mutex::new((Arc::new(view), 0)),
            version: AtomicU64::new(0),
            sessions: Mutex::default(),
            open_gaps: AtomicU64::new(0),
            filled: AtomicU64::new(0),
            failures: AtomicU64::new(0),
        })
    }

    pub(super) fn state(&self) -> (Arc<View>, u64) {
        self.state.lock().clone()
    }

    /// A session takes the change when it next runs.
    pub(super) fn update(&self, change: impl FnOnce(&mut View, &mut u64)) {
        let (view, faults) = &mut *self.state.lock();
        change(Arc::make_mut(view), faults);
        self.version.fetch_add(1, Ordering::Release);
    }

    /// Tells nodes that have been away what the members of shared subscriptions have claimed and acknowledged.
    pub(in crate::mqtt) async fn repeat_shares(&self) {
        self.shares.repeat().await;
    }

    pub(super) fn wake_sessions(&self) {
        self.sessions.lock().values().for_each(|client| client.wake());
    }

    pub(in crate::mqtt) fn export(self: &Arc<Self>, readings: &Readings) {
        let read = |number: fn(&Self) -> &AtomicU64| {
            let filler = Arc::clone(self);
            move || number(&filler).load(Ordering::Relaxed)
        };

        let help = "MQTT sessions that have yet to fill a gap from the store";
        readings.gauge("mqtt_open_gaps", help, read(|filler| &filler.open_gaps));
        let help = "Messages that MQTT sessions have got from the store";
        readings.counter("mqtt_filled_messages", help, read(|filler| &filler.filled));
        let help = "Reads for MQTT sessions that have failed, and are repeated";
        readings.counter("mqtt_fill_failures", help, read(|filler| &filler.failures));

        let filler = Arc::clone(self);
        let help = "Messages of shared MQTT subscriptions that this node remembers as acknowledged";
        readings.gauge("mqtt_shared_acknowledgements", help, move || filler.shares.acknowledged.lock().count() as u64);
    }
}
