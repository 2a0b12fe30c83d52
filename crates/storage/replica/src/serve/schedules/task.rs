//! The leader's tasks that propose ticks. All their progress is in the log, so they may end at any moment.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use sinew_stream::{DueSchedule, Item, Outcome, SUSPENDED_MS, Selection, Tick};
use sinew_wire::entry::Entries;
use sinew_wire::stream::{PAUSED_MS, Page, Rejection, ScheduleOwner};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::warn;

use super::owners::{Standing, resumption, standing};
use super::{message, timing};
use crate::error::LogError;
use crate::host::HashMap;
use crate::serve::errand::accepted;
use crate::serve::local::Local;

/// The streams whose ticks are on their way at once. Further ones wait their turn.
const MAX_TURNS: usize = 16;

/// The schedules of one turn.
const PAGE: usize = 128;

/// Keeps a busy stream from waking its task after each batch.
const SHORT_PAUSE: Duration = Duration::from_millis(50);

/// The pause while ticks wait for the quotas of their owners. The stream's other ticks are late by up to this.
const QUOTA_PAUSE: Duration = Duration::from_millis(200);

/// The pause after a refusal, such as that of a full stream.
const LONG_PAUSE: Duration = Duration::from_secs(1);

/// A task notices within this time that the clock was set.
const MAX_WAIT_MS: u64 = 5_000;

/// Each stream warns at most this often.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Keeps one task for each stream with schedules while this node leads.
pub(in crate::serve) async fn run(local: Arc<Local>) {
    let turns = Arc::new(Semaphore::new(MAX_TURNS));
    let mut streams = local.topics_changed.subscribe();
    let mut tasks = HashMap::<u64, DropGuard>::default();
    streams.mark_changed();

    while streams.changed().await.is_ok() {
        let scheduled = if local.is_leading() { local.state.read().scheduled_streams() } else { Vec::new() };
        tasks.retain(|stream_id, _| scheduled.binary_search(stream_id).is_ok());

        for stream_id in scheduled {
            tasks.entry(stream_id).or_insert_with(|| {
                let task = Task {
                    local: Arc::clone(&local),
                    stream_id,
                    pause: SHORT_PAUSE,
                    warned: None,
                    swept: None,
                    reviewed: (0, 0),
                };
                let stop = CancellationToken::new();
                tokio::spawn(stop.clone().run_until_cancelled_owned(task.run(Arc::clone(&turns))));
                stop.drop_guard()
            });
        }
    }
}

struct Task {
    local: Arc<Local>,
    stream_id: u64,
    /// The pause after this round.
    pause: Duration,
    warned: Option<Instant>,
    /// The generation of the access list whose revocations have paused all schedules that they apply to.
    swept: Option<u64>,
    /// A generation of the access list, and the number below which no suspended schedule may resume under it.
    reviewed: (u64, u64),
}

impl Task {
    async fn run(mut self, turns: Arc<Semaphore>) {
        loop {
            let mut changes = self.local.changes(self.stream_id);
            self.pause = SHORT_PAUSE;
            let _the_replica_reports_damage = self.round(&turns).await;
            let _the_replica_reports_damage = self.sweep(&turns).await;
            let _the_replica_reports_damage = self.resume(&turns).await;
            sleep(self.pause).await;

            let next = self.local.state.read().next_tick(self.stream_id);
            let wait = next.map_or(MAX_WAIT_MS, |due| due.saturating_sub(self.local.date()).min(MAX_WAIT_MS));
            let _is_due = timeout(Duration::from_millis(wait), changes.changed()).await;
        }
    }

    /// Tries each schedule that is due once, so that those which fail hold up no others.
    async fn round(&mut self, turns: &Semaphore) -> Result<(), Rejection> {
        let date = self.local.date();
        let mut start = (0, 0);
        loop {
            let _turn = turns.acquire().await;
            let page = self.local.checked(|state| Ok(state.due_schedules(self.stream_id, date, start, PAGE)))?;
            let Some(last) = page.last() else {
                let rewound = self.local.checked(|state| Ok(state.rewound_schedules(self.stream_id, date, PAGE)))?;
                self.advance(rewound).await;
                return Ok(());
            };

            start = (last.tick.due, last.tick.number + 1);
            if self.advance(page).await == 0 {
                sleep(SHORT_PAUSE).await;
            }
        }
    }

    /// Pauses the schedules of revoked owners after each change of the access list. Waiting for their next ticks would
    /// hide the pause of a monthly job from the metrics, and from a backup, for weeks.
    async fn sweep(&mut self, turns: &Semaphore) -> Result<(), Rejection> {
        let Some(logins) = self.local.logins.get() else { return Ok(()) };
        let generation = logins.access.generation();
        if self.swept == Some(generation) {
            return Ok(());
        }

        let access = logins.access.load();
        let is_revoked = |owner: &ScheduleOwner| access.revocation_of(owner).is_some();
        let mut is_complete = true;
        let mut next = access.has_revocations().then_some(0);
        while let Some(after) = next {
            let _turn = turns.acquire().await;
            let (page, rest) =
                self.local.checked(|state| Ok(state.schedules_to_pause(self.stream_id, after, PAGE, is_revoked)))?;

            let count = page.len();
            is_complete &= self.advance(page).await == count;
            next = rest;
            tokio::task::yield_now().await;
        }

        self.swept = is_complete.then_some(generation);
        Ok(())
    }

    /// Resumes the suspended schedules that the access list allows again. One that is set again gets a higher number, so
    /// each needs only one look for each version of the list.
    async fn resume(&mut self, turns: &Semaphore) -> Result<(), Rejection> {
        let Some(logins) = self.local.logins.get() else { return Ok(()) };
        let generation = logins.access.generation();
        if self.reviewed.0 != generation {
            self.reviewed = (generation, 0);
        }

        loop {
            let _turn = turns.acquire().await;
            let start = (SUSPENDED_MS, self.reviewed.1);
            let mut page =
                self.local.checked(|state| Ok(state.due_schedules(self.stream_id, SUSPENDED_MS, start, PAGE)))?;
            let Some(next) = page.last().map(|last| last.tick.number + 1) else { return Ok(()) };

            let date = self.local.date();
            page.retain(|due| standing(&self.local, due.owner.as_ref(), &due.schedule, date).is_permitted());
            let count = page.len();
            if self.advance(page).await < count {
                return Ok(());
            }
            self.reviewed.1 = next;
            tokio::task::yield_now().await;
        }
    }

    /// Returns how many of them have moved on.
    async fn advance(&mut self, page: Vec<DueSchedule>) -> usize {
        let mut proposed = Vec::new();
        for due in page {
            proposed.push((due.tick.stream.clone(), due.tick.name.clone(), self.propose(due).await));
        }

        let mut moved = 0;
        for (stream, name, outcome) in proposed {
            match applied(outcome).await {
                Ok(()) => moved += 1,
                // It comes from an election, a busy log, a change of the schedule, or its owner's quota.
                Err(Rejection::Unavailable(_)) => {}
                Err(problem) => self.note_refusal(&stream, &name, &problem),
            }
        }
        moved
    }

    async fn propose(&mut self, due: DueSchedule) -> Result<oneshot::Receiver<Outcome>, Rejection> {
        let DueSchedule { mut tick, schedule, owner, original } = due;
        let date = self.local.date();

        let mut entry = BytesMut::new();
        let standing = standing(&self.local, owner.as_ref(), &schedule, date);
        if tick.due == PAUSED_MS || matches!(standing, Standing::Revoked(_)) {
            if tick.due != PAUSED_MS {
                warn!(
                    stream = tick.stream,
                    schedule = tick.name,
                    "a schedule is paused, because its owner was revoked"
                );
            }
            tick.next = Some(PAUSED_MS);
        } else if tick.due == SUSPENDED_MS {
            tick.next = Some(if standing.is_permitted() { resumption(&schedule, date)? } else { SUSPENDED_MS });
        } else if let Standing::Denied(denial) = &standing {
            warn!(stream = tick.stream, schedule = tick.name, "a schedule is paused, because {denial}");
            tick.next = Some(SUSPENDED_MS);
        } else if tick.due > date {
            // The clock was set back.
            tick.next = Some(timing::first(&schedule.timing, date)?.min(tick.due));
        } else {
            let Standing::Allowed(rate) = standing else { return Err(self.hold_back(&standing, &tick)) };

            let mut stored = Bytes::new();
            if let Some(piece) = original {
                stored = self.local.load(Selection::new(vec![piece], Page::default())).await?.entries;
                if stored.is_empty() {
                    return Err(Rejection::Store("its message was just removed, or lost to damage".to_owned()));
                }
            }

            tick.next = timing::next(&schedule.timing, tick.due, date)?;
            let ticks = timing::count(&schedule.timing, tick.due, date)?;
            entry = message::encode(&tick, ticks, &schedule, Entries::new(&stored).next().map(|(_, entry)| entry))
                .map_err(|error| Rejection::Invalid(error.to_string()))?;
            self.local.checked(|state| state.check_tick(&tick, entry.len() as u32))?;
            rate.inspect(|rate| rate.charge(entry.len()));
        }

        Ok(self.local.propose(&Item::Tick(Box::new(tick)), &entry)?)
    }

    /// The reason for which a due tick is not proposed. It stays due.
    fn hold_back(&mut self, standing: &Standing, tick: &Tick) -> Rejection {
        if !matches!(standing, Standing::OverRate) {
            return Rejection::Store("the leader has no access list yet to check the schedule's owner".to_owned());
        }

        self.pause = self.pause.max(QUOTA_PAUSE);
        self.local.metrics.ticks_throttled.inc();
        if self.may_warn() {
            warn!(
                stream = tick.stream,
                schedule = tick.name,
                "a schedule is due, and waits for its owner's quota rate"
            );
        }
        Rejection::Unavailable("the schedule's owner is over its quota rate".to_owned())
    }

    fn note_refusal(&mut self, stream: &str, schedule: &str, problem: &Rejection) {
        self.pause = LONG_PAUSE;
        self.local.metrics.ticks_refused.inc();

        if self.may_warn() {
            warn!(stream, schedule, %problem, "a schedule is due, and waits until its message can be stored");
        }
    }

    fn may_warn(&mut self) -> bool {
        let is_due = self.warned.is_none_or(|warned| warned.elapsed() >= WARNING_INTERVAL);
        if is_due {
            self.warned = Some(Instant::now());
        }
        is_due
    }
}

async fn applied(proposed: Result<oneshot::Receiver<Outcome>, Rejection>) -> Result<(), Rejection> {
    let Ok(Outcome::Response(response)) = proposed?.await else { return Err(LogError::NotLeader.into()) };
    accepted(response).map(drop)
}
