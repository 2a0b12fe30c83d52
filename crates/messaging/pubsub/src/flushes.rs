//! Tells an SDK client what has become of its plain publishes on their way to a disk, so that its flush is true.
//!
//! A pong says only that the messages before its ping were routed. If some of them have yet to be stored or written, the
//! pong follows a [`Control::Storing`], and a [`Control::Stored`] comes later.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_connection::{Outgoing, clock};
use sinew_wire::{Control, RefusedRun};

/// With more pings open, the last ones are answered together.
const MAX_PINGS: usize = 64;

/// A refusal is told at once if it is the first since a ping was answered, and otherwise once in this time.
const REFUSAL_PAUSE: Duration = Duration::from_secs(1);

/// The open publishes of one connection.
#[derive(Debug)]
pub(crate) struct Flushes {
    outgoing: Arc<Outgoing>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The first one has open publishes.
    spans: VecDeque<Span>,
    /// The number of the first span.
    first: u64,
    last_refusal: Option<Instant>,
}

/// The publishes between two pings.
#[derive(Debug, Default)]
struct Span {
    open: usize,
    /// The ping that follows them, once there is one.
    nonce: Option<u64>,
}

/// Keeps the later flushes of a client waiting, until it is dropped.
#[derive(Debug)]
pub(crate) struct Unflushed {
    flushes: Arc<Flushes>,
    /// Not set while it only reports refusals.
    span: OnceLock<u64>,
}

impl Flushes {
    pub(crate) fn new(outgoing: Arc<Outgoing>) -> Arc<Self> {
        Arc::new(Self { outgoing, state: Mutex::default() })
    }

    pub(crate) fn begin(self: &Arc<Self>) -> Unflushed {
        Unflushed { flushes: Arc::clone(self), span: self.enter_span().into() }
    }

    /// Like [`Self::begin`], but no flush waits before [`Unflushed::delay_flushes`].
    pub(crate) fn begin_unawaited(self: &Arc<Self>) -> Unflushed {
        Unflushed { flushes: Arc::clone(self), span: OnceLock::new() }
    }

    fn enter_span(&self) -> u64 {
        let mut state = self.state.lock();
        if state.spans.len() < MAX_PINGS && state.spans.back().is_none_or(|last| last.nonce.is_some()) {
            state.spans.push_back(Span::default());
        }

        let last = state.spans.len() - 1;
        state.spans[last].open += 1;
        state.first + last as u64
    }

    /// Call it just before the pong.
    pub(crate) fn ping(&self, nonce: u64) {
        let mut state = self.state.lock();
        let Some(last) = state.spans.back_mut() else { return state.last_refusal = None };

        last.nonce = last.nonce.max(Some(nonce));
        self.outgoing.control(&Control::Storing { nonce });
    }

    pub(crate) fn refuse(&self, topic: &str, refusal: RefusedRun) {
        let (mut state, now) = (self.state.lock(), clock::now());
        if state.last_refusal.is_none_or(|at| now >= at + REFUSAL_PAUSE) {
            state.last_refusal = Some(now);
            self.outgoing.control(&Control::NotStored { topic: topic.to_owned(), refusal });
        }
    }
}

impl Unflushed {
    pub(crate) fn delay_flushes(&self) {
        self.span.get_or_init(|| self.flushes.enter_span());
    }

    pub(crate) fn refuse(&self, topic: &str, refusal: RefusedRun) {
        self.flushes.refuse(topic, refusal);
    }
}

impl Drop for Unflushed {
    fn drop(&mut self) {
        let Some(span) = self.span.get() else { return };
        let mut state = self.flushes.state.lock();
        let index = (span - state.first) as usize;
        state.spans[index].open -= 1;

        while let Some(&Span { nonce, open: 0, .. }) = state.spans.front() {
            state.spans.pop_front();
            state.first += 1;
            if let Some(nonce) = nonce {
                state.last_refusal = None;
                self.flushes.outgoing.control(&Control::Stored { nonce });
            }
        }
    }
}
