//! The subscriber's side of attention: intervals and their names.

use std::time::Duration;

use sinew_wire::Control;

use crate::error::messages::SubscribeError;
use crate::messages::Messages;
use crate::subscription::Subscription;

/// Common intervals for a user interface. Only the interval is sent to the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Attention {
    /// Hidden: a pause.
    None,
    /// Out of view: every 2 s.
    Low,
    /// In view: every 500 ms.
    Medium,
    /// Hovered, focused or pinned: every 100 ms.
    High,
}

impl Attention {
    /// The interval for [`SubscriptionBuilder::every`](crate::SubscriptionBuilder::every) and
    /// [`Subscription::set_every`].
    pub const fn every(self) -> Duration {
        match self {
            Self::None => Duration::MAX,
            Self::Low => Duration::from_secs(2),
            Self::Medium => Duration::from_millis(500),
            Self::High => Duration::from_millis(100),
        }
    }
}

impl Subscription {
    /// The current [interval](crate::SubscriptionBuilder::every).
    pub fn every(&self) -> Duration {
        self.inbox.every().duration()
    }

    /// Changes the [interval](crate::SubscriptionBuilder::every). Never waits, and also applies after a reconnect.
    ///
    /// After a change to zero, [`Subscription::ready`] waits until all nodes forward every message again.
    ///
    /// # Errors
    /// The interval is out of range or does not suit the subscription, or the subscription has ended. The previous
    /// interval then stays in place.
    pub fn set_every(&self, every: Duration) -> Result<(), SubscribeError> {
        let every = self.inbox.options.interval(every)?;
        self.shared().with(|state| {
            self.end_reason().map_or(Ok(()), Err)?;
            if self.inbox.set_every(every) != every {
                state.send_if_up(&Control::Every { subscription: self.inbox.number, every_ms: every.millis() });
            }
            Ok(())
        })
    }
}

impl Messages {
    /// Changes the interval.
    ///
    /// # Errors
    /// As [`Subscription::set_every`].
    pub fn set_every(&self, every: Duration) -> Result<(), SubscribeError> {
        self.subscription.set_every(every)
    }
}
