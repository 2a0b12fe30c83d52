//! A [`Pacer`] in front of a subscriber's queue, with its timer, its bound and its metrics.

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hashbrown::DefaultHashBuilder;
use parking_lot::Mutex;
use sinew_core::{Batch, Interval, Paced, Pacer};
use sinew_topic::Topic;
use sinew_wire::Headers;

use crate::attention::timers::{Timed, TimerKey, now};
use crate::run::{Run, Slice};
use crate::subscriber::{Backlog, Shared};

/// How often a stalled subscriber is checked for room.
const STALLED_RETRY: Duration = Duration::from_millis(20);

/// The most messages that one timer event releases while it holds the lock.
const RELEASE_BATCH: usize = 512;

/// The topic and a hash of the `key` header, which may be kilobytes long.
type Key = (Topic, Option<u64>);

/// The subscriber behind a throttle.
pub(crate) trait Sink<B>: Send + Sync {
    /// Queues a message without waiting.
    fn send(self: Arc<Self>, sample: B);

    /// Whether the subscriber is behind. Due messages then stay in the throttle, where newer ones replace them.
    fn is_stalled(&self) -> bool;
}

/// Thins the messages for one subscription, or for one pattern of another node.
///
/// It tracks at most `max_keys` topics, and uses no more memory than remains free. Beyond that, the topic that is due
/// next leaves early. Its lock is taken before that of the subscriber's queue.
#[derive(Debug)]
pub(crate) struct Throttle<B> {
    this: Weak<Self>,
    sink: Weak<dyn Sink<B>>,
    shared: Arc<Shared>,
    max_keys: usize,
    hasher: DefaultHashBuilder,
    /// The pacer's interval. It becomes 0 only after the held messages were sent, so that none is overtaken.
    every: AtomicU32,
    state: Mutex<State<B>>,
}

#[derive(Debug)]
struct State<B> {
    pacer: Pacer<Key, B>,
    timer: Option<TimerKey>,
    /// Its part of the gauge `thinning_topics`.
    counted: usize,
    memory: Backlog,
}

impl<B: Batch + Send + 'static> Throttle<B> {
    /// A throttle with the interval 0.
    pub(crate) fn new<S: Sink<B> + 'static>(sink: &Arc<S>, max_keys: usize, shared: &Arc<Shared>) -> Arc<Self> {
        let state = State { pacer: Pacer::new(Interval::ZERO), timer: None, counted: 0, memory: Backlog::default() };
        Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            sink: Arc::<S>::downgrade(sink),
            shared: Arc::clone(shared),
            max_keys,
            hasher: DefaultHashBuilder::default(),
            every: AtomicU32::new(0),
            state: Mutex::new(state),
        })
    }

    pub(crate) fn every(&self) -> Interval {
        Interval::from_millis(self.every.load(Ordering::Acquire)).unwrap_or_default()
    }

    pub(crate) fn set_every(&self, every: Interval) {
        let mut state = self.state.lock();
        state.pacer.set_every(every);
        self.evict_while(&mut state, |_| every.is_zero());
        self.every.store(every.millis(), Ordering::Release);
        self.release(&mut state);
    }

    /// Takes a slice for `recipients` subscriptions and returns the number of messages skipped. Returns `None` if the
    /// slice must be delivered in full, because it is acked or the interval is 0.
    #[inline(never)]
    pub(crate) fn thin(&self, slice: &Slice, recipients: u64, wrap: impl Fn(Slice) -> B) -> Option<u64> {
        if slice.is_acked() {
            self.supersede(slice);
            return None;
        }
        let mut state = Some(self.state.lock()).filter(|state| !state.pacer.every().is_zero())?;
        // A report can't wait for the interval, and a skipped message is no loss.
        slice.reported().inspect(|ack| ack.delivered(slice.messages() as u64 * recipients));
        let (now, budget, mut skipped) = (now(), &self.shared.budget, slice.messages() as u64);
        self.for_each_sample(slice, |key, sample| {
            match state.pacer.offer(key, wrap(sample.requeued().unpinned(budget)), now) {
                Paced::Pass(sample) => self.send(sample),
                Paced::Held => {}
                Paced::Replaced => return,
            }
            skipped -= 1;
        });
        let is_full = |pacer: &Pacer<Key, B>| {
            let held = pacer.held_bytes() + pacer.keys() * Run::OVERHEAD;
            pacer.keys() > self.max_keys || held + pacer.memory() > budget.free()
        };
        let evicted = self.evict_while(&mut state, is_full);
        self.shared.metrics.thinning_evicted.inc_by(evicted);
        self.shared.metrics.thinned.inc_by(skipped);
        self.update(&mut state, now);
        Some(skipped)
    }

    /// Discards the held messages that would arrive after a newer slice, which takes another path.
    pub(crate) fn supersede(&self, slice: &Slice) {
        let mut state = self.state.lock();
        self.for_each_sample(slice, |key, _| {
            if state.pacer.take(&key).is_some() {
                self.shared.metrics.thinned.inc();
            }
        });
    }

    /// Sends all held messages now.
    pub(crate) fn flush(&self) {
        let mut state = self.state.lock();
        self.evict_while(&mut state, |_| true);
        self.update(&mut state, now());
    }

    /// Takes all held messages.
    pub(crate) fn take_all(&self) -> Vec<B> {
        let mut state = self.state.lock();
        let held = (0..state.pacer.keys()).filter_map(|_| state.pacer.evict()).collect();
        self.update(&mut state, now());
        held
    }

    /// Discards all held messages, when the subscription ends.
    pub(crate) fn clear(&self) {
        self.shared.metrics.thinned.inc_by(self.take_all().len() as u64);
    }

    /// Visits the messages that could be sent: the first and the last of each sequence with the same key.
    fn for_each_sample(&self, slice: &Slice, mut visit: impl FnMut(Key, Slice)) {
        if !slice.is_mixed() {
            return self.for_each_sample_of_topic(slice, &mut visit);
        }
        for part in slice.clone().unmixed(&self.shared.budget) {
            self.for_each_sample_of_topic(&part, &mut visit);
        }
    }

    fn for_each_sample_of_topic(&self, slice: &Slice, visit: &mut impl FnMut(Key, Slice)) {
        let mut visit_ends = |key, mut same_key: Slice| {
            if same_key.messages() > 1 {
                visit((slice.run().topic.clone(), key), same_key.split_front(1));
            }
            visit((slice.run().topic.clone(), key), same_key.last());
        };
        if !slice.run().any_headers {
            return visit_ends(None, slice.clone());
        }
        let key_of = |headers| Some(self.hasher.hash_one(Headers::decode(headers).ok()?.get("key")?));
        let mut singles = slice.singles().map(|(single, entry)| (key_of(entry.headers), single)).peekable();
        while let Some((key, mut same_key)) = singles.next() {
            while let Some((_, next)) = singles.next_if(|(next, _)| *next == key) {
                let _adjacent = same_key.join(next);
            }
            visit_ends(key, same_key);
        }
    }

    fn evict_while(&self, state: &mut State<B>, condition: impl Fn(&Pacer<Key, B>) -> bool) -> u64 {
        let keys = state.pacer.keys();
        while state.pacer.keys() > 0 && condition(&state.pacer) {
            if let Some(sample) = state.pacer.evict() {
                self.send(sample);
            }
        }
        (keys - state.pacer.keys()) as u64
    }

    fn send(&self, sample: B) {
        if let Some(sink) = self.sink.upgrade() {
            sink.send(sample);
        }
    }

    /// Sends the messages that are due, and restarts the timer.
    fn release(&self, state: &mut State<B>) {
        let now = now();
        self.shared.timers.cancel(state.timer.take());
        if self.sink.upgrade().is_some_and(|sink| sink.is_stalled()) {
            return self.update(state, now + STALLED_RETRY);
        }
        std::iter::from_fn(|| state.pacer.pop_due(now)).take(RELEASE_BATCH).for_each(|sample| self.send(sample));
        self.update(state, now);
    }

    /// Updates the gauge and the charged memory, and starts the timer if it is not running. A running timer is early
    /// enough, because a new message is due no sooner than the older ones.
    fn update(&self, state: &mut State<B>, earliest: Instant) {
        let keys = state.pacer.keys();
        if keys != state.counted {
            self.shared.metrics.thinning_topics.inc_by(keys as i64 - state.counted as i64);
            state.counted = keys;
            state.memory.charge(state.pacer.memory(), &self.shared.budget);
        }
        if state.timer.is_none()
            && let Some(at) = state.pacer.deadline(earliest)
        {
            state.timer = Some(self.shared.timers.start(at.max(earliest), Weak::<Self>::clone(&self.this)));
        }
    }
}

impl<B: Batch + Send + 'static> Timed for Throttle<B> {
    fn fire(&self) {
        self.release(&mut self.state.lock());
    }
}

impl<B> Drop for Throttle<B> {
    fn drop(&mut self) {
        let state = self.state.get_mut();
        self.shared.timers.cancel(state.timer);
        self.shared.metrics.thinning_topics.dec_by(state.counted as i64);
    }
}
