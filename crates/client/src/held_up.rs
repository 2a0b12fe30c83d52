//! Warns if a client's publishes wait for one of its own subscriptions.
//!
//! A subscription with the policy `block` holds back its publishers' credit, and a client has one window for all topics.
//! So a reader that publishes through the same client waits for itself, until the node gives up and drops messages.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use sinew_wire::Policy;

use crate::clock::deadline_in;
use crate::inbox::Inbox;
use crate::state::{LinkPhase, Shared, State};

/// A reader that is merely slow returns credit sooner. The node starts to drop messages after 5 s.
const PATIENCE: Duration = Duration::from_secs(1);

impl Shared {
    /// Like [`Shared::in_turn`], for a publish on `topic`. Cancel safe.
    pub(crate) async fn publish_in_turn<T, E>(
        &self,
        topic: &str,
        attempt: impl FnMut(&mut State) -> Result<Option<T>, E>,
    ) -> Result<T, E> {
        let mut publishing = pin!(self.in_turn(attempt));

        if let Some(inbox) = self.blocking_subscription(topic) {
            // Boxed, so that the timer does not enlarge the future of every publish.
            match Box::pin(self.clock.timeout_at(deadline_in(PATIENCE), &mut publishing)).await {
                Ok(published) => return published,
                Err(_) => self.warn_if_held_up(&inbox, topic),
            }
        }
        publishing.await
    }

    /// A subscription of this client that may be the reason why a publish waits.
    fn blocking_subscription(&self, topic: &str) -> Option<Arc<Inbox>> {
        if self.has_warned_of_block.load(Ordering::Relaxed) {
            return None;
        }

        let blocks =
            |inbox: &&Arc<Inbox>| inbox.options.policy == Policy::Block && inbox.options.pattern.matches(topic);
        self.state.lock().inboxes.values().find(blocks).cloned()
    }

    fn warn_if_held_up(&self, inbox: &Inbox, topic: &str) {
        let is_held_up = self.state.lock().lacks_credit() && !inbox.is_awaited();
        if is_held_up && !self.has_warned_of_block.swap(true, Ordering::Relaxed) {
            let pattern = inbox.options.pattern.as_str();
            tracing::warn!(
                "all publishes of this client wait for its own subscription to {pattern}, which has the policy block: \
                 publish on {topic} with a second client"
            );
        }
    }
}

impl State {
    fn lacks_credit(&self) -> bool {
        self.phase == LinkPhase::Up && self.window.available() == 0
    }
}
