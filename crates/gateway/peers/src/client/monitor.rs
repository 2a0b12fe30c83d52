//! One task checks the liveness of all clients. The message path only increments two counters for it.
//!
//! A client is checked every [`CHECK_INTERVAL`] while it is active, and otherwise every [`PASS_INTERVAL`]. Sessions
//! need no timers of their own, and wake only when a check has a result for them.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_connection::{Outgoing, clock};
use sinew_link::Signs;
use sinew_wire::Control;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

use crate::client::config::GatewayConfig;
use crate::client::idle::{Due, Idle, IdleLimits};
use crate::client::liveness::{CHECK_INTERVAL, ClientKind, ClientLiveness, PASS_INTERVAL, Seen, Verdict};

/// Clients checked before the task yields.
const PORTION: usize = 1_000;

/// Concurrent port probes. Each needs a socket.
const MAX_PROBES: usize = 128;

/// How many clients a full node probes in one search for dead ones, and the least time between two searches.
const SEARCHED: usize = 256;
const SEARCH_PAUSE: Duration = Duration::from_millis(500);

/// The handle of the monitoring task.
#[derive(Debug)]
pub(crate) struct Monitor {
    shared: Arc<Shared>,
    /// Started with the first client.
    task: Mutex<Option<AbortOnDropHandle<()>>>,
    searched: tokio::sync::Mutex<Option<Search>>,
}

#[derive(Debug)]
struct Shared {
    all: Mutex<Vec<Arc<Monitored>>>,
    /// The clients to check at the next tick.
    active: Mutex<Vec<Arc<Monitored>>>,
    /// `active` is no longer empty.
    activated: Notify,
    added: Notify,
    probes: Arc<Semaphore>,
    limits: IdleLimits,
}

/// The last search for dead clients.
#[derive(Debug, Clone, Copy)]
struct Search {
    begun: Instant,
    found: bool,
}

/// The state that a session shares with the monitoring task.
#[derive(Debug)]
pub(crate) struct Monitored {
    shared: Weak<Shared>,
    outgoing: Arc<Outgoing>,
    signs: Signs,
    /// Writes to the link so far. Counted by its writer only.
    writes: AtomicU64,
    /// How often its session has paused with frames left to handle.
    behind: AtomicU64,
    /// It is in [`Shared::active`], or about to be added.
    is_active: AtomicBool,
    /// It is a member of a queue group.
    pub(crate) in_group: AtomicBool,
    /// The session holds publish credit that was too little for a frame of its own.
    credit_due: AtomicBool,
    port: AtomicU8,
    known: Mutex<LastCheck>,
    findings: Mutex<Findings>,
    changed: Notify,
    ended: AtomicBool,
}

/// Values of [`Monitored::port`].
const OPEN: u8 = 0;
const PROBING: u8 = 1;
const CLOSED: u8 = 2;

/// The counters of a client at its last check.
#[derive(Debug)]
struct LastCheck {
    liveness: ClientLiveness,
    writes: u64,
    bytes: u64,
    room: u64,
    received: Option<u64>,
    idle: Idle,
}

/// The monitor's findings about a client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Findings {
    /// It does not answer.
    pub(crate) silent: bool,
    /// It is dead, after this much silence.
    pub(crate) dead: Option<Duration>,
    /// It has reached the idle timeout.
    pub(crate) idle: bool,
}

/// A session's registration with the monitor, which ends on drop.
#[derive(Debug)]
pub(crate) struct Registration(Arc<Monitored>);

impl std::ops::Deref for Registration {
    type Target = Monitored;

    fn deref(&self) -> &Monitored {
        &self.0
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.0.ended.store(true, Relaxed);
    }
}

impl Monitor {
    pub(crate) fn new(config: &GatewayConfig) -> Self {
        let shared = Shared {
            all: Mutex::default(),
            active: Mutex::default(),
            activated: Notify::new(),
            added: Notify::new(),
            probes: Arc::new(Semaphore::new(MAX_PROBES)),
            limits: IdleLimits::new(config.keep_alive, config.idle_timeout, PASS_INTERVAL),
        };
        Self { shared: Arc::new(shared), task: Mutex::default(), searched: tokio::sync::Mutex::default() }
    }

    /// Starts monitoring a client. Needs a tokio runtime.
    pub(crate) fn register(&self, outgoing: Arc<Outgoing>, signs: Signs) -> Registration {
        let known = LastCheck {
            liveness: ClientLiveness::new(clock::now()),
            writes: 0,
            bytes: 0,
            room: 0,
            received: signs.received(),
            idle: Idle::default(),
        };
        let client = Arc::new(Monitored {
            shared: Arc::downgrade(&self.shared),
            outgoing,
            signs,
            writes: AtomicU64::new(0),
            behind: AtomicU64::new(0),
            is_active: AtomicBool::new(false),
            in_group: AtomicBool::new(false),
            credit_due: AtomicBool::new(false),
            port: AtomicU8::new(OPEN),
            known: Mutex::new(known),
            findings: Mutex::default(),
            changed: Notify::new(),
            ended: AtomicBool::new(false),
        });
        self.shared.all.lock().push(Arc::clone(&client));
        self.shared.added.notify_one();
        let start = || AbortOnDropHandle::new(tokio::spawn(run(Arc::clone(&self.shared))));
        self.task.lock().get_or_insert_with(start);
        Registration(client)
    }

    /// Wakes all sessions, so that they notice a drain.
    pub(crate) fn wake_all(&self) {
        self.shared.all.lock().iter().for_each(|client| client.changed.notify_one());
    }

    /// Probes the ports of the QUIC clients that have been silent longest. Returns whether any is dead; its session
    /// then ends soon.
    pub(crate) async fn find_dead(&self) -> bool {
        let called = clock::now();
        let mut searched = self.searched.lock().await;
        if let Some(last) = *searched {
            if last.begun >= called {
                return last.found;
            }
            tokio::time::sleep_until((last.begun + SEARCH_PAUSE).into()).await;
        }
        let begun = clock::now();
        let mut asked = JoinSet::new();
        for client in self.shared.most_silent(begun) {
            let probes = Arc::clone(&self.shared.probes);
            asked.spawn(async move {
                let _permit = probes.acquire().await;
                // Consume earlier signs of life first, or they would contradict the probe.
                client.check(&probes, clock::now());
                client.probe_port().await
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

impl Registration {
    /// Returns the function that the connection's writer calls after each write.
    pub(crate) fn written(&self) -> impl Fn() + Send + use<> {
        let client = Arc::clone(&self.0);
        move || {
            client.writes.store(client.writes.load(Relaxed) + 1, SeqCst);
            client.schedule();
        }
    }

    /// Schedules a wake-up, at which the session returns its remaining publish credit.
    pub(crate) fn schedule_credit(&self) {
        self.0.credit_due.store(true, SeqCst);
        self.0.schedule();
    }
}

impl Monitored {
    /// Waits until [`Monitored::findings`] may have changed, credit is due, or the node drains. Cancel safe.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Records that the session has unhandled frames. A pong may be queued behind them, so this counts as a sign of
    /// life.
    pub(crate) fn note_backlog(&self) {
        self.behind.fetch_add(1, Relaxed);
    }

    /// Changes whenever the client was heard.
    fn progress(&self) -> u64 {
        self.signs.bytes() + self.behind.load(Relaxed)
    }

    pub(crate) fn findings(&self) -> Findings {
        *self.findings.lock()
    }

    fn report(&self, change: impl FnOnce(&mut Findings)) {
        change(&mut self.findings.lock());
        self.changed.notify_one();
    }

    /// Schedules a check. Callers update the counters before this, and a check clears `is_active` before it reads them,
    /// so no update is missed.
    fn schedule(self: &Arc<Self>) {
        if !self.is_active.load(SeqCst)
            && !self.is_active.swap(true, SeqCst)
            && let Some(shared) = self.shared.upgrade()
        {
            let mut active = shared.active.lock();
            active.push(Arc::clone(self));
            if active.len() == 1 {
                shared.activated.notify_one();
            }
        }
    }

    fn check(self: &Arc<Self>, probes: &Arc<Semaphore>, now: Instant) {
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
        let kind = ClientKind {
            is_quic: known.received.is_some(),
            in_group: self.in_group.load(Relaxed),
            local: closed && self.signs.is_local(),
            round_trip: if known.liveness.is_pinged() { self.signs.round_trip() } else { Duration::ZERO },
        };
        match known.liveness.check(Seen { heard, wrote, closed }, kind, now) {
            None => {}
            Some(Verdict::Ping) => self.outgoing.control(&Control::Ping { nonce: 0 }),
            Some(Verdict::Silent) => self.report(|findings| findings.silent = true),
            Some(Verdict::Back) => self.report(|findings| findings.silent = false),
            Some(Verdict::Dead(silence)) => self.report(|findings| findings.dead = Some(silence)),
        }
        if kind.is_quic && known.liveness.is_pinged() {
            self.start_probe(probes);
        }
        if known.liveness.is_open() {
            self.schedule();
        }
        drop(known);
        if self.credit_due.swap(false, SeqCst) {
            self.changed.notify_one();
        }
    }

    /// Starts a port probe, unless one is running or has found the port closed. Without a permit, the next check
    /// retries.
    fn start_probe(self: &Arc<Self>, probes: &Arc<Semaphore>) {
        if self.port.load(SeqCst) != OPEN {
            return;
        }
        let Ok(permit) = Arc::clone(probes).try_acquire_owned() else { return };
        let client = Arc::clone(self);
        tokio::spawn(async move {
            client.probe_port().await;
            drop(permit);
        });
    }

    /// Returns whether the client's port is closed, which means that its process is dead.
    async fn probe_port(self: &Arc<Self>) -> bool {
        // Probe even if another probe is running, because that one may have been sent before the process died.
        let _was_open = self.port.compare_exchange(OPEN, PROBING, SeqCst, SeqCst);
        let closed = self.signs.is_port_closed().await;
        if closed {
            self.port.store(CLOSED, SeqCst);
            self.schedule();
        } else {
            let _was_asked = self.port.compare_exchange(PROBING, OPEN, SeqCst, SeqCst);
        }
        closed
    }

    /// Runs once per [`PASS_INTERVAL`].
    fn pass(self: &Arc<Self>, limits: IdleLimits) {
        let mut known = self.known.lock();
        let due = known.idle.pass(self.progress(), self.writes.load(Relaxed), limits);
        let is_quic = known.received.is_some();
        drop(known);
        match due {
            None => {}
            Some(Due::Ping) => self.outgoing.control(&Control::Ping { nonce: 0 }),
            Some(Due::Close) => self.report(|findings| findings.idle = true),
        }
        // QUIC clients are checked even when idle, because their keep-alives are due.
        if is_quic {
            self.schedule();
        }
    }
}

impl Shared {
    /// Whether there are no clients. If so, frees the list's memory.
    fn is_empty(&self) -> bool {
        let mut all = self.all.lock();
        if all.is_empty() {
            *all = Vec::new();
        }
        all.is_empty()
    }

    /// Runs one portion of a pass, from index `from`. Returns whether clients are left.
    fn pass(&self, from: &mut usize) -> bool {
        let mut all = self.all.lock();
        for _ in 0..PORTION {
            let Some(client) = all.get(*from) else { return false };
            if client.ended.load(Relaxed) {
                all.swap_remove(*from);
            } else {
                client.pass(self.limits);
                *from += 1;
            }
        }
        true
    }

    /// The QUIC clients that have been silent longest.
    fn most_silent(&self, now: Instant) -> Vec<Arc<Monitored>> {
        let all = self.all.lock().clone();
        let mut silent: Vec<(Duration, Arc<Monitored>)> = Vec::new();
        for client in all {
            let known = client.known.lock();
            let received = client.signs.received();
            if received.is_some() && !client.ended.load(Relaxed) {
                let silence = if received == known.received { known.liveness.silence(now) } else { Duration::ZERO };
                drop(known);
                silent.push((silence, client));
            }
        }
        silent.sort_unstable_by_key(|(silence, _)| std::cmp::Reverse(*silence));
        silent.truncate(SEARCHED);
        silent.into_iter().map(|(_, client)| client).collect()
    }
}

fn replaced<T: PartialEq>(old: &mut T, new: T) -> bool {
    let changed = *old != new;
    *old = new;
    changed
}

async fn run(shared: Arc<Shared>) {
    let mut checks = sinew_observe::ticks(CHECK_INTERVAL);
    let mut passes = sinew_observe::ticks(shared.limits.interval);
    loop {
        if shared.is_empty() {
            shared.added.notified().await;
            checks = sinew_observe::ticks(CHECK_INTERVAL);
            passes = sinew_observe::ticks(shared.limits.interval);
        }

        let has_active = !shared.active.lock().is_empty();
        tokio::select! {
            () = shared.activated.notified(), if !has_active => checks = sinew_observe::ticks(CHECK_INTERVAL),
            _ = passes.tick() => {
                let mut from = 0;
                while shared.pass(&mut from) {
                    tokio::task::yield_now().await;
                }
            }
            _ = checks.tick(), if has_active => {
                let now = clock::now();
                let active = std::mem::take(&mut *shared.active.lock());
                for portion in active.chunks(PORTION) {
                    portion.iter().for_each(|client| client.check(&shared.probes, now));
                    tokio::task::yield_now().await;
                }
            }
        }
    }
}
