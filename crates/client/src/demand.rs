//! The publisher's side of attention: follows how often subscribers want a topic.
//!
//! Changes arrive at most every 100 ms, and the last change always arrives. A node that does not know another node's
//! interval assumes 0. So an idle source that gets a subscriber on another node runs at its top rate until that node
//! skips one of its messages. And when a subscriber without an interval loses its connection, the demand on other nodes
//! stays 0 for up to 10 minutes, while the subscriber's node waits for it to return.

use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::StreamExt;
use parking_lot::Mutex;
use sinew_core::{Advice, Interval};
use sinew_topic::DEMAND_PREFIX;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::client::Client;
use crate::error::messages::SubscribeError;
use crate::publisher::Publisher;
use crate::subscription::{Event, Subscription};

impl Publisher {
    /// Follows the demand for the topic, so that a source can rest while few or none of its messages are wanted.
    ///
    /// ```no_run
    /// # async fn read_sensor() -> String { String::new() }
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::Error> {
    /// let ecg = client.publisher("sensors.7.ecg")?;
    /// let mut demand = ecg.demand().await?;
    /// while demand.due().await {
    ///     ecg.publish(read_sensor().await).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Waits for the current value. It counts as one subscription, and needs the permission to publish on the topic.
    /// Cancel safe.
    ///
    /// # Errors
    /// The node refused, or the topic leaves no room for the prefix `$demand.`.
    pub async fn demand(&self) -> Result<Demand, SubscribeError> {
        let builder = self.client.subscription(format!("{DEMAND_PREFIX}{}", self.topic));
        let subscription = Mutex::new(builder.every(Interval::DEMAND.duration()).subscribe().await?);
        let feed = Arc::new(Feed { subscription, advice: AtomicU64::new(0) });
        if !poll_fn(|cx| feed.poll_advice(cx)).await {
            return Err(feed.subscription.lock().end_reason().unwrap_or(SubscribeError::Closed));
        }
        let (sender, changes) = watch::channel(());
        let _task = self.shared().clock.spawn(follow(Arc::downgrade(&feed), sender));
        Ok(Demand { feed, changes, last_due: None, _task, client: self.client.clone() })
    }
}

/// The shortest interval among all subscribers of a topic in the realm. Created by [`Publisher::demand`].
///
/// It is advice: a source may publish more or less often. It keeps its value while the client is disconnected.
pub struct Demand {
    feed: Arc<Feed>,
    changes: watch::Receiver<()>,
    last_due: Option<Instant>,
    _task: AbortOnDropHandle<()>,
    client: Client,
}

/// The task holds this weakly, so that dropping the last handle closes the client at once.
struct Feed {
    subscription: Mutex<Subscription>,
    /// The window in the low half, with `u32::MAX` for nobody, and the samples in the high half.
    advice: AtomicU64,
}

impl Feed {
    /// Stores the next advice. Returns `false` when the subscription has ended.
    fn poll_advice(&self, cx: &mut Context<'_>) -> Poll<bool> {
        while let Some(event) = ready!(self.subscription.lock().poll_next_unpin(cx)) {
            if let Event::Message(message) = event
                && let Some(advice) = Advice::parse(message.payload())
            {
                let window = if advice.is_wanted { advice.window_ms } else { u32::MAX };
                self.advice.store(u64::from(advice.samples) << 32 | u64::from(window), Ordering::Release);
                return Poll::Ready(true);
            }
        }
        Poll::Ready(false)
    }
}

async fn follow(feed: Weak<Feed>, changes: watch::Sender<()>) {
    while poll_fn(|cx| feed.upgrade().map_or(Poll::Ready(false), |feed| feed.poll_advice(cx))).await {
        changes.send_replace(());
    }
}

impl Demand {
    /// How often a message is wanted: zero for every message, [`Duration::MAX`] for none. One atomic load.
    ///
    /// A busy node lengthens the interval by up to five times. The result is capped at 5 min, so that a filter can
    /// pass it on to [`Subscription::set_every`].
    pub fn every(&self) -> Duration {
        match self.feed.advice.load(Ordering::Acquire) as u32 {
            u32::MAX => Duration::MAX,
            millis => Duration::from_millis(millis.into()).min(Interval::LONGEST.duration()),
        }
    }

    /// How many samples a source that batches them should put into one message at most: from 1 to 20.
    pub fn batch(&self) -> usize {
        (self.feed.advice.load(Ordering::Acquire) >> 32) as usize
    }

    /// Whether the topic has a subscriber that is not paused.
    pub fn is_wanted(&self) -> bool {
        self.every() != Duration::MAX
    }

    /// Waits for the next update. Returns `false` once the demand has [ended](Self::end_reason). Cancel safe.
    pub async fn changed(&mut self) -> bool {
        self.changes.changed().await.is_ok()
    }

    /// Waits until the next message is wanted: one interval after the previous call returned. A shorter interval takes
    /// effect at once. Returns `false` once the demand has [ended](Self::end_reason). Cancel safe.
    ///
    /// While every message is wanted it does not wait, so the loop around it must also wait for its own data.
    pub async fn due(&mut self) -> bool {
        tokio::task::consume_budget().await;
        while self.changes.has_changed().is_ok() {
            let (every, now) = (self.every(), Instant::now());
            if every == Duration::MAX {
                self.changed().await;
                continue;
            }
            let due = self.last_due.map_or(now, |last| last + every);
            if due <= now {
                // A timer that is a little late must not lower the rate.
                self.last_due = Some(if now - due <= every / 2 { due } else { now });
                return true;
            }
            let _due_or_changed = self.client.shared().clock.timeout_at(due, self.changes.changed()).await;
        }
        false
    }

    /// Why updates have ended, for example because the client was closed or lost its permission.
    pub fn end_reason(&self) -> Option<SubscribeError> {
        self.feed.subscription.lock().end_reason()
    }
}

debug_fields!(Demand, every(), batch());
