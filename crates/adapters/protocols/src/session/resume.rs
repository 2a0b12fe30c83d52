//! Moves a session from one connection to the next, and from one node to another.

use std::time::Instant;

use bytes::{Bytes, BytesMut};
use sinew_access::Permit;
use sinew_core::session::{Codec, Session};
use sinew_pubsub::{Queued, Withdrawal};
use sinew_wire::PeerId;

use super::ClientSession;
use super::overlap::{Overlap, Taken};
use super::warnings::Loss;

/// A session that is saved takes along the unread retained values of this many pages, each of up to 1,024.
const MAX_RETAINED_PAGES: usize = 64;

impl ClientSession {
    /// The session's permit, which follows the access list.
    pub(crate) fn permit(&self) -> &Permit {
        self.presence.admission.permit()
    }

    /// The id of the client's login, if it has one. A session keeps it while it is refused.
    pub(crate) fn login(&self) -> Option<PeerId> {
        let permissions = self.permit().permissions();
        let first = || Some(self.runs.publisher.origin().peer).filter(|_| self.began_with_login);
        permissions.id().or_else(|| permissions.refusal().and_then(|_| first()))
    }

    /// What [`Self::reopen`] needs to admit the client again. It holds no secret.
    pub(crate) fn saved_login(&self) -> Bytes {
        self.permit().permissions().saved_login().into()
    }

    /// Whether the access list still admits the client.
    pub(crate) fn is_admitted(&self) -> bool {
        self.presence.admission.refusal().is_none()
    }

    /// Whether the client's login is revoked or removed.
    pub(crate) fn has_lost_login(&self) -> bool {
        self.presence.admission.refusal().is_some_and(sinew_access::Refusal::ends_login)
    }

    /// Whether the permissions of this session are also those of `other`. Without a login they depend on the address.
    pub(crate) fn has_permissions_of(&self, other: &Self) -> bool {
        let [ours, theirs] = [self, other].map(|session| session.permit().permissions());
        self.login().is_some_and(|login| other.login() == Some(login)) || ours.is_equivalent(&theirs)
    }

    /// Sets whether a subscription that loses its permission is paused until it has one again, instead of ended.
    pub(crate) const fn keep_denied(&mut self, keeps: bool) {
        self.subscriptions.keeps_denied = keeps;
    }

    /// Runs `subscribe`, which starts subscriptions that were granted earlier. Those that are denied now start paused.
    pub(crate) fn resubscribe<T>(&mut self, subscribe: impl FnOnce(&mut Self) -> T) -> T {
        self.subscriptions.were_granted = true;
        let result = subscribe(self);
        self.subscriptions.were_granted = false;
        result
    }

    /// From now on queue groups prefer their other members, and a retained message counts as a will.
    pub(crate) fn set_disconnected(&mut self) {
        self.runs.flush_all(Instant::now());
        self.context.pubsub.set_silent(self.queue.client(), true);
    }

    /// The handle of the client's messages that wait for the store.
    pub(crate) fn withdrawal(&mut self) -> Withdrawal {
        self.runs.publisher.withdrawal()
    }

    /// The sequence number of the client's next message.
    pub(crate) const fn next_seq(&self) -> u64 {
        self.runs.next_seq()
    }

    /// Withdraws the unacknowledged messages of QoS 1 from the store. Call it after [`Self::set_disconnected`].
    pub(crate) fn withdraw(&mut self) {
        self.withdrawal().withdraw_before(self.runs.next_seq());
    }

    /// Frees the client's slot. The subscriptions stay.
    pub(crate) fn detach(&mut self) {
        if self.presence.admission.go_offline() {
            self.context.pubsub.permit_changed();
        }

        self.presence.replace(None);
        self.shrink();
    }

    /// Passes all that is queued to an offline codec, and returns which messages those were.
    pub(crate) fn deliver_rest(&mut self, codec: &mut impl Codec) -> Vec<Taken> {
        self.overlap.get_or_insert_default().taken = Some(Vec::new());
        for pages in 1.. {
            self.deliver(codec, &mut BytesMut::new(), Instant::now());
            if !self.queue.is_searching() {
                break;
            }
            if pages == MAX_RETAINED_PAGES {
                self.queue.skip_retained(|_| true);
                self.count_dropped(1);
                self.warn_once(Loss::Delivery, None, "its session was saved before it had read all retained values");
            }
        }
        self.overlap.as_mut().and_then(|overlap| overlap.taken.take()).unwrap_or_default()
    }

    /// Leaves out the messages that the session's previous node has taken.
    pub(crate) fn skip(&mut self, taken: Vec<Taken>) {
        self.overlap = (!taken.is_empty()).then(|| Box::new(Overlap::skipping(taken, Instant::now())));
    }

    /// Ends the subscriptions, and discards what they have queued without counting it: another node has it too.
    pub(crate) fn discard_queued(&mut self) {
        self.subscriptions.end_all();
        self.queue.skip_retained(|_| true);
        let now = Instant::now();
        while let Some(item) = self.queue.pop(usize::MAX, usize::MAX, now) {
            // A share of a queue group has reached only this node.
            if let Queued::Messages { slice, subscriptions, confirm } = item
                && let Some(member) =
                    subscriptions.first().and_then(|number| self.subscriptions.former_members.get(number))
            {
                self.queue.give_back(member, slice, confirm);
            }
        }
    }

    /// Continues with the slot and the permissions of a new login.
    pub(crate) fn attach(&mut self, mut fresh: Self) {
        if self.presence.admission.adopt(&fresh.presence.admission) {
            self.context.pubsub.permit_changed();
        }

        let entry = fresh.presence.entry.take();
        self.presence.replace(entry.inspect(|entry| entry.on_listing(self.subscriptions.listing(&self.queue))));
        self.context.pubsub.set_silent(self.queue.client(), false);
    }
}
