//! Applies a new access list to the open calls. `accept` checks new calls.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use sinew_access::Verb;
use sinew_wire::call::{Reply, Status, refused_body};
use sinew_wire::{PeerId, Refusal};

use crate::calls::entry::{Caching, CallEntry, ReplyTo, Stage};
use crate::calls::finish::Cause;
use crate::calls::id::CallId;
use crate::calls::replies::refused;
use crate::calls::router::Router;

impl Router {
    /// Refuses a revoked caller on another node. That node may not have the newest list.
    pub(crate) fn check_remote_caller(&self, caller: PeerId) -> Result<(), Refusal> {
        if !self.is_revoked(caller) {
            return Ok(());
        }
        self.counts.revoked_callers.inc();
        Err(Refusal::Denied("the caller's key is revoked".to_owned()))
    }

    pub(crate) fn has_access_list(&self) -> bool {
        self.access.get().is_some_and(|access| !access.load().is_unrestricted())
    }

    fn is_revoked(&self, caller: PeerId) -> bool {
        self.access.get().is_some_and(|access| access.is_revoked(caller))
    }

    /// See [`crate::calls::Calls::recheck`].
    pub(crate) fn recheck(self: &Arc<Self>, now: Instant) {
        self.rechecks.fetch_add(1, Ordering::AcqRel);
        // Queued calls go first, or they would start as the running ones free their slots.
        let queued = self.table.find(|entry| !entry.stage.is_dispatched() && self.is_denied(entry));
        for attempt in queued.into_iter().chain(self.table.find(|entry| self.is_denied(entry))) {
            self.end_if_denied(attempt.call, now);
        }
        let reply = Reply::failure(0, Status::Unknown, "the provider lost its permission to serve this procedure");
        for attempt in self.table.find(|entry| denied_provider(entry).is_some()) {
            let provider = self.table.with(attempt, |entry| denied_provider(entry)).flatten();
            // While the provider has its lease, it would get a queued call in place of this one.
            if provider.is_some_and(|id| self.instance(id).is_none()) {
                self.end_attempt(attempt, None, Cause::Denied, &reply, now);
            }
        }
    }

    /// Whether the caller has lost its permission. Child calls are not checked, because they end with their parent.
    fn is_denied(&self, entry: &CallEntry) -> bool {
        match (&entry.reply_to, &entry.route) {
            (ReplyTo::Peer { link, .. }, Some(route)) => !link.permit.may(Verb::Call, &route.procedure.name),
            (ReplyTo::Peer { .. }, None) => self.is_revoked(entry.caller),
            _ => false,
        }
    }

    /// Ends a call whose caller has lost its permission. Returns whether it did.
    pub(crate) fn end_if_denied(self: &Arc<Self>, id: CallId, now: Instant) -> bool {
        let Some(mut entry) = self.table.take_if(id, |entry| self.is_denied(entry)) else { return false };
        let refusal = self.count_refusal(&entry);
        let (text, body) = (refusal.to_string(), refused_body(&refusal));
        // `Refused` would promise that the call was not executed.
        let reply = match entry.stage.is_dispatched() || entry.maybe_executed || entry.gather.is_some() {
            true => Reply::failure(0, Status::Unknown, &text),
            false => refused(&body),
        };
        // Identical calls of other clients must not share this failure.
        let caching = entry.route.as_mut().map(|route| std::mem::replace(&mut route.caching, Caching::Never));
        let attempt = id.attempt(entry.attempt);
        self.finish(id, entry, Cause::Denied, &reply, now);
        if let Some(caching) = caching {
            self.share_result(attempt, caching, false, &Reply::failure(0, Status::Cancelled, ""), now);
        }
        true
    }

    fn count_refusal(&self, entry: &CallEntry) -> Refusal {
        let checked = match (&entry.reply_to, &entry.route) {
            (ReplyTo::Peer { link, .. }, Some(route)) => {
                link.permit.check(Verb::Call, &route.procedure.name).map_err(Refusal::from)
            }
            _ => self.check_remote_caller(entry.caller),
        };
        checked.err().unwrap_or_else(|| Refusal::Denied("the access list changed during the call".to_owned()))
    }
}

/// The local provider that executes the call, if it may no longer serve the procedure.
fn denied_provider(entry: &CallEntry) -> Option<u64> {
    let Stage::AtProvider(provider) = &entry.stage else { return None };
    (!provider.link.permit.may(Verb::Serve, &provider.name)).then_some(provider.id)
}
