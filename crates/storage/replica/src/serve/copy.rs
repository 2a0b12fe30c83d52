//! The writes of an uplink, which copies streams between two realms.

use std::collections::BTreeSet;

use bytes::Bytes;
use sinew_stream::{CopyStep, Item};
use sinew_wire::MAX_STORED_PAYLOAD;
use sinew_wire::arrays::any_in;
use sinew_wire::entry::{self, EntryLimits, Summary};
use sinew_wire::stream::{Append, Appended, CopiedRun, DEAD_PREFIX, HISTORY_PUBLISHER, Rejection, Response};

use super::arrays::isolate_copied;
use super::caller::Caller;
use super::errand::{Errand, accepted};
use super::republish::Republisher;

impl Caller {
    /// Executes a step of a copy, and passes the messages that it has stored to live subscribers.
    ///
    /// It checks the runs and the permission for their topics. The step's target is the caller's to choose, so it must
    /// not come from a leaf. After [`Response::Interrupted`] the step may be repeated.
    pub async fn copy(&self, mut step: CopyStep, entries: Bytes) -> Result<Response, Rejection> {
        let mut runs = self.checked(step.runs(), entries.clone())?;
        if let Some(described) = step.runs_mut().filter(|_| any_in(&entries)) {
            isolate_copied(described, &entries);
            runs = self.checked(described, entries.clone())?;
        }

        let errand = Errand::Propose(Item::Copy(self.peer, Box::new(step)));
        let response = accepted(self.context.router.ask(errand, entries).await.response)?;
        if response == Response::Interrupted && self.peer != HISTORY_PUBLISHER {
            let topics: BTreeSet<_> = runs.iter().map(|(append, ..)| append.topic.as_str()).collect();
            Republisher::new(&self.context.pubsub, self.peer).report_gaps(topics);
        } else if let Response::Copied(copied) = &response
            && self.peer != HISTORY_PUBLISHER
        {
            let mut republisher = Republisher::new(&self.context.pubsub, self.peer);
            // The log counts neither history nor what a refill has passed.
            let stored = runs.into_iter().zip(&copied.stored).filter(|(_, (_, messages))| *messages > 0);
            for ((append, entries, summary), &(first_seq, messages)) in stored {
                let stored = Appended { first_seq, messages, ..Appended::default() };
                republisher.publish_copy(&append, stored, entries, summary, self.context.local.log.hub_date());
            }
            while republisher.is_blocked() {
                republisher.advance().await;
            }
        }
        Ok(response)
    }

    /// The state trusts the description of each run.
    fn checked(&self, runs: &[CopiedRun], mut rest: Bytes) -> Result<Vec<(Append, Bytes, Summary)>, Rejection> {
        let invalid =
            |problem: &dyn std::fmt::Display| Rejection::Invalid(format!("invalid page of a copy: {problem}"));
        let limits = EntryLimits { payload: MAX_STORED_PAYLOAD, ..EntryLimits::default() };
        let check = |run: &CopiedRun| {
            self.gate().publish(&run.topic)?;
            let entries = rest.split_to(rest.len().min(run.bytes as usize));
            let summary = entry::validate(&entries, &limits).map_err(|error| invalid(&error))?;
            if (summary.messages, entries.len()) != (run.messages as usize, run.bytes as usize) {
                return Err(invalid(&"a run does not match its entries"));
            } else if run.topic.starts_with(DEAD_PREFIX) {
                return Err(invalid(&"only consumers add dead letters"));
            }
            let append = Append { topic: run.topic.clone(), ttl_ms: run.ttl_ms, ..Append::default() };
            Ok((append, entries, Summary { any_id: false, ..summary }))
        };
        runs.iter().map(check).collect()
    }
}
