//! The owners of the inboxes on this node.

use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_wire::PeerId;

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
