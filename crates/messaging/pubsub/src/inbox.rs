//! The owners of inboxes, and who receives their messages.
//!
//! An inbox needs no permission, and every responder learns its name. So it belongs to the login that subscribed to it
//! first, until that login's last subscription to it ends. A node announces such a subscription as a
//! [claim](crate::facts::Fact::Claim).

use hashbrown::HashMap;
use parking_lot::RwLock;
use sinew_topic::{Topic, is_inbox};

use crate::route::{Interested, Matched};
use crate::subscription::Subscription;
use crate::subscription::spec::{Kind, Owner};

/// Removes from the recipients of a message to an inbox all but the login that owns it. The access list cannot express
/// that: a reply's name does not say which topic was asked.
///
/// Two logins can claim an inbox on two nodes before either node has heard of the other. Nothing says which was first,
/// so each gets only what is published on its own node, or is addressed to it.
pub(crate) fn keep_private(topic: &Topic, matched: &mut Matched) {
    if !is_inbox(topic.as_str()) {
        return;
    }
    let here = matched.local.iter().find(|subscription| is_inbox_subscription(subscription));
    let is_enforced = here.is_some_and(|here| here.client.permit.is_enforced());
    let mut claims = matched.remote.iter().filter_map(|interested| interested.owner);
    let owner = here.map(|here| here.login()).or_else(|| claims.next());
    let is_contested = here.is_none() && claims.any(|claim| Some(claim) != owner);
    matched.local.retain(|subscription| match is_contested {
        true => !subscription.client.permit.is_enforced(),
        false => may_read(subscription, topic, owner),
    });
    matched.remote.retain(|interested| match interested.owner {
        Some(claim) => !is_contested && Some(claim) == owner,
        // That node may not have heard of the owner yet.
        None => !is_enforced,
    });
}

/// The recipients of a reply that is addressed to one node: that node and all others where the same login has the inbox.
/// `None` if that node's claim is not among the matches.
pub(crate) fn shared_with(mut matched: Matched, is_addressed: impl Fn(&Interested) -> bool) -> Option<Matched> {
    matched.remote.retain(|interested| interested.owner.is_some());
    matched.local.retain(|subscription| is_inbox_subscription(subscription));
    matched.stored = None;
    matched.remote.iter().any(is_addressed).then_some(matched)
}

pub(crate) fn is_inbox_subscription(subscription: &Subscription) -> bool {
    matches!(subscription.kind(), Kind::Inbox(_))
}

/// Whether a subscription may get a message on `topic`, as far as inboxes are concerned. Without an `owner` it must
/// name the inbox: a wide pattern would collect the replies that come after their requester has left.
pub(crate) fn may_read(subscription: &Subscription, topic: &Topic, owner: Option<Owner>) -> bool {
    if !is_inbox(topic.as_str()) || !subscription.client.permit.is_enforced() {
        return true;
    }
    owner.map_or_else(|| is_inbox(subscription.pattern().as_str()), |owner| owner == subscription.login())
}

/// Where a subscription to an inbox is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    Here,
    Elsewhere,
}

/// Who has subscribed to each inbox in the realm. The limits on subscriptions and on other nodes' patterns bound it.
#[derive(Debug, Default)]
pub(crate) struct InboxOwners(RwLock<HashMap<Box<str>, Vec<Claims>>>);

#[derive(Debug)]
struct Claims {
    owner: Owner,
    place: Place,
    count: usize,
}

impl InboxOwners {
    /// Counts a new subscription on this node. Returns `false` if the inbox belongs to another login.
    pub(crate) fn claim(&self, inbox: &str, owner: Owner) -> bool {
        let mut inboxes = self.0.write();
        let all = inboxes.entry(inbox.into()).or_default();
        let is_owner_here = all.iter().any(|claims| (claims.owner, claims.place) == (owner, Place::Here));
        let is_granted = is_owner_here || all.iter().all(|claims| claims.owner == owner);
        if is_granted {
            count(all, owner, Place::Here);
        }
        is_granted
    }

    /// Counts a subscription that exists already.
    pub(crate) fn add(&self, inbox: &str, owner: Owner, place: Place) {
        count(self.0.write().entry(inbox.into()).or_default(), owner, place);
    }

    pub(crate) fn release(&self, inbox: &str, owner: Owner, place: Place) {
        let mut inboxes = self.0.write();
        let Some(all) = inboxes.get_mut(inbox) else { return };
        all.retain_mut(|claims| {
            claims.count -= usize::from((claims.owner, claims.place) == (owner, place));
            claims.count > 0
        });
        if all.is_empty() {
            inboxes.remove(inbox);
        }
    }

    /// Whether the realm is known to have more than one subscription to the inbox.
    pub(crate) fn is_shared(&self, inbox: &str) -> bool {
        self.0.read().get(inbox).is_some_and(|all| all.iter().map(|claims| claims.count).sum::<usize>() > 1)
    }

    /// Whether another node has a subscription to the inbox.
    pub(crate) fn is_elsewhere(&self, inbox: &str) -> bool {
        self.0.read().get(inbox).is_some_and(|all| all.iter().any(|claims| claims.place == Place::Elsewhere))
    }
}

fn count(all: &mut Vec<Claims>, owner: Owner, place: Place) {
    match all.iter_mut().find(|claims| (claims.owner, claims.place) == (owner, place)) {
        Some(claims) => claims.count += 1,
        None => all.push(Claims { owner, place, count: 1 }),
    }
}
