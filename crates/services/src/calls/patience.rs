//! Calls that wait look up once in a while: for a link to the provider's node, whether another provider can be reached; in the
//! queue of a provider, whether their turn can come in time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::choice::InstanceId;
use sinew_wire::call::{Reply, Status, Strategy};

use crate::calls::entry::{Entry, Place};
use crate::calls::service::{Counts, Service};
use crate::calls::settle::Cause;
use crate::calls::table::CallId;

/// What callers hear whose turn would come too late.
pub(crate) const TOO_LATE: &str = "its turn at the provider would come after its deadline";

impl Service {
    /// Notes when a call that waits for a link is to look elsewhere. `false` if it does not wait any more.
    pub(crate) fn wait_for_link(&self, id: CallId, attempt: u8, now: Instant) -> bool {
        let noted = self.table.with(id, attempt, |entry| {
            entry.timer = entry.timer.min(now + self.config.link_patience);
            matches!(entry.place, Place::Waiting { .. })
        });
        noted == Some(true)
    }

    /// It waits on, if it still does.
    pub(crate) fn wait_on(&self, id: CallId, attempt: u8, now: Instant) {
        self.table.with(id, attempt, |entry| {
            if matches!(entry.place, Place::Waiting { .. } | Place::Queued { .. }) {
                entry.look_again(self.config.link_patience, now);
            }
        });
    }

    /// The link takes its time: its node may be dead, and the realm not know it yet. If there is a provider that can be
    /// reached, the call goes there, and this is `true`; else it waits on. A sticky one waits too: it belongs where it is.
    pub(crate) fn go_elsewhere(self: &Arc<Self>, id: CallId, attempt: u8, now: Instant) -> bool {
        let waits = self.table.with(id, attempt, |entry| {
            let Place::Waiting { node, .. } = entry.place else { return None };
            let may = entry.may_retry(Status::NotSent, self.config.attempts, now);
            let route = entry.route.as_ref().filter(|route| may && route.strategy != Strategy::Sticky)?;
            Some((node, Arc::clone(&route.procedure), route.excluded.clone()))
        });
        let Some(Some((node, procedure, excluded))) = waits else { return false };
        let can_be_reached = |at| at == self.node || self.peers.has_link(&at);
        let fits = |other: &InstanceId| can_be_reached(other.node) && !excluded.contains(other);
        let there_is = procedure.has_one(self.view_of_realm(), fits, now);
        // Whoever takes it off the list decides about it: the link may have come this moment.
        if !there_is || !self.peers.unwait(&node, id) {
            return false;
        }
        Counts::count(&self.counts.link_missed);
        let reply = Reply::failure(0, Status::NotSent, "there is no link to the provider's node yet");
        self.ended(id, attempt, None, Cause::Unreachable, &reply, now);
        true
    }
}

impl Entry {
    /// When it is twice as old: to look takes time in proportion to all that wait, or to the providers.
    pub(crate) fn look_again(&mut self, soonest: Duration, now: Instant) {
        let age = now.saturating_duration_since(self.opened);
        self.timer = self.timer.min(now + age.max(soonest));
    }
}
