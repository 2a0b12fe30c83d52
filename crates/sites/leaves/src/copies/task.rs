//! The leaf's part: copies one stream, page by page. After any failure it finds the last message that both
//! sides share, and goes on from there.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use sinew_core::backoff;
use sinew_replica::serve::{CopyPage, CopyStep, CopyTarget, StoreClient, starts_empty};
use sinew_uplink::message::{Answer, Ask, Follow, FollowOptions, Page};
use sinew_uplink::{PageSize, Source, keep_history};
use sinew_wire::stream::{CopyDirection, CopyState, Held, Place, Position, Rejection};
use tokio::sync::mpsc;

use super::ask::{Asked, ask, here, unexpected};
use super::list::Plan;
use super::prune::{Pruner, Verdict};
use super::source::{Read, look_up, read};
use crate::status::{CopyStatus, LinkStatus, printable};

/// The pause after a first failure, and after many.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// Failures in a row that are not worth a warning, such as those of an election.
const QUIET_FAILURES: u32 = 5;

#[derive(Debug)]
pub(crate) struct CopyTask {
    pub(crate) plan: Plan,
    pub(crate) store: StoreClient,
    pub(crate) hub: mpsc::Sender<Asked>,
    pub(crate) status: Arc<Mutex<LinkStatus>>,
    pub(crate) failures: u32,
}

const fn is_within(position: Position, end: Position) -> bool {
    position.born == end.born && position.stream_id == end.stream_id && position.seq <= end.seq
}

impl CopyTask {
    /// Never returns.
    pub(crate) async fn run(mut self) {
        loop {
            let Err(problem) =
                if self.plan.direction == CopyDirection::ToHub { self.send().await } else { self.receive().await };
            self.failures += 1;
            if self.failures > QUIET_FAILURES {
                let problem = Some(printable(&problem));
                if self.update(|status| std::mem::replace(&mut status.problem, problem.clone())) != problem {
                    tracing::warn!(stream = self.plan.name, problem, "the copy does not advance");
                }
            }
            tokio::time::sleep(backoff(FIRST_PAUSE, self.failures, LONGEST_PAUSE)).await;
        }
    }

    fn update<T>(&self, change: impl FnOnce(&mut CopyStatus) -> T) -> T {
        change(self.status.lock().copies.entry(self.plan.name.clone()).or_default())
    }

    fn advanced(&mut self, page: &Page) {
        self.failures = 0;
        self.update(|status| (status.backlog, status.problem) = (page.behind, None));
        if page.is_restart {
            tracing::warn!(
                stream = self.plan.name,
                "the source of the copy was set back, replaced or created again; the copy goes on"
            );
        }
        if page.missed > 0 {
            tracing::warn!(
                stream = self.plan.name,
                missed = page.missed,
                "retention removed messages before they were copied"
            );
        }
    }

    async fn ask(&self, request: Ask, body: Bytes) -> Result<(Answer, Bytes), String> {
        ask(&self.hub, &self.plan.name, request, body).await
    }

    async fn held_in_hub(&self, since: Option<Position>) -> Result<Held, String> {
        match self.ask(Ask::Held(since), Bytes::new()).await?.0 {
            Answer::Held(held) => Ok(held),
            _ => Err(unexpected()),
        }
    }

    async fn store_in_hub(&self, expected: Option<Place>, read: Read, missed: u64) -> Result<Option<Place>, String> {
        let (page, epoch, entries) = read;
        let ask = Ask::Put { expected, dates: page.dates.clone(), page, epoch, missed };
        match self.ask(ask, entries).await?.0 {
            Answer::Place(place) => Ok(place),
            _ => Err(unexpected()),
        }
    }

    /// Learns both histories. Confirming deletes jobs, so this comes first.
    async fn compare(&self) -> Result<(Source, Held), String> {
        let name = &self.plan.name;
        let mut source = look_up(&self.store, name, false).await.map_err(here)?;

        let confirmed = source.confirmed();
        let mut held = self.held_in_hub(Some(source.info.at(confirmed))).await?;
        if !source.shares(&held, confirmed) {
            held = self.held_in_hub(None).await?;
        }

        if source.is_overtaken(&held) {
            // The last holder of the uplink may just have sent more.
            source = look_up(&self.store, name, false).await.map_err(here)?;
        }
        if source.is_overtaken(&held) {
            let step = CopyStep::Fork { stream: name.clone(), random: rand::random() };
            self.store.trim_copy(step).await.map_err(here)?;
            source = look_up(&self.store, name, false).await.map_err(here)?;
        }
        Ok((source, held))
    }

    async fn send(&mut self) -> Result<Infallible, String> {
        let (mut source, held) = self.compare().await?;
        let (mut resume, mut missed) = source.resume_to_hub(&held);
        let mut own = source.info.copy.ok_or("the stream is no longer copied")?;
        if source.confirmed() > resume.after.max(source.info.stream.first_seq - 1) {
            tracing::warn!(stream = self.plan.name, after = resume.after, "the hub lacks messages that it had");
        }
        self.confirm(&mut own, source.info.at(resume.after), missed).await?;

        let mut in_hub = held.place;
        // Even an empty page tells the hub of this history, and ends a warning on both sides.
        let mut at_once = true;
        let mut size = PageSize::default();
        loop {
            let limit = size.next(self.status.lock().round_trip, Instant::now());
            let (page, epoch, entries) =
                read(&self.store, &mut source, None, resume, at_once, limit).await.map_err(here)?;
            size.sent(entries.len(), Instant::now());
            missed = missed.saturating_add(page.missed);
            in_hub = self.store_in_hub(in_hub, (page.clone(), epoch, entries), missed).await?;

            let reached = if page.runs.is_empty() { Some(page.next) } else { in_hub.map(|place| place.position) };
            let Some(reached) = reached.filter(|reached| is_within(*reached, page.next)) else {
                return Err("the hub's position is not among the messages that were sent".to_owned());
            };
            if own.position != Some(reached) {
                self.confirm(&mut own, reached, missed).await?;
            }

            self.advanced(&page);
            resume.after = reached.seq;
            resume.is_restart = false;
            at_once = false;
        }
    }

    /// Notes in the log, and in `own`, what the hub has and how many messages it has `missed` in all.
    async fn confirm(&self, own: &mut CopyState, position: Position, missed: u64) -> Result<(), String> {
        let step = CopyStep::Settle { stream: self.plan.name.clone(), expected: own.position, position, missed };
        while self.store.trim_copy(step.clone()).await.map_err(here)?.is_some() {}

        own.position = Some(position);
        own.missed = missed;
        Ok(())
    }

    async fn held_here(&self) -> Result<Held, String> {
        let stream = self.plan.name.clone();
        let target = CopyTarget::Mirror { stream, keep_last: None, is_restart: false, missed: 0 };
        self.store.held(target).await.map_err(here)
    }

    /// Sets `passed` if the hub says that this leaf was further before.
    async fn read_in_hub(
        &self,
        mut asked: Follow,
        options: FollowOptions,
        passed: &mut Option<Position>,
    ) -> Result<Read, String> {
        loop {
            match self.ask(Ask::Follow(asked.clone(), options), Bytes::new()).await? {
                (Answer::Repeated(page, epoch, seen, seq), entries) => {
                    *passed = Some(Position { seq, ..page.next });
                    return Ok((Page { seen, ..page }, epoch, entries));
                }
                (Answer::Followed(page, epoch, seen), entries) => return Ok((Page { seen, ..page }, epoch, entries)),
                (Answer::Unknown, _) if asked.is_partial => {
                    asked.held.receipts = self.held_here().await?.receipts;
                    asked.is_partial = false;
                }
                _ => return Err(unexpected()),
            }
        }
    }

    async fn receive(&mut self) -> Result<Infallible, String> {
        let held = self.held_here().await?;
        let own = self.store.copy_info(&self.plan.name, false).await.map_err(here)?;
        let copy = own.copy.ok_or("the stream is no longer copied")?;

        let starts_empty = starts_empty(&own.stream.config);
        let mut asked = Follow {
            topics: self.plan.topics.clone(),
            is_partial: !starts_empty,
            starts_empty,
            held: held.since(copy.position.unwrap_or_default()),
            at_once: true,
            messages: None,
            missed: copy.missed,
        };

        let mut options = FollowOptions { asks_for_passed: true, takes_former_topics: !starts_empty };
        let mut passed = None;
        let history = self.store.for_history();

        let mut messages = None;
        let mut pruner = Pruner::new(self.plan.clone(), self.store.clone(), self.hub.clone());
        let mut refills = false;
        loop {
            let held = if refills { Held::default() } else { asked.held.clone() };
            let request = Follow { messages, held, ..asked.clone() };
            let (mut page, epoch, mut entries) = self.read_in_hub(request, options, &mut passed).await?;
            if page.is_restart && !options.asks_for_passed {
                // The hub's stream is another one now, and may start with history.
                options.asks_for_passed = true;
                continue;
            }

            let is_history = passed.is_some_and(|passed| keep_history(&mut page, &mut entries, passed));
            options.asks_for_passed &= is_history || page.runs.is_empty();
            self.update(|status| status.note_arrived(&page));
            let Page { next, missed, keep_last, .. } = page;

            // Only what the hub sends again from its start may be emptied.
            let is_restart = (page.is_restart || refills) && (asked.starts_empty || keep_last.is_some());
            let received = CopyPage {
                target: CopyTarget::Mirror { stream: self.plan.name.clone(), keep_last, is_restart, missed },
                expected: asked.held.place,
                next: Place { position: next, epoch },
                runs: page.runs.clone(),
                missed: None,
                seen: asked.starts_empty.then_some(page.seen),
            };
            let store = if is_history { &history } else { &self.store };
            let stored = store.receive_copy(received, &[], entries).await;
            if matches!(stored, Err(Rejection::Full(_)))
                && let Some(place) = asked.held.place.filter(|_| asked.starts_empty && !is_restart)
            {
                // What the hub has removed may be in the way of what has replaced it.
                pruner.prune(place.position.seq, false).await?;
            }
            let place = stored.map_err(here)?;
            if std::mem::take(&mut refills) {
                pruner = Pruner::new(self.plan.clone(), self.store.clone(), self.hub.clone());
            }
            self.advanced(&page);
            let is_at_end = page.behind == 0 && place.is_some_and(|place| place.position == next);
            self.update(|status| status.note_stored(&page, is_at_end));

            asked.held = Held { place, ..Held::default() };
            asked.missed = asked.missed.saturating_add(missed);
            // The rest may be for other leaves, and only an answer tells that.
            asked.at_once = !is_at_end;
            messages = page.messages.filter(|_| place.is_some_and(|place| place.position == next));

            let Some(theirs) = messages else { continue };
            match pruner.compare(theirs, next.seq).await? {
                Verdict::InStep => _ = self.status.lock().refilled.remove(&self.plan.name),
                // The hub then answers at once.
                Verdict::AskAgain => messages = None,
                Verdict::Incomplete => {
                    refills = self.status.lock().refilled.insert(self.plan.name.clone());
                    tracing::warn!(
                        stream = self.plan.name,
                        refills,
                        "the hub has earlier messages that the copy lacks"
                    );
                }
            }
        }
    }
}
