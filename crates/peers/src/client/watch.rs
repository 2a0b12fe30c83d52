//! Looks after all clients: one task for all of them, which adds two counts to what a message costs.
//!
//! A client is looked at every [`LOOK`] while something is under way with it, and else in a pass over all clients every
//! [`PASS`]. A session has no timer of its own for this, and wakes only when there is something to do.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_link::Signs;
use sinew_pubsub::Outbox;
use sinew_wire::Control;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use tokio_util::task::AbortOnDropHandle;

use crate::client::config::GatewayConfig;
use crate::client::idle::{Due, Idle, Patience};
use crate::client::vital::{Kind, LOOK, PASS, Seen, Turn, Vital};

/// Clients that are looked at before other tasks have their turn.
const PORTION: usize = 1_000;

/// Hosts that are asked at once whether a port is closed: a socket each.
const MAX_ASKED: usize = 128;

/// Clients whose ports a full node asks for, those that were silent for longest first, and the least time from one such search to
/// the next.
const SEARCHED: usize = 256;
const SEARCH_PAUSE: Duration = Duration::from_millis(500);

/// The clients that are looked after.
#[derive(Debug)]
pub(crate) struct Watch {
    shared: Arc<Shared>,
    /// Runs since the first client came.
    task: Mutex<Option<AbortOnDropHandle<()>>>,
    searched: tokio::sync::Mutex<Option<Search>>,
}

#[derive(Debug)]
struct Shared {
    all: Mutex<Vec<Arc<Watched>>>,
    /// Those with whom something is under way.
    active: Mutex<Vec<Arc<Watched>>>,
    came: Notify,
    knocks: Arc<Semaphore>,
    patience: Patience,
}

/// The last search for dead clients.
#[derive(Debug, Clone, Copy)]
struct Search {
    begun: Instant,
    found: bool,
}

/// What a session and the task that looks after it know of each other.
#[derive(Debug)]
pub(crate) struct Watched {
    shared: Weak<Shared>,
    outbox: Arc<Outbox>,
    signs: Signs,
    /// Writes to the link so far. Counted by its writer only.
    writes: AtomicU64,
    /// How often its session has paused with frames left to handle.
    behind: AtomicU64,
    /// It is among those that are active, or about to be.
    is_active: AtomicBool,
    /// It is a member of a queue group.
    pub(crate) shares: AtomicBool,
    /// Credit is kept back until there is more of it.
    owes: AtomicBool,
    port: AtomicU8,
    known: Mutex<Known>,
    state: Mutex<State>,
    news: Notify,
    ended: AtomicBool,
}

/// What is known of the port of a client.
const OPEN: u8 = 0;
const ASKED: u8 = 1;
const CLOSED: u8 = 2;

/// What was seen of a client when it was looked at last.
#[derive(Debug)]
struct Known {
    vital: Vital,
    writes: u64,
    bytes: u64,
    room: u64,
    received: Option<u64>,
    idle: Idle,
}

/// How a client is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct State {
    /// It does not answer.
    pub(crate) silent: bool,
    /// It is gone, after so long without a sign of life.
    pub(crate) gone: Option<Duration>,
    /// Nothing was read from it for as long as a link may be idle.
    pub(crate) idle: bool,
}

/// A session's hold on [`Watched`]: with it ends the watch.
#[derive(Debug)]
pub(crate) struct Watching(Arc<Watched>);

impl std::ops::Deref for Watching {
    type Target = Watched;

    fn deref(&self) -> &Watched {
        &self.0
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        self.0.ended.store(true, Relaxed);
    }
}

impl Watch {
    pub(crate) fn new(config: &GatewayConfig) -> Self {
        let shared = Shared {
            all: Mutex::default(),
            active: Mutex::default(),
            came: Notify::new(),
            knocks: Arc::new(Semaphore::new(MAX_ASKED)),
            patience: Patience::new(config.keep_alive, config.idle_timeout, PASS),
        };
        Self { shared: Arc::new(shared), task: Mutex::default(), searched: tokio::sync::Mutex::default() }
    }

    /// Looks after one more client. Must be called in a tokio runtime.
    pub(crate) fn begin(&self, outbox: Arc<Outbox>, signs: Signs) -> Watching {
        let known = Known {
            vital: Vital::new(Instant::now()),
            writes: 0,
            bytes: 0,
            room: 0,
            received: signs.received(),
            idle: Idle::default(),
        };
        let watched = Arc::new(Watched {
            shared: Arc::downgrade(&self.shared),
            outbox,
            signs,
            writes: AtomicU64::new(0),
            behind: AtomicU64::new(0),
            is_active: AtomicBool::new(false),
            shares: AtomicBool::new(false),
            owes: AtomicBool::new(false),
            port: AtomicU8::new(OPEN),
            known: Mutex::new(known),
            state: Mutex::default(),
            news: Notify::new(),
            ended: AtomicBool::new(false),
        });
        self.shared.all.lock().push(Arc::clone(&watched));
        self.shared.came.notify_one();
        let start = || AbortOnDropHandle::new(tokio::spawn(look_after(Arc::clone(&self.shared))));
        self.task.lock().get_or_insert_with(start);
        Watching(watched)
    }

    /// Has all sessions look whether the node drains.
    pub(crate) fn wake_all(&self) {
        self.shared.all.lock().iter().for_each(|watched| watched.news.notify_one());
    }

    /// Looks at once for clients over QUIC whose process is dead, which their silence alone would show later. Returns whether
    /// there are any: their sessions are about to end.
    pub(crate) async fn find_dead(&self) -> bool {
        let came = Instant::now();
        let mut searched = self.searched.lock().await;
        if let Some(last) = *searched {
            if last.begun >= came {
                return last.found;
            }
            tokio::time::sleep_until((last.begun + SEARCH_PAUSE).into()).await;
        }
        let begun = Instant::now();
        let mut asked = JoinSet::new();
        for watched in self.shared.most_silent(begun) {
            let knocks = Arc::clone(&self.shared.knocks);
            asked.spawn(async move {
                let _permit = knocks.acquire().await;
                // What it sent before the probe must not count as a sign of life that refutes the probe.
                watched.look(&knocks, Instant::now());
                watched.knock().await
            });
        }
        let mut found = false;
        while let Some(closed) = asked.join_next().await {
            found |= closed.unwrap_or_default();
        }
        *searched = Some(Search { begun, found });
        found
    }
}

impl Watching {
    /// For the writer of the link.
    pub(crate) fn written(&self) -> impl Fn() + Send + use<> {
        let watched = Arc::clone(&self.0);
        move || {
            watched.writes.store(watched.writes.load(Relaxed) + 1, SeqCst);
            watched.stir();
        }
    }

    /// Credit is kept back: [`Watched::news`] tell soon that it is to be returned.
    pub(crate) fn owe(&self) {
        self.0.owes.store(true, SeqCst);
        self.0.stir();
    }
}

impl Watched {
    /// Waits until there may be something new in [`Watched::state`], or credit is to be returned, or the node drains. Cancel
    /// safe.
    pub(crate) async fn news(&self) {
        self.news.notified().await;
    }

    /// The session has frames of the client left to handle. The answer to a ping waits behind them, so this is no silence.
    pub(crate) fn note_backlog(&self) {
        self.behind.fetch_add(1, Relaxed);
    }

    /// Changes whenever the client was heard.
    fn progress(&self) -> u64 {
        self.signs.bytes() + self.behind.load(Relaxed)
    }

    pub(crate) fn state(&self) -> State {
        *self.state.lock()
    }

    fn tell(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock());
        self.news.notify_one();
    }

    /// Has it looked at soon. Whoever changes what a look takes into account does so before: a look clears the flag first.
    fn stir(self: &Arc<Self>) {
        if !self.is_active.load(SeqCst)
            && !self.is_active.swap(true, SeqCst)
            && let Some(shared) = self.shared.upgrade()
        {
            shared.active.lock().push(Arc::clone(self));
        }
    }

    fn look(self: &Arc<Self>, knocks: &Arc<Semaphore>, now: Instant) {
        if self.ended.load(Relaxed) {
            return;
        }
        self.is_active.store(false, SeqCst);
        let mut known = self.known.lock();
        let wrote = replaced(&mut known.writes, self.writes.load(SeqCst));
        let heard = replaced(&mut known.bytes, self.progress())
            | replaced(&mut known.room, self.signs.made_room())
            | replaced(&mut known.received, self.signs.received());
        let closed = self.port.load(SeqCst) == CLOSED;
        if closed && heard {
            self.port.store(OPEN, SeqCst);
        }
        let kind = Kind {
            tells: known.received.is_some(),
            shares: self.shares.load(Relaxed),
            local: closed && self.signs.is_local(),
        };
        match known.vital.look(Seen { heard, wrote, closed }, kind, now) {
            None => {}
            Some(Turn::Ask) => self.outbox.control(&Control::Ping { nonce: 0 }),
            Some(Turn::Silent) => self.tell(|state| state.silent = true),
            Some(Turn::Back) => self.tell(|state| state.silent = false),
            Some(Turn::Gone(silence)) => self.tell(|state| state.gone = Some(silence)),
        }
        if kind.tells && known.vital.is_asked() {
            self.ask_port(knocks);
        }
        if known.vital.is_open() {
            self.stir();
        }
        drop(known);
        if self.owes.swap(false, SeqCst) {
            self.news.notify_one();
        }
    }

    /// Asks its host whether the port is closed, unless that is known or too many are being asked: then a later look does.
    fn ask_port(self: &Arc<Self>, knocks: &Arc<Semaphore>) {
        if self.port.load(SeqCst) != OPEN {
            return;
        }
        let Ok(permit) = Arc::clone(knocks).try_acquire_owned() else { return };
        let watched = Arc::clone(self);
        tokio::spawn(async move {
            watched.knock().await;
            drop(permit);
        });
    }

    /// Asks its host whether the port is closed: the process is dead then.
    async fn knock(self: &Arc<Self>) -> bool {
        // Also while another probe is under way: that may have been sent before the process died.
        let _was_open = self.port.compare_exchange(OPEN, ASKED, SeqCst, SeqCst);
        let closed = self.signs.is_port_closed().await;
        if closed {
            self.port.store(CLOSED, SeqCst);
            self.stir();
        } else {
            let _was_asked = self.port.compare_exchange(ASKED, OPEN, SeqCst, SeqCst);
        }
        closed
    }

    /// What is due once in a [`PASS`].
    fn pass(self: &Arc<Self>, patience: Patience) {
        let mut known = self.known.lock();
        let due = known.idle.pass(self.progress(), self.writes.load(Relaxed), patience);
        let tells = known.received.is_some();
        drop(known);
        match due {
            None => {}
            Some(Due::Ping) => self.outbox.control(&Control::Ping { nonce: 0 }),
            Some(Due::Close) => self.tell(|state| state.idle = true),
        }
        // An idle one is heard too: its transport says something every few seconds.
        if tells {
            self.stir();
        }
    }
}

impl Shared {
    /// Whether there are no clients. Gives back the memory that many have needed.
    fn is_empty(&self) -> bool {
        let mut all = self.all.lock();
        if all.is_empty() {
            *all = Vec::new();
        }
        all.is_empty()
    }

    /// A portion of the pass over all clients, from this one on. Returns whether there are more.
    fn pass(&self, from: &mut usize) -> bool {
        let mut all = self.all.lock();
        for _ in 0..PORTION {
            let Some(watched) = all.get(*from) else { return false };
            if watched.ended.load(Relaxed) {
                all.swap_remove(*from);
            } else {
                watched.pass(self.patience);
                *from += 1;
            }
        }
        true
    }

    /// Clients over QUIC, those first that have said nothing for longest.
    fn most_silent(&self, now: Instant) -> Vec<Arc<Watched>> {
        let all = self.all.lock().clone();
        let mut silent: Vec<(Duration, Arc<Watched>)> = Vec::new();
        for watched in all {
            let known = watched.known.lock();
            let received = watched.signs.received();
            if received.is_some() && !watched.ended.load(Relaxed) {
                let silence = if received == known.received { known.vital.silence(now) } else { Duration::ZERO };
                drop(known);
                silent.push((silence, watched));
            }
        }
        silent.sort_unstable_by_key(|(silence, _)| std::cmp::Reverse(*silence));
        silent.truncate(SEARCHED);
        silent.into_iter().map(|(_, watched)| watched).collect()
    }
}

fn replaced<T: PartialEq>(old: &mut T, new: T) -> bool {
    let changed = *old != new;
    *old = new;
    changed
}

async fn look_after(shared: Arc<Shared>) {
    let [mut looks, mut passes] = [LOOK, shared.patience.interval].map(tokio::time::interval);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    passes.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        if shared.is_empty() {
            shared.came.notified().await;
            looks.reset();
            passes.reset();
        }
        tokio::select! {
            _ = passes.tick() => {
                let mut from = 0;
                while shared.pass(&mut from) {
                    tokio::task::yield_now().await;
                }
            }
            _ = looks.tick() => {
                let now = Instant::now();
                let active = std::mem::take(&mut *shared.active.lock());
                for portion in active.chunks(PORTION) {
                    portion.iter().for_each(|watched| watched.look(&shared.knocks, now));
                    tokio::task::yield_now().await;
                }
            }
        }
    }
}
