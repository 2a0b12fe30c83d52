//! Keeps the node's [`RealmView`] up to date.

use std::sync::Arc;

use sinew_membership::view::{Company, RealmView};
use tokio::sync::watch;

use crate::addresses::Sightings;
use crate::parts::JoinParts;
use crate::reach::{awaits_local_node, is_answered};

/// The only writer of the view.
#[derive(Debug)]
pub(crate) struct Viewer {
    parts: Arc<JoinParts>,
    view: watch::Sender<Arc<RealmView>>,
}

impl Viewer {
    pub(crate) fn new(parts: Arc<JoinParts>) -> Self {
        Self { view: watch::Sender::new(Arc::new(look(&parts))), parts }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<RealmView>> {
        self.view.subscribe()
    }

    /// Wakes the readers only if the view has changed.
    pub(crate) fn refresh(&self) {
        // Under the view's lock, so that an older reading cannot replace a newer one.
        self.view.send_if_modified(|view| {
            let now = Arc::new(look(&self.parts));
            std::mem::replace(view, now) != *view
        });
    }

    /// Follows the members, the overlay and the invite. The standing has an owner of its own, who calls
    /// [`Self::refresh`]. Never returns.
    pub(crate) async fn follow(&self) {
        let mut members = self.parts.host.members_changed();
        let mut contacts = self.parts.overlay.contacts_changed();
        let mut invitation = self.parts.invitation.changes();
        loop {
            self.refresh();

            // The parts own the senders, so none of them closes.
            tokio::select! {
                _ = members.changed() => {}
                _ = contacts.changed() => {}
                _ = invitation.changed() => {}
            }
        }
    }
}

/// Reads each fact before the facts that it may turn into, so that no change slips through between two readings.
fn look(parts: &JoinParts) -> RealmView {
    let standing = parts.knowledge.borrow().standing();
    let is_expected = awaits_local_node(parts)
        || (standing.is_joining() && is_answered(parts))
        || parts.invitation.joining().answering.is_some();

    let overlay = parts.overlay.status();
    let member_count = parts.host.member_count();
    let company = if member_count > 0 {
        Company::Members
    } else if is_expected || overlay.peers > 0 || overlay.bootstrap.iter().any(|seed| !seed.ourselves) {
        Company::Expected
    } else {
        Company::Alone
    };

    let addresses = Sightings::new(parts, overlay.bootstrap, member_count).addresses(standing);
    RealmView::new(standing, company, addresses, parts.invitation.is_founder())
}
