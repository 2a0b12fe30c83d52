//! The owners of the inboxes on this node, and who receives their replies.

use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_topic::{Topic, is_inbox};
use sinew_wire::PeerId;

use crate::route::Matched;
use crate::subscription::Subscription;
use crate::subscription::spec::Kind;

/// Under an access list, removes from the recipients of a reply all but the login that owns the inbox. The list cannot
/// express that: a reply's name does not say which topic was asked.
pub(crate) fn keep_private(topic: &Topic, matched: &mut Matched) {
    if !is_inbox(topic.as_str()) {
        return;
    }
    let owner = matched.local.iter().find(|subscription| matches!(subscription.kind(), Kind::Inbox(_))).cloned();
    matched.local.retain(|subscription| may_read(subscription, topic, owner.as_deref()));
    // Another node does not know the owner, and would let any login subscribe to the same inbox.
    if owner.is_some_and(|owner| owner.client.permit.is_enforced()) {
        matched.remote.clear();
    }
}

/// Whether a subscription may get a message on `topic`, as far as inboxes are concerned. Without an `owner` it must
/// name the inbox: a wide pattern would collect the replies that come after their requester has left.
pub(crate) fn may_read(subscription: &Subscription, topic: &Topic, owner: Option<&Subscription>) -> bool {
    if !is_inbox(topic.as_str()) || !subscription.client.permit.is_enforced() {
        return true;
    }
    let login = |subscription: &Subscription| subscription.client.permit.permissions().id();
    owner.map_or_else(|| is_inbox(subscription.pattern().as_str()), |owner| login(owner) == login(subscription))
}

/// An inbox needs no permission, and every responder learns its name. So it belongs to the login that subscribed to it
/// first, until that login's last subscription to it ends. All clients without a login count as one.
#[derive(Debug, Default)]
pub(crate) struct InboxOwners(Mutex<HashMap<Box<str>, Owner>>);

#[derive(Debug)]
struct Owner {
    login: Option<PeerId>,
    subscriptions: usize,
}

impl InboxOwners {
    /// Counts a subscription. Returns `false` if the inbox belongs to another login.
    pub(crate) fn claim(&self, inbox: &str, login: Option<PeerId>) -> bool {
        let mut owners = self.0.lock();
        let owner = owners.entry(inbox.into()).or_insert(Owner { login, subscriptions: 0 });
        owner.subscriptions += usize::from(owner.login == login);
        owner.login == login
    }

    pub(crate) fn release(&self, inbox: &str) {
        let mut owners = self.0.lock();
        match owners.get_mut(inbox) {
            Some(owner) if owner.subscriptions > 1 => owner.subscriptions -= 1,
            _ => _ = owners.remove(inbox),
        }
    }
}
