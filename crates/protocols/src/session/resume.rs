//! Moves a session from one connection to the next.

use std::time::Instant;

use sinew_access::Permit;
use sinew_wire::PeerId;

use super::ClientSession;

impl ClientSession {
    /// The session's permit, which follows the access list.
    pub(crate) fn permit(&self) -> &Permit {
        self.presence.admission.permit()
    }

    /// The id of the client's login, if it has one.
    pub(crate) fn login(&self) -> Option<PeerId> {
        self.permit().permissions().id()
    }

    /// Whether the access list still admits the client.
    pub(crate) fn is_admitted(&self) -> bool {
        self.presence.admission.refusal().is_none()
    }

    /// Whether the permissions of this session are also those of `other`. Without a login they depend on the address.
    pub(crate) fn has_permissions_of(&self, other: &Self) -> bool {
        let [ours, theirs] = [self, other].map(|session| session.permit().permissions());
        (ours.id().is_some() && ours.id() == theirs.id()) || ours.is_equivalent(&theirs)
    }

    /// From now on queue groups prefer their other members, and a retained message counts as a will.
    pub(crate) fn set_disconnected(&mut self) {
        self.runs.flush_all(Instant::now());
        self.context.pubsub.set_silent(self.queue.client(), true);
    }

    /// Frees the client's slot. The subscriptions stay.
    pub(crate) fn detach(&mut self) {
        self.presence.replace(None);
        self.shrink();
    }

    /// Continues with the slot of a new login.
    pub(crate) fn attach(&mut self, mut fresh: Self) {
        let entry = fresh.presence.entry.take();
        self.presence.replace(entry.inspect(|entry| entry.on_listing(self.subscriptions.listing(&self.queue))));
        self.context.pubsub.set_silent(self.queue.client(), false);
    }
}
