use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::{Stream, StreamExt};

use crate::error::messages::SubscribeError;
use crate::received::Message;
use crate::subscription::{Event, Subscription};

/// A [`Stream`] of a subscription's messages, without the gap events. Created by [`Subscription::messages`].
pub struct Messages {
    pub(crate) subscription: Subscription,
    missed: u64,
}

impl Subscription {
    /// Returns a stream of only the messages. Gaps are logged as warnings and counted in [`Messages::missed`].
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::SubscribeError> {
    /// let mut sensors = client.subscribe("sensors.>").await?.messages();
    /// while let Some(message) = sensors.next().await {
    ///     println!("{}: {:?}", message.topic(), message.payload());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub const fn messages(self) -> Messages {
        Messages { subscription: self, missed: 0 }
    }
}

impl Messages {
    /// Returns the next message, or `None` after the subscription has ended. Cancel safe.
    pub async fn next(&mut self) -> Option<Message> {
        StreamExt::next(self).await
    }

    /// Unsubscribes gracefully. See [`Subscription::stop`].
    ///
    /// # Errors
    /// Those of [`Subscription::stop`].
    pub async fn stop(&mut self) -> Result<(), SubscribeError> {
        self.subscription.stop().await
    }

    /// The sum of all [`Event::Lagged`] so far. Each [`Event::Resumed`] is a gap of unknown size, and counts as one.
    pub const fn missed(&self) -> u64 {
        self.missed
    }

    /// Returns the underlying subscription, which also yields the gaps.
    pub fn into_events(self) -> Subscription {
        self.subscription
    }
}

impl Stream for Messages {
    type Item = Message;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Message>> {
        loop {
            match ready!(Pin::new(&mut self.subscription).poll_next(cx)) {
                Some(Event::Message(message)) => return Poll::Ready(Some(message)),
                Some(Event::Lagged(missed)) => {
                    self.missed = self.missed.saturating_add(missed);
                    let pattern = self.subscription.pattern().as_str();
                    tracing::warn!(pattern, missed, "the subscription missed messages");
                }
                Some(Event::Resumed) => {
                    self.missed = self.missed.saturating_add(1);
                    let pattern = self.subscription.pattern().as_str();
                    tracing::warn!(pattern, "reconnected: messages published while disconnected are missing");
                }
                None => return Poll::Ready(None),
            }
        }
    }
}

impl fmt::Debug for Messages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Messages").field("subscription", &self.subscription).field("missed", &self.missed).finish()
    }
}
