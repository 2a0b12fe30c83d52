//! Answers calls from the result cache, and lets identical concurrent calls share one execution.

use std::sync::Arc;
use std::time::Instant;

use sinew_wire::Refusal;
use sinew_wire::call::{CallFrame, Reply, Status};

use crate::calls::cache::{CacheKey, CacheLookup};
use crate::calls::call::{Caching, Stage};
use crate::calls::id::Attempt;
use crate::calls::procedure::Properties;
use crate::calls::router::Router;

impl Router {
    /// Answers a call from the cache, or makes it wait for an identical call. If neither is possible, routes it.
    pub(crate) fn answer_from_cache(self: &Arc<Self>, attempt: Attempt, properties: &Properties, now: Instant) {
        let Some(policy) = &properties.cache else { return };
        let inputs = self.table.with(attempt, |call| {
            Some((call.spec().request.clone(), Arc::clone(&call.route()?.procedure.key), call.spec().login.clone()))
        });
        let Some((frame, name, login)) = inputs.flatten() else { return };
        let Ok(CallFrame::Request(request)) = CallFrame::decode(&frame) else { return };
        let key = Arc::new(CacheKey::new(name, login, properties.results, &request, policy));
        // Update the call first: once it is on the waiting list, another task may resume it.
        let waits = self.table.with(attempt, |call| {
            call.on_wait(Stage::Parent) && call.set_caching(Caching::Waits(Arc::clone(&key))).is_some()
        });
        if waits != Some(true) {
            return;
        }
        let counters = &self.results.counters;
        match self.results.find(&key, attempt, now) {
            CacheLookup::Hit(cached) => {
                counters.hits.inc();
                self.end_call(attempt, &cached.reply(), now);
            }
            CacheLookup::Joined => {
                self.counts.coalesced.inc();
                // The call may have ended before it was added to the list.
                if self.table.with(attempt, |_| ()).is_none() {
                    self.results.leave(&key, attempt);
                }
            }
            CacheLookup::Leads => {
                counters.misses.inc();
                if self.set_caching(attempt, Caching::Leads(Arc::clone(&key), Arc::clone(policy))) {
                    return self.route(attempt, now);
                }
                // The call was cancelled meanwhile. Restart the calls that joined it.
                let waiting = self.results.share_result(&key, policy, None, now);
                self.restart(waiting, &Caching::Allowed, now);
            }
        }
    }

    fn set_caching(&self, attempt: Attempt, caching: Caching) -> bool {
        self.table.with(attempt, |call| call.set_caching(caching)).flatten().is_some()
    }

    /// Caches the result of a finished call and passes it to the identical calls that wait for it.
    pub(crate) fn share_result(
        self: &Arc<Self>,
        attempt: Attempt,
        caching: &Caching,
        has_streamed: bool,
        reply: &Reply<'_>,
        now: Instant,
    ) {
        let (key, policy) = match caching {
            Caching::Allowed | Caching::Never => return,
            Caching::Waits(key) => return self.results.leave(key, attempt),
            Caching::Leads(key, policy) => (key, policy),
        };
        let waiting = self.results.share_result(key, policy, (!has_streamed).then_some(reply), now);
        match reply.status {
            // The waiting calls have their own deadlines and callers.
            Status::TimedOut | Status::Cancelled => self.restart(waiting, &Caching::Allowed, now),
            // They also have their own permissions.
            Status::Refused if matches!(reply.refusal(), Ok(Refusal::Denied(_))) => {
                self.restart(waiting, &Caching::Never, now)
            }
            // A result longer than one frame was streamed to one caller only.
            _ if has_streamed => self.restart(waiting, &Caching::Never, now),
            _ => waiting.into_iter().for_each(|attempt| self.end_call(attempt, reply, now)),
        }
    }

    fn restart(self: &Arc<Self>, waiting: impl IntoIterator<Item = Attempt>, caching: &Caching, now: Instant) {
        for attempt in waiting {
            if self.set_caching(attempt, caching.clone()) {
                self.route(attempt, now);
            }
        }
    }
}
