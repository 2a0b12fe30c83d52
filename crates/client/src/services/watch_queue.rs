use std::collections::VecDeque;
use std::task::Waker;

use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_wire::Control;

use crate::error::services::WatchError;

/// The limit on queued changes. Beyond it the queue is cleared, and the watch restarts at the next poll.
const MAX_WAITING: usize = 16_384;

/// The unread changes of one watch: each service once, with its latest instance count.
#[derive(Debug)]
pub(crate) struct WatchQueue {
    pub(crate) prefix: String,
    pub(crate) state: Mutex<QueueState>,
}

#[derive(Debug, Default)]
pub(crate) struct QueueState {
    /// The watch's number at the node. A restart picks a new one, so that stale frames are ignored.
    pub(crate) request: u32,
    pub(crate) waiting: HashMap<String, u32>,
    pub(crate) order: VecDeque<String>,
    /// Yield `Resync` before the queued changes.
    pub(crate) resync: bool,
    /// This queue or the node's has overflowed: restart at the next poll.
    pub(crate) restart: bool,
    pub(crate) ended: Option<WatchError>,
    pub(crate) waker: Option<Waker>,
}

impl QueueState {
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    fn reset(&mut self, restart: bool) {
        self.waiting = HashMap::new();
        self.order = VecDeque::new();
        self.restart = restart;
        self.wake();
    }
}

impl WatchQueue {
    pub(crate) fn new(prefix: String) -> Self {
        Self { prefix, state: Mutex::default() }
    }

    pub(crate) fn request(&self) -> u32 {
        self.state.lock().request
    }

    /// Gives the watch a number, and returns the frame that starts it at the node. `resync` discards the queued
    /// changes.
    pub(crate) fn begin(&self, request: u32, resync: bool) -> Control {
        let mut state = self.state.lock();
        (state.request, state.resync) = (request, resync);
        state.reset(false);
        Control::WatchServices { request, prefix: self.prefix.clone() }
    }

    /// Queues a change. Returns `false` if the queue has overflowed and the watch has to restart.
    pub(crate) fn changed(&self, name: String, instances: u32) -> bool {
        let mut state = self.state.lock();
        if let Some(waiting) = state.waiting.get_mut(&name) {
            *waiting = instances;
            return true;
        }
        if state.waiting.len() >= MAX_WAITING {
            state.reset(true);
            return false;
        }
        state.order.push_back(name.clone());
        state.waiting.insert(name, instances);
        state.wake();
        true
    }

    /// Records an overflow at the node.
    pub(crate) fn overflowed(&self) {
        self.state.lock().reset(true);
    }

    pub(crate) fn end(&self, reason: WatchError) {
        let mut state = self.state.lock();
        state.ended.get_or_insert(reason);
        state.wake();
    }
}
