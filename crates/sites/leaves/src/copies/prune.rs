//! Keeps the copy of a bucket or an object store equal to the hub's. A purge leaves no marker, and a deletion only for
//! an hour. So the leaf compares the number of messages, and if that differs, their sequence numbers.

use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_replica::serve::{CopyStep, StoreClient};
use sinew_uplink::message::{Answer, Ask};
use sinew_wire::stream::{StreamInfo, WhenFull};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::ask::{Asked, ask, here, unexpected};
use super::list::Plan;

/// The least time between two comparisons, if the first has found nothing.
const PAUSE: Duration = Duration::from_secs(60);

/// A value with a time to live may end this much earlier in the leaf than in the hub.
const EXPIRY_SLACK: Duration = Duration::from_secs(2);

/// How often in a row a comparison gives way to new messages. They may replace what it would remove.
const MAX_DELAYS: u32 = 3;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    InStep,
    /// Get the hub's count again.
    AskAgain,
    /// The copy has passed messages that it may read now.
    Incomplete,
}

#[derive(Debug)]
pub(super) struct Pruner {
    plan: Plan,
    store: StoreClient,
    hub: mpsc::Sender<Asked>,
    /// How many more messages the hub is known to count, for example because the leaf may not read them.
    hidden: i128,
    found_nothing: Option<Instant>,
    delays: u32,
}

impl Pruner {
    pub(super) const fn new(plan: Plan, store: StoreClient, hub: mpsc::Sender<Asked>) -> Self {
        Self { plan, store, hub, hidden: 0, found_nothing: None, delays: 0 }
    }

    /// The copy has reached the hub's `last` number, where the hub counts `theirs` messages.
    pub(super) async fn compare(&mut self, theirs: u64, last: u64) -> Result<Verdict, String> {
        let before = self.own().await?.messages;
        let lacking = i128::from(theirs) - i128::from(before);
        if lacking == self.hidden || (self.hidden != 0 && lacking > self.hidden) {
            self.hidden = lacking;
            return Ok(Verdict::InStep);
        }
        if self.found_nothing.is_some_and(|at| at.elapsed() < PAUSE) {
            sleep(Duration::from_secs(1)).await;
            return Ok(Verdict::AskAgain);
        }

        let Some(listed) = self.prune(last, self.delays < MAX_DELAYS).await? else {
            self.delays += 1;
            return Ok(Verdict::AskAgain);
        };
        let own = self.own().await?;
        self.delays = 0;
        if own.messages < before {
            // The hub may have removed even more since it has counted.
            return Ok(Verdict::AskAgain);
        }
        self.hidden = lacking;
        self.found_nothing = Some(Instant::now());

        if listed > own.messages && !drops_messages(&own) {
            sleep(EXPIRY_SLACK).await;
            if self.prune(last, false).await? > Some(own.messages) {
                return Ok(Verdict::Incomplete);
            }
        }
        Ok(Verdict::InStep)
    }

    /// Removes the messages up to `last` that the hub no longer has, and returns how many it has there. If it `gives_way`
    /// to later messages, it returns `None`.
    pub(super) async fn prune(&self, last: u64, gives_way: bool) -> Result<Option<u64>, String> {
        // Release 0.1.2 went on under other numbers if the hub's object store was created again.
        if self.own().await?.last_seq > last {
            return Ok(Some(0));
        }

        let name = &self.plan.name;
        let mut from = 1;
        let mut listed = 0_u64;
        while from <= last {
            let revisions = Ask::Revisions(self.plan.topics.clone(), from);
            let (Answer::Revisions(kept, through), _) = ask(&self.hub, name, revisions, Bytes::new()).await? else {
                return Err(unexpected());
            };
            if gives_way && kept.last().is_some_and(|(_, end)| *end > last) {
                return Ok(None);
            }

            let sizes =
                kept.iter().map(|(start, end)| last.min(*end).saturating_add(1).saturating_sub(from.max(*start)));
            listed = sizes.fold(listed, u64::saturating_add);

            let mut next = Some(from);
            while let Some(first) = next {
                let step =
                    CopyStep::Prune { stream: name.clone(), within: (first, through.min(last)), kept: kept.clone() };
                next = self.store.trim_copy(step).await.map_err(here)?;
            }
            if through < from || through >= last {
                break;
            }
            from = through + 1;
        }
        Ok(Some(listed))
    }

    async fn own(&self) -> Result<StreamInfo, String> {
        Ok(self.store.copy_info(&self.plan.name, false).await.map_err(here)?.stream)
    }
}

/// Whether the copy's own limits may explain that it has less than the hub.
fn drops_messages(own: &StreamInfo) -> bool {
    let config = &own.config;
    config.keep.is_some() || (config.full == WhenFull::DropOldest && config.keep_count.or(config.keep_bytes).is_some())
}
