//! Hands the unread messages of queue group members to the other members when they stop, or the client closes.

use sinew_wire::Control;

use crate::error::messages::SubscribeError;
use crate::inbox::{Inbox, Membership};
use crate::standing::Phase;
use crate::state::{LinkPhase, Shared};

impl Shared {
    /// Unsubscribes all members. Each yields nothing until the node has said whether the group has taken its messages.
    pub(crate) fn leave_groups(&self) {
        let members: Vec<_> = self.state.lock().inboxes.values().filter(|inbox| inbox.is_member()).cloned().collect();

        for inbox in members {
            let mut membership = inbox.membership.lock();
            let Membership::Reading { link, offset } = *membership else { continue };

            self.with(|state| {
                if state.phase != LinkPhase::Up || !state.inboxes.contains_key(&inbox.number) {
                    return;
                }

                // The node gives all uncredited messages to the other members.
                for credit in [inbox.consume(link, offset), inbox.flush_credit()].iter().flatten() {
                    state.batch.control(credit);
                }
                state.batch.control(&Control::Unsubscribe { subscription: inbox.number });
                *membership = Membership::Leaving;
            });
        }
    }

    /// Unsubscribes a member that has credited all that it has. It gets the node's answer, unlike a dropped subscription.
    pub(crate) fn stop_member(&self, inbox: &Inbox) {
        let mut membership = inbox.membership.lock();
        if !matches!(*membership, Membership::Reading { .. }) {
            return;
        }

        *membership = Membership::Stopping;
        self.with(|state| {
            if state.phase == LinkPhase::Up && state.inboxes.contains_key(&inbox.number) {
                state.batch.control(&Control::Unsubscribe { subscription: inbox.number });
            }
        });
    }
}

impl Inbox {
    /// Applies the node's answer to [`Shared::leave_groups`] or [`Shared::stop_member`]. Returns `false` if this
    /// subscription was not leaving.
    ///
    /// If nobody has taken the messages, the application can still read them, as it can those of any other subscription.
    pub(crate) fn finish_leaving(&self, are_taken: bool) -> bool {
        if self.finish_stopping(are_taken).is_some() {
            return true;
        }

        let mut membership = self.membership.lock();
        if *membership != Membership::Leaving {
            return false;
        }
        if are_taken {
            *membership = Membership::HandedOver;
        }
        drop(membership);

        self.end(SubscribeError::Closed);
        true
    }

    /// Ends a member that is stopping, and returns its previous phase. If the runs in transit `are_taken`, it drops them.
    pub(crate) fn finish_stopping(&self, are_taken: bool) -> Option<Phase> {
        let mut membership = self.membership.lock();
        if *membership != Membership::Stopping {
            return None;
        }

        *membership = Membership::Reading { link: 0, offset: 0 };
        Some(if are_taken { self.abandon(SubscribeError::Stopped) } else { self.end(SubscribeError::Stopped) })
    }
}
