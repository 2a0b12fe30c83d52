//! Builds a subscription from its parameters and the node's limits.

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use sinew_connection::clock;
use sinew_core::{Limits, Queue, SendWindow};
use sinew_wire::{Features, Policy};

use super::{Ping, State, Subscription};
use crate::client::ClientState;
use crate::shared_queue::item::Feed;
use crate::subscriber::{Backlog, Lag, Load, Shared};
use crate::subscription::spec::{Kind, SubscriptionSpec};

impl Subscription {
    pub(crate) fn new(
        key: u64,
        since_version: u64,
        position: u64,
        spec: SubscriptionSpec,
        shared: Arc<Shared>,
        client: Arc<ClientState>,
    ) -> Self {
        let config = &shared.config;
        let buffer = match spec.buffer {
            0 => config.max_queue_messages,
            asked => asked,
        };
        let limits = Limits { messages: buffer, bytes: config.max_queue_bytes };
        let policy = match spec.policy {
            // `offer` implements blocking. After a timeout the queue drops its oldest messages.
            Policy::DropOldest | Policy::Block => sinew_core::Policy::DropOldest,
            Policy::DropNewest => sinew_core::Policy::DropNewest,
            Policy::Latest => sinew_core::Policy::Latest,
        };
        let window = SendWindow::new(spec.window.clamp(1, config.max_window));
        let queue = Queue::new(limits, policy);
        let untaken = spec.group.is_some().then(Box::default);
        let (missed, backlog) = (Lag::default(), Backlog::default());
        let state = State {
            queue,
            replays: Vec::new(),
            window,
            missed,
            has_gap: false,
            backlog,
            unsent: false,
            untaken,
            silent: false,
            ping: Ping::None,
            position,
            filter: (0, true),
            read_at: None,
            absence: None,
            newest: None,
        };
        let feed = client.queue.clone().map(|queue| {
            let is_checked = spec.kind(true) == Kind::Topics;
            (queue, Arc::new(Feed { numbers: Arc::new([spec.number]), group: spec.group.clone(), is_checked }))
        });
        let worker = client.queue.as_ref().map_or(key, |queue| queue.key) % config.workers as u64;
        Self {
            key,
            since_version,
            made: clock::now(),
            worker: (spec.policy != Policy::Block).then_some(worker as u32),
            watches: AtomicBool::new(spec.is_watcher || client.features.contains(Features::WATCHER)),
            spec,
            shared,
            client,
            feed,
            throttle: OnceLock::new(),
            refused_generation: AtomicU64::new(0),
            claimed: AtomicU64::new(0),
            load: Load::default(),
            counted_silent: AtomicBool::new(false),
            is_listed: AtomicBool::new(false),
            suspended: AtomicBool::new(false),
            state: Mutex::new(state),
        }
    }
}
