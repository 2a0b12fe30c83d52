//! The leaf's part: copies one stream, page by page. After any failure it asks for the position, and goes on from there.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use sinew_core::backoff;
use sinew_replica::serve::{CopyStep, CopyTarget, StoreClient};
use sinew_uplink::message::{Answer, Ask, Page};
use sinew_uplink::{Resume, resume};
use sinew_wire::stream::{CopyDirection, Position, Rejection};
use tokio::sync::{mpsc, oneshot};

use super::list::Plan;
use super::source::read;
use crate::status::{CopyStatus, LinkStatus, printable};

/// The pause after a first failure, and after many.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// Failures in a row that are not worth a warning, such as those of an election.
const QUIET_FAILURES: u32 = 5;

/// The least time between two comparisons of a bucket's revisions.
const PRUNE_PAUSE: Duration = Duration::from_secs(60);

/// A request for the hub, and where its answer goes.
pub(crate) type Asked = (String, Ask, Bytes, oneshot::Sender<Result<(Answer, Bytes), String>>);

#[derive(Debug)]
pub(crate) struct CopyTask {
    pub(crate) plan: Plan,
    pub(crate) store: StoreClient,
    pub(crate) hub: mpsc::Sender<Asked>,
    pub(crate) status: Arc<Mutex<LinkStatus>>,
    pub(crate) failures: u32,
}

fn here(rejection: Rejection) -> String {
    rejection.to_string()
}

fn unexpected() -> String {
    "the hub has given an answer to another request".to_owned()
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
                "the source of the copy was recreated or restored; the copy goes on"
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

    async fn ask(&self, ask: Ask, body: Bytes) -> Result<(Answer, Bytes), String> {
        let (answer, answered) = oneshot::channel();
        let _session_has_ended = self.hub.send((self.plan.name.clone(), ask, body, answer)).await;
        answered
            .await
            .map_err(|_| "the link has ended".to_owned())?
            .map_err(|problem| format!("the hub says: {problem}"))
    }

    async fn store_in_hub(
        &self,
        expected: Option<Position>,
        page: Page,
        entries: Bytes,
    ) -> Result<Option<Position>, String> {
        match self.ask(Ask::Store(expected, page), entries).await? {
            (Answer::Position(position), _) => Ok(position),
            _ => Err(unexpected()),
        }
    }

    async fn send(&mut self) -> Result<Infallible, String> {
        let mut in_hub = self.store_in_hub(None, Page::default(), Bytes::new()).await?;
        // It is ahead of the hub's position after pages without messages.
        let mut read_to = self.check_position(in_hub).await?;
        loop {
            let (page, entries) = read(&self.store, (&self.plan.name, None), (read_to, None)).await.map_err(here)?;
            if !page.runs.is_empty() {
                in_hub = self.store_in_hub(in_hub, page.clone(), entries).await?;
                if !in_hub.is_some_and(|position| is_within(position, page.next)) {
                    return Err("the hub's position is not among the messages that were sent".to_owned());
                }
            }
            read_to = if page.runs.is_empty() { Some(page.next) } else { in_hub };
            self.advanced(&page);
            self.confirm(read_to, page.missed).await?;
        }
    }

    /// Returns where to read on. Confirming deletes jobs, so the hub's position must first be one that this stream has had.
    async fn check_position(&mut self, in_hub: Option<Position>) -> Result<Option<Position>, String> {
        let own = self.store.copy_info(&self.plan.name, false).await.map_err(here)?;
        let Resume { after, is_restart } = resume(&own, in_hub);
        if !is_restart {
            self.confirm(in_hub, 0).await?;
            return Ok(in_hub);
        }

        // Release 0.1.2 has confirmed positions beyond the end. Then any message may be unsent.
        let after = if after > own.stream.last_seq { own.stream.first_seq - 1 } else { after };
        self.advanced(&Page { is_restart, behind: own.stream.last_seq.saturating_sub(after), ..Page::default() });
        Ok(Some(own.at(after)))
    }

    async fn confirm(&self, position: Option<Position>, missed: u64) -> Result<(), String> {
        let Some(position) = position.filter(|position| position.stream_id == self.plan.id) else { return Ok(()) };
        let step = CopyStep::Confirm { stream: self.plan.name.clone(), position, missed };
        while self.store.trim_copy(step.clone()).await.map_err(here)?.is_some() {}
        Ok(())
    }

    async fn receive(&mut self) -> Result<Infallible, String> {
        let own = self.store.copy_info(&self.plan.name, false).await.map_err(here)?;
        let (mut position, mut messages) = (own.copy.and_then(|copy| copy.position), None);
        // How many more messages the hub's bucket is known to have, because the leaf may not read them.
        let (mut hidden, mut pruned) = (None, None::<Instant>);
        loop {
            let ask = Ask::Read { topics: self.plan.topics.clone(), position, messages };
            let (Answer::Page(page), entries) = self.ask(ask, Bytes::new()).await? else { return Err(unexpected()) };
            let Page { next, is_restart, missed, keep_last, .. } = page;
            let target = CopyTarget::Mirror { stream: self.plan.name.clone(), keep_last, is_restart, missed };
            let step = CopyStep::Store { target, expected: position, next, runs: page.runs.clone() };
            let copied = self.store.store_copy(step, entries).await.map_err(here)?;
            self.advanced(&page);
            (position, messages) = (copied.position, page.messages.filter(|_| copied.position == Some(next)));
            // A purge leaves no marker, and a deletion only for an hour. So the counts are compared too.
            let Some(theirs) = messages else { continue };
            let mut lacking = self.lacking(theirs).await?;
            if hidden.map_or(lacking != 0, |hidden| lacking < hidden) {
                if pruned.is_some_and(|at| at.elapsed() < PRUNE_PAUSE) {
                    // The hub then answers at once, and the counts are compared again.
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    messages = None;
                    continue;
                }
                let removed = self.prune(next.seq).await?;
                (lacking, pruned) = (self.lacking(theirs).await?, (!removed).then(Instant::now));
            }
            hidden = Some(lacking);
        }
    }

    async fn lacking(&self, theirs: u64) -> Result<i128, String> {
        let own = self.store.copy_info(&self.plan.name, false).await.map_err(here)?;
        Ok(i128::from(theirs) - i128::from(own.stream.messages))
    }

    /// Removes the revisions up to `last` that the hub no longer has. Returns whether there were any.
    async fn prune(&self, last: u64) -> Result<bool, String> {
        let (mut from, before) = (1, self.lacking(0).await?);
        while from <= last {
            let ask = Ask::Revisions(self.plan.topics.clone(), from);
            let (Answer::Revisions(kept, through), _) = self.ask(ask, Bytes::new()).await? else {
                return Err(unexpected());
            };
            let mut next = Some(from);
            while let Some(first) = next {
                let (stream, within) = (self.plan.name.clone(), (first, through.min(last)));
                next =
                    self.store.trim_copy(CopyStep::Prune { stream, within, kept: kept.clone() }).await.map_err(here)?;
            }
            from = if through < from { u64::MAX } else { through.saturating_add(1) };
        }
        Ok(self.lacking(0).await? != before)
    }
}
