//! Applies a new access list to the open calls. `accept` checks new calls.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use sinew_access::Verb;
use sinew_wire::call::{Reply, Status, refused_body};
use sinew_wire::{PeerId, Refusal};

use crate::calls::call::{Caching, Call, Cause, Stage};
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
        let queued = self.table.find(|call| !call.stage().is_dispatched() && self.is_denied(call));
        for attempt in queued.into_iter().chain(self.table.find(|call| self.is_denied(call))) {
            self.end_if_denied(attempt.call, now);
        }
        let reply = Reply::failure(0, Status::Unknown, "the provider lost its permission to serve this procedure");
        for attempt in self.table.find(|call| denied_provider(call).is_some()) {
            let provider = self.table.with(attempt, |call| denied_provider(call)).flatten();
            // While the provider has its lease, it would get a queued call in place of this one.
            if provider.is_some_and(|id| self.instance(id).is_none()) {
                self.end_attempt(attempt, None, Cause::Denied, &reply, now);
            }
        }
    }

    /// Whether the caller has lost its permission. Child calls are not checked, because they end with their parent.
    fn is_denied(&self, call: &Call) -> bool {
        call.peer().is_some_and(|(link, _)| match call.route() {
            Some(route) => !link.permit.may(Verb::Call, &route.procedure.name),
            None => self.is_revoked(call.spec().caller),
        })
    }

    /// Ends a call whose caller has lost its permission. Returns whether it did.
    pub(crate) fn end_if_denied(self: &Arc<Self>, id: CallId, now: Instant) -> bool {
        let Some(mut call) = self.table.take_if(id, |call| self.is_denied(call)) else { return false };
        let body = refused_body(&self.count_refusal(&call));
        // Identical calls of other clients must not share this failure.
        let (attempt, caching) = (call.attempt().id, call.set_caching(Caching::Never));
        self.finish(call, Cause::Denied, &refused(&body), now);
        if let Some(caching) = &caching {
            self.share_result(attempt, caching, false, &Reply::failure(0, Status::Cancelled, ""), now);
        }
        true
    }

    fn count_refusal(&self, call: &Call) -> Refusal {
        let checked = match call.peer().zip(call.route()) {
            Some(((link, _), route)) => link.permit.check(Verb::Call, &route.procedure.name).map_err(Refusal::from),
            None => self.check_remote_caller(call.spec().caller),
        };
        checked.err().unwrap_or_else(|| Refusal::Denied("the access list changed during the call".to_owned()))
    }
}

/// The local provider that executes the call, if it may no longer serve the procedure.
fn denied_provider(call: &Call) -> Option<u64> {
    let Stage::AtProvider(provider) = call.stage() else { return None };
    (!provider.link.permit.may(Verb::Serve, &provider.name)).then_some(provider.id)
}
