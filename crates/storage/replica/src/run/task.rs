//! The task that connects the consensus core to links, threads and the application. It never waits for a write.

use std::ops::RangeInclusive;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_connection::clock;
use sinew_store::{Kind, Write};
use sinew_stream::OWNERS_FORMAT;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use super::backlog::Backlog;
use super::links::Links;
use super::throttle::Throttle;
use super::timekeeper::Timekeeper;
use super::worker::Jobs;
use crate::consensus::checkpoint::READ_BYTES;
use crate::consensus::core::{Core, Stop, TICK_MS};
use crate::consensus::members::{Members, SERVED_FORMAT};
use crate::consensus::overview::Overview;
use crate::error::LogError;
use crate::host;
use crate::machine::Application;
use crate::shared::{Event, Running, Shared, View};

/// The interval of the check for free space, and of the overview.
const REFRESH_TICKS: u64 = 5;
const CLOSE_UNUSED_TICKS: u64 = 250;
/// A delete frees space only once its file is sealed, so files are also sealed by age.
const SEAL_MS: u64 = 30_000;
const SEAL_WHEN_FULL_MS: u64 = 1_000;
/// Each seal costs a state file, which grows with the consumers. A large one makes the seals by age rarer.
const STATE_BYTES_PER_MS: u64 = 256;
const CLOCK_WARNING_MS: u64 = 60_000;

pub(super) struct Task {
    shared: Arc<Shared>,
    application: Arc<dyn Application>,
    core: Core,
    running: Running,
    links: Links,
    writes: Jobs<Write>,
    backlog: Backlog,
    throttle: Throttle,
    timekeeper: Timekeeper,
    started: Instant,
    ticks: u64,
    first_complete: u64,
    /// The time and the applied index when a file was last sealed by age.
    sealed: (u64, u64),
    view: View,
    last_term_with_leader: u64,
    /// Whether the replica has been current since it last had no leader.
    has_caught_up: bool,
}

impl Task {
    pub(super) fn new(
        shared: Arc<Shared>,
        application: Arc<dyn Application>,
        mut core: Core,
        running: Running,
        links: Links,
        writes: Jobs<Write>,
        backlog: Backlog,
    ) -> Self {
        core.has_timekeeper = true;
        Self {
            shared,
            application,
            core,
            running,
            links,
            writes,
            backlog,
            throttle: Throttle::default(),
            timekeeper: Timekeeper::default(),
            started: start_of_millisecond(),
            ticks: 0,
            first_complete: 0,
            sealed: (0, 0),
            view: View::default(),
            last_term_with_leader: 0,
            has_caught_up: false,
        }
    }

    pub(super) async fn run(mut self, mut events: mpsc::Receiver<Event>, stop: CancellationToken) -> Result<(), Stop> {
        let (mut received, capacity) = (Vec::new(), events.max_capacity());
        let (mut timer, mut stopped) = (pin!(tokio::time::sleep(Duration::ZERO)), pin!(stop.cancelled()));
        let mut last_tick = 0;
        self.read_clocks();
        self.tick();
        while !stop.is_cancelled() {
            let wake_tick = last_tick + 1 + self.idle_ticks();
            let deadline = (self.started + Duration::from_millis(wake_tick * TICK_MS)).into();
            if timer.deadline() != deadline {
                timer.as_mut().reset(deadline);
            }
            tokio::select! {
                biased;
                _ = events.recv_many(&mut received, capacity) => {}
                // What a client sends together reaches the queue through several tasks, such as an acknowledgement and the
                // next pull. If they run first, one sync serves both.
                () = self.shared.wake.notified() => if self.core.wants_batch() && self.shared.proposals.lock().bytes > 0 {
                    tokio::task::yield_now().await;
                },
                () = &mut timer => {}
                () = &mut stopped => {}
            }
            let woken = self.read_clocks();
            let [draining, finished] =
                [&self.shared.draining, &self.shared.finished].map(|is| is.load(Ordering::Relaxed));
            self.core.set_draining(draining, draining && !finished);
            let current_tick = woken / TICK_MS;
            // The ticks of a stall are skipped, or they would start an election before the waiting heartbeats are read.
            (last_tick..current_tick.min(wake_tick)).for_each(|_| self.tick());
            let tick = std::mem::replace(&mut last_tick, current_tick) < current_tick;
            received.drain(..).try_for_each(|event| self.handle(event))?;
            self.core.read(self.shared.read_tickets.load(Ordering::SeqCst));
            // The next write starts before the committed batches are applied. Applying them may permit one too.
            let proposed = self.propose(tick);
            self.act()?;
            if !proposed && self.propose(false) {
                self.act()?;
            }
            if tick {
                self.application.check()?;
            }
            if !self.backlog.is_empty() || clock::since(self.started).as_millis() as u64 > woken + 1 {
                // The tasks that this one has woken would otherwise wait on its thread, for as long as a flood lasts.
                tokio::task::yield_now().await;
            }
        }
        self.finish(events).await
    }

    /// [`Core::idle_ticks`], shortened so that the leader wakes when the application has something due.
    fn idle_ticks(&self) -> u64 {
        let idle = self.core.idle_ticks() as u64;
        let due = if idle > 0 && self.core.is_leading() { self.application.next_due() } else { None };
        due.map_or(idle, |due| idle.min(due.saturating_sub(self.core.log_time()) / TICK_MS))
    }

    /// Ends the log with a mark, so that the next start can tell damage in the last batch from a torn write.
    async fn finish(mut self, mut events: mpsc::Receiver<Event>) -> Result<(), Stop> {
        self.core.set_draining(self.core.report.draining, false);
        self.act()?;
        while !self.core.flush() {
            self.act()?;
            if let Some(event @ (Event::Written | Event::Flushed | Event::Failed(_))) = events.recv().await {
                self.handle(event)?;
            }
        }
        Ok(())
    }

    fn handle(&mut self, event: Event) -> Result<(), Stop> {
        match event {
            Event::Message(node, envelope) => self.core.receive(node, *envelope)?,
            Event::Connected(node, run) => self.links.connected(node, run),
            Event::Written => self.core.written(),
            Event::Flushed => self.backlog.flushed(),
            Event::Seal => self.core.seal(),
            Event::Fetched(records) => self.core.fetched(records),
            Event::Change(change) if change.0 == *self.core.members() => self.core.change_members(&change.1),
            Event::Change(_) => {}
            Event::Failed(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Reads both clocks together, because the core advances the one by the other. Returns the monotonic one.
    fn read_clocks(&mut self) -> u64 {
        self.core.now = clock::since(self.started).as_millis() as u64;
        self.core.report.clock = host::wall_clock_ms();
        self.core.now
    }

    fn tick(&mut self) {
        if self.ticks.is_multiple_of(REFRESH_TICKS) {
            self.core.report.stalled = self.core.is_disk_stalled();
            self.check_space();
            self.seal_by_age();
            self.keep_time();
            self.first_complete = self.running.store.first_complete();
            self.refresh_overview();
        }
        if self.ticks.is_multiple_of(CLOSE_UNUSED_TICKS) {
            self.links.close_unused();
        }
        self.ticks += 1;
        self.prepare_handover();
        self.core.tick(self.first_complete);
    }

    /// Declines new items during a handover, and tells the core when the earlier ones are answered.
    fn prepare_handover(&mut self) {
        let is_closed = self.core.is_handing_over();
        let mut proposals = self.shared.proposals.lock();
        if std::mem::replace(&mut proposals.is_closed, is_closed) && !is_closed {
            self.shared.room.notify_waiters();
        }

        let is_settled = is_closed && proposals.bytes == 0 && self.core.unapplied() == 0 && self.backlog.is_empty();
        self.core.has_open_items = !is_settled;
    }

    fn keep_time(&mut self) {
        let calendar = self.application.calendar();
        self.timekeeper.watch(&self.core, &calendar, &self.shared);

        let mut time = self.shared.time.lock();
        time.now = self.core.log_time();
        time.read_at = Some(self.started + Duration::from_millis(self.core.now));
        time.calendar = calendar;
    }

    /// A new leader needs the calendar, so it first applies its backlog.
    fn start_leading(&mut self) {
        if self.core.lacks_time() && self.core.has_calendar() && self.backlog.is_empty() {
            let first_loss = self.application.first_uncopied_expiry();
            let time = self.timekeeper.start(&self.core, &self.application.calendar(), first_loss, &self.shared);
            self.shared.time.lock().now = time;
            self.core.lead_from(time);
            self.keep_time();
            self.shared.wake.notify_one();
        }
    }

    /// Whether the log has a format in which this release takes requests.
    fn is_served(&self) -> bool {
        self.core.members().format >= SERVED_FORMAT
    }

    /// A new leader switches an old log first. That needs only a majority, because every replica knows the format.
    fn switch_format(&mut self) {
        // The migration depends on the state, so that must be current.
        if self.is_served() || !self.core.wants_batch() || self.core.unapplied() > 0 || !self.backlog.is_empty() {
            return;
        }

        let members = self.core.members().clone();
        if members.format < OWNERS_FORMAT {
            return self.core.change_members(&Members { format: OWNERS_FORMAT, ..members });
        }

        // The last release applies the switch too, so the switch itself must not change the state.
        if let Some(batch) = self.application.migration() {
            let batch = self.timekeeper.add_reading(&self.core, batch);
            self.core.propose(batch);
        }
        info!(format = SERVED_FORMAT, "switching the log to a newer format, which cannot be undone");
        self.core.change_members(&Members { format: SERVED_FORMAT, ..members });
    }

    fn refresh_overview(&self) {
        let mut overview = Overview::of(&self.core);
        // The core counts the backlog as applied, but reads and a new leader wait for it.
        overview.is_current = overview.is_current.map(|is_current| is_current && !self.backlog.is_long());

        let mut current = self.shared.overview.lock();
        if current.differences.is_empty()
            && let Some(cause) = overview.difference()
        {
            error!(%cause, "the replicas have different histories");
        }
        *current = overview;
    }

    fn check_space(&mut self) {
        if let Ok(space) = self.running.store.directory().lasting_space() {
            self.throttle.set_space(space);
            match (self.core.report.full, space.is_low()) {
                (false, true) => {
                    warn!(free_bytes = space.free, "the disk is nearly full; the replica takes no messages")
                }
                (true, false) => info!(free_bytes = space.free, "the replica's disk has room again"),
                _ => {}
            }
            (self.core.report.free_bytes, self.core.report.full) = (space.free, space.is_low());
        }
        self.shared.proposals.lock().disks_full = self.core.disks_full();
    }

    fn seal_by_age(&mut self) {
        let (now, applied, store) = (self.core.now, self.core.applied().index, &self.running.store);
        let (age, full) = (now - self.sealed.0, self.core.report.full);
        let is_due = if full {
            age >= SEAL_WHEN_FULL_MS
        } else {
            let pause = SEAL_MS.max(self.shared.state_bytes.load(Ordering::Relaxed) / STATE_BYTES_PER_MS);
            age >= pause && store.bytes() + self.running.tables.sizes().stored_bytes > store.directory().file_bytes
        };
        if is_due && applied > self.sealed.1 {
            self.sealed = (now, applied);
            self.core.seal();
        }
    }

    /// Starts the next batch, if there is one and the core takes it.
    fn propose(&mut self, check_due: bool) -> bool {
        let is_ready = self.is_served() && self.core.wants_batch() && self.backlog.is_empty();
        if !is_ready || !self.throttle.permits(self.core.now) {
            return false;
        }
        let is_due = || {
            self.timekeeper.is_due(&self.core)
                || self.application.next_due().is_some_and(|due| due <= self.core.log_time())
        };
        let queued = self.shared.proposals.lock().take();
        let Some(batch) = queued.or_else(|| (check_due && self.core.unapplied() == 0 && is_due()).then(Bytes::new))
        else {
            return false;
        };
        // A reader that starts at a time would miss a message that is dated before its publish.
        self.read_clocks();
        let batch = self.timekeeper.add_reading(&self.core, batch);
        self.throttle.charge(batch.len(), self.core.now);
        self.core.propose(batch);
        self.shared.room.notify_waiters();
        true
    }

    /// Carries out the core's output.
    fn act(&mut self) -> Result<(), LogError> {
        self.switch_format();
        let output = self.core.output()?;
        if let Some(write) = output.write {
            (self.writes)(write);
        }
        for (node, envelope) in &output.messages {
            if !self.links.send(*node, envelope) {
                self.shared.counters.unsent.inc();
                if envelope.has_batches() {
                    self.core.unreachable(envelope.to);
                }
            }
        }
        if let Some(range) = output.fetch {
            tokio::spawn(fetch(self.running.clone(), range));
        }
        let members_changed = output.committed.iter().any(|record| record.kind == Kind::Members);
        self.backlog.push(output.committed, output.readable);
        let can_go_on = self.backlog.apply(&*self.application, &self.shared)?;
        self.core.is_busy = self.backlog.is_full();
        let seals = self.backlog.take_seal();
        if seals {
            self.core.seal();
        }
        if can_go_on || seals {
            self.shared.wake.notify_one();
        }
        self.start_leading();
        self.publish(members_changed);
        if let Some(ticket) = self.backlog.take_readable() {
            self.shared.readable_index.store(self.core.applied().index, Ordering::SeqCst);
            self.shared.readable.send_replace(ticket);
        }
        Ok(())
    }

    fn publish(&mut self, members_changed: bool) {
        // A short lag under load does not count, or reads would move back and forth.
        let is_current = self.shared.overview.lock().is_current;
        self.has_caught_up = is_current.is_some_and(|is_current| is_current || self.has_caught_up);
        let is_catching_up = is_current.is_some() && !self.has_caught_up;

        let (core, voters) = (&self.core, self.core.members().voters.len() as u8);
        let follows = core.leader().is_some_and(|leader| leader != self.shared.config.node);
        let paused = follows && (is_catching_up || core.report.stalled || (core.report.full && !core.disks_full()));
        let view = View {
            replica: true,
            paused,
            leader: core.leader(),
            // Requests may rely on the state of a leader, so a new one first applies its backlog and the switch.
            leading: core.is_leading()
                && self.is_served()
                && (self.backlog.is_empty() || (self.view.leading && self.view.term == core.term())),
            term: core.term(),
            voters,
            stopping: core.is_log_stopping(),
            needed: core.is_needed(),
        };
        if members_changed || view != self.view {
            self.refresh_overview();
        }
        if let Some(leader) = view.leader.filter(|_| view.term > self.last_term_with_leader) {
            self.last_term_with_leader = view.term;
            self.shared.counters.elections.inc();
            let name = core.members().placement(leader).map(|placement| placement.name.as_str());
            info!(leader = %leader.short(), name, term = view.term, "the log has a leader");
        }
        let date = || core.agreed_date(core.report.clock);
        if view.leading && !self.view.leading && date().abs_diff(core.report.clock) > CLOCK_WARNING_MS {
            warn!(
                log_time_ms = date(),
                "the log's time differs from this host's clock; stored messages get the log's time"
            );
        }
        if view != self.view {
            self.view = view.clone();
            self.shared.set_view(view);
        }
    }
}

/// When the wall clock's current millisecond began. Whole milliseconds since then advance in step with that clock.
fn start_of_millisecond() -> Instant {
    let now = clock::now();
    let nanos = host::wall_clock().subsec_nanos();
    now.checked_sub(Duration::from_nanos((nanos % 1_000_000).into())).unwrap_or(now)
}

async fn fetch(running: Running, range: RangeInclusive<u64>) {
    let event = match running.read(|store| store.batches(range, READ_BYTES)).await {
        Ok(records) => Event::Fetched(records),
        Err(LogError::Removed) => Event::Fetched(Vec::new()),
        Err(error) => Event::Failed(error),
    };
    let _already_stopped = running.events.send(event).await;
}
