//! What the caller's node remembers in order to choose a provider and to retry.

use std::sync::Arc;

use sinew_wire::call::{Reply, Status, Strategy, not_sent};
use sinew_wire::{CachePolicy, MAX_TEXT};

use crate::calls::cache::CacheKey;
use crate::calls::call::attempt::AttemptState;
use crate::calls::id::CallId;
use crate::calls::procedure::Procedure;
use crate::calls::replies::{MERELY_BUSY, is_not_sent};
use crate::calls::waiting::Listed;
use crate::choice::InstanceId;

#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) procedure: Arc<Procedure>,
    pub(crate) strategy: Strategy,
    pub(crate) caching: Caching,
    pub(super) is_idempotent: bool,
    /// How many providers rejected it as overloaded.
    pub(super) refusals: u8,
    /// How many providers were lost while they had it.
    pub(super) losses: u8,
    /// Instances that were already tried.
    pub(super) excluded: Vec<InstanceId>,
    /// Instances that were asked in search of one that can meet the deadline. They may still offer a free slot.
    pub(super) asked: Vec<InstanceId>,
    /// Earlier attempts whose providers have fallen silent, and may still answer. Each counts as a loss.
    pub(super) silent: Vec<AttemptState>,
    /// How the previous attempt failed, without the body.
    pub(super) last: Option<Reply<'static>>,
    /// Why the last provider that declined the call has done so.
    pub(super) declined: Option<Arc<str>>,
    /// Set while the call waits in a queue and looks for a free slot.
    pub(super) listed: Option<Listed>,
    /// The provider that has offered a slot for this attempt.
    pub(super) offered: Option<InstanceId>,
    /// Whether a fresh lookup has already checked for further providers.
    pub(super) resolved: bool,
    /// Whether all nodes were asked for their providers, because the known providers were overloaded.
    pub(super) has_asked_all: bool,
    /// The child call to a second provider.
    pub(super) hedge: Option<CallId>,
}

/// How a call uses the result cache.
#[derive(Debug, Clone)]
pub(crate) enum Caching {
    /// It may use the cache, if the procedure has a cache policy.
    Allowed,
    /// It bypasses the cache.
    Never,
    /// It waits for the result of an identical call.
    Waits(Arc<CacheKey>),
    /// It is being executed, and identical calls wait for its result.
    Leads(Arc<CacheKey>, Arc<CachePolicy>),
}

impl Route {
    pub(crate) const fn new(procedure: Arc<Procedure>, strategy: Strategy, caching: Caching) -> Self {
        Self {
            procedure,
            strategy,
            caching,
            is_idempotent: false,
            refusals: 0,
            losses: 0,
            excluded: Vec::new(),
            asked: Vec::new(),
            silent: Vec::new(),
            last: None,
            declined: None,
            listed: None,
            offered: None,
            resolved: false,
            has_asked_all: false,
            hedge: None,
        }
    }

    /// The route of a child call, whose parent has already looked up the providers.
    pub(super) fn for_child(&self, excluded: Vec<InstanceId>) -> Self {
        Self { excluded, resolved: true, ..Self::new(Arc::clone(&self.procedure), Strategy::Balanced, Caching::Never) }
    }

    /// Whether the call looks for another provider with enough time after such a reply. A few busy providers are no
    /// sign of overload in a pool of slow workers.
    pub(super) fn searches_after(&self, status: Status, code: u16) -> bool {
        status == Status::Overloaded && code == MERELY_BUSY && self.strategy != Strategy::Sticky
    }

    /// If the call looks for a provider with enough time, those that it does not ask.
    pub(super) fn search(&self) -> Option<Vec<InstanceId>> {
        self.last.filter(|last| self.searches_after(last.status, last.code))?;

        // A provider that only had no link yet deserves a second try.
        let has_failed = self.losses > 0 || self.refusals > 0 || self.declined.is_some();
        Some([&self.asked[..], if has_failed { &self.excluded } else { &[] }].concat())
    }

    /// The instances that earlier attempts went to.
    pub(crate) fn tried(&self) -> Vec<InstanceId> {
        [&self.excluded[..], &self.asked].concat()
    }

    /// Records that the attempt at `instance` has failed with `reply`.
    pub(super) fn record(&mut self, instance: Option<InstanceId>, reply: &Reply<'_>) {
        let Reply { status, code, retry_after_ms, .. } = *reply;
        let searches = self.searches_after(status, code);
        if is_not_sent(reply, not_sent::RETURNED) {
            // A provider that has returned a call is as good as before, and may be the only one.
            self.asked.clear();
        } else {
            let tried = if searches { &mut self.asked } else { &mut self.excluded };
            tried.extend(instance.filter(|id| !tried.contains(id)));
        }
        if is_not_sent(reply, not_sent::DECLINED) {
            self.declined = Some(String::from_utf8_lossy(&reply.body[..reply.body.len().min(MAX_TEXT)]).into());
        }

        self.offered = self.listed.take().and_then(Listed::into_offered);
        self.last = Some(Reply { code, retry_after_ms, ..Reply::failure(0, status, "") });
        self.refusals = self.refusals.saturating_add((status == Status::Overloaded && !searches).into());
        self.losses += u8::from(status == Status::Unknown);
    }
}
