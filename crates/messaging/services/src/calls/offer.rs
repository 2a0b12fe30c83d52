//! The provider's side of moving a call: reports waiting calls, returns them on request, and offers free slots.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_wire::call::{Notice, Reply, Status, not_sent};

use crate::calls::call::{Call, Cause, Stage};
use crate::calls::id::Attempt;
use crate::calls::provider::LocalProvider;
use crate::calls::replies::millis;
use crate::calls::router::Router;
use crate::calls::waiting::Offer;
use crate::calls::wants::{Asker, Grant};
use crate::choice::InstanceId;

impl Router {
    /// Tells the caller's node, which may be this one, that a queued call could move. Runs under the lock of the call,
    /// so that the news of its start cannot overtake this.
    pub(crate) fn report_waiting(self: &Arc<Self>, call: &mut Call, now: Instant) {
        let Some((link, number)) = call.poll_report() else { return self.list_as_waiting(call, now) };
        // If the link is congested, the next check of the call tries again.
        if link.queue.push(|out| Notice::Waiting { call: number }.encode(out), &[][..]).is_ok() {
            call.on_reported();
        }
    }

    /// Ends an attempt that is still in the queue of a local provider, so that the call can go to another provider.
    pub(crate) fn give_back(self: &Arc<Self>, attempt: Attempt, now: Instant) {
        let Some(Stage::Queued { instance, ticket }) = self.table.with(attempt, |call| call.stage().clone()) else {
            return;
        };

        // Only the task that takes the call out of the queue may start it. So this proves that it has not started.
        if instance.unqueue(ticket) {
            let text = "the call was taken out of its provider's queue";
            let reply = Reply { code: not_sent::RETURNED, ..Reply::failure(0, Status::NotSent, text) };
            self.end_attempt(attempt, None, Cause::Replied, &reply, now);
        }
    }

    /// Records that a node has waiting calls for a local provider, and offers it the slots that are free.
    pub(crate) fn wanted(&self, id: u64, asker: Asker, calls: u32, waited: Duration, now: Instant) {
        if let Some(instance) = self.instance(id) {
            instance.want(asker, calls, waited, now);
            self.send_offers(&instance, instance.offers(now), now);
        }
    }

    /// Offers the slots that one node has declined to the next node.
    pub(crate) fn declined(&self, id: u64, asker: &Asker, slots: u32, now: Instant) {
        if let Some(instance) = self.instance(id) {
            instance.settle(asker, slots);
            self.send_offers(&instance, instance.offers(now), now);
        }
    }

    /// Records how many slots of a provider are occupied by handlers whose calls have ended.
    pub(crate) fn held(self: &Arc<Self>, session: u64, lease: u32, slots: u32, now: Instant) {
        let id = self.instances.read().by_lease.get(&(session, lease)).copied();
        if let Some(instance) = id.and_then(|id| self.instance(id)) {
            instance.set_held(slots as usize);
            self.fill_slots(&instance, now);
        }
    }

    /// Starts queued calls in the free slots of a provider, and offers the slots that remain.
    pub(crate) fn fill_slots(self: &Arc<Self>, instance: &Arc<LocalProvider>, now: Instant) {
        while let Some(next) = instance.next(now) {
            self.start(instance, next, now);
        }
        self.send_offers(instance, instance.offers(now), now);
    }

    pub(crate) fn send_offers(&self, instance: &LocalProvider, grants: Vec<Grant>, now: Instant) {
        for Grant { to, slots, after } in grants {
            match to {
                Asker::ThisNode => {
                    let from = InstanceId { node: self.node, id: instance.id };
                    self.offered(&instance.name, Offer { from, slots, after }, now);
                }
                // A draining node would not accept the calls.
                Asker::OtherNode(_) if self.is_draining() => {}
                Asker::OtherNode(link) => {
                    let after_ms = millis(after);
                    let notice = Notice::Offer { instance: instance.id, slots, after_ms, name: &instance.name };
                    link.upgrade().inspect(|link| link.advise(&notice));
                }
            }
        }
    }
}
