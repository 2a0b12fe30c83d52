use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use serde::Serialize;
use sinew_wire::entry::Entry;
use sinew_wire::publish::Flags;
use sinew_wire::stream::Conditions;
use sinew_wire::{Mark, encode_header};

use crate::client::Client;
use crate::error::messages::PublishError;
use crate::outgoing::RunOptions;
use crate::publisher::{Publication, Publisher};
use crate::report::{Report, publish_acked, publish_reported};

/// A message with options, not yet published. Created by [`Client::message`].
///
/// ```no_run
/// # async fn example(client: sinew_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
///
/// let report = client
///     .message("orders.new")
///     .header("tenant", "acme")
///     .id("order-4711")
///     .payload(r#"{"item": 7}"#)
///     .acked(Duration::from_secs(2))
///     .await?;
/// println!("{} of {} have it", report.delivered, report.matched);
/// # Ok(())
/// # }
/// ```
#[must_use = "does nothing until published"]
#[derive(Clone)]
pub struct Draft<P = [u8; 0]> {
    pub(crate) client: Client,
    pub(crate) topic: Arc<str>,
    checked: bool,
    pub(crate) options: RunOptions,
    pub(crate) conditions: Conditions,
    id: Vec<u8>,
    headers: BytesMut,
    /// The first invalid option, reported when the message is published.
    invalid: Option<PublishError>,
    payload: P,
}

impl Client {
    /// Returns a builder for a message with headers, an id, a time to live, retention or a delivery report.
    pub fn message(&self, topic: impl Into<String>) -> Draft {
        Draft::new(self.clone(), topic.into().into(), false, RunOptions::default())
    }
}

impl Publisher {
    /// Like [`Client::message`], with this publisher's topic and options.
    pub fn message(&self) -> Draft {
        Draft::new(self.client.clone(), Arc::clone(&self.topic), true, self.options)
    }
}

impl Draft {
    fn new(client: Client, topic: Arc<str>, checked: bool, options: RunOptions) -> Self {
        Self {
            client,
            topic,
            checked,
            options,
            conditions: Conditions::default(),
            id: Vec::new(),
            headers: BytesMut::new(),
            invalid: None,
            payload: [],
        }
    }
}

impl<P> Draft<P> {
    /// Sets the payload, owned or borrowed. It is copied once, when the message is published.
    pub fn payload<Q: AsRef<[u8]>>(self, payload: Q) -> Draft<Q> {
        let Self { client, topic, checked, options, conditions, id, headers, invalid, payload: _ } = self;
        Draft { client, topic, checked, options, conditions, id, headers, invalid, payload }
    }

    /// Sets a JSON payload. If serialization fails, as it does for NaN, publishing returns [`PublishError::Encode`].
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::PublishError> {
    /// #[derive(serde::Serialize)]
    /// struct Reading { celsius: f64 }
    ///
    /// client.message("sensors.kitchen").json(&Reading { celsius: 21.5 }).publish().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn json<T: Serialize + ?Sized>(mut self, content: &T) -> Draft<Vec<u8>> {
        let (payload, mark) = crate::json::encode(content).unwrap_or_else(|error| {
            self.invalid.get_or_insert_with(|| PublishError::Encode(error.to_string()));
            (Bytes::new(), None)
        });

        if let Some((key, value)) = mark.map(Mark::header) {
            self = self.header(key, value);
        }
        self.payload(Vec::from(payload))
    }

    /// Adds a header. A key has 1 to 255 bytes. All headers together may have 32 KiB, counting 3 extra bytes for each.
    /// An invalid header makes publishing fail.
    pub fn header(mut self, key: impl AsRef<str>, value: impl AsRef<[u8]>) -> Self {
        if let Err(error) = encode_header(key.as_ref(), value.as_ref(), &mut self.headers) {
            self.invalid.get_or_insert(PublishError::Header(error));
        }
        self
    }

    /// Sets an id of up to 255 bytes. The node suppresses a message whose id it saw in the last two minutes, which
    /// makes it safe to publish again after an uncertain outcome.
    #[doc(alias = "dedup")]
    pub fn id(mut self, id: impl AsRef<[u8]>) -> Self {
        self.id = id.as_ref().to_vec();
        self
    }

    /// Drops the message if it waits longer than this on its way to a subscriber. The least time is 1 ms.
    ///
    /// All waiting counts, from the call that publishes it until the subscriber's application reads it. The least delay
    /// of each link does not. The subscriber gets [`Event::Lagged`](crate::Event::Lagged) in its place.
    #[doc(alias = "expiry")]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.options.ttl_ms = sinew_wire::ttl::of(ttl);
        self
    }

    /// Sets the priority on links between nodes. There are three classes: below, at and above the default of 128. A
    /// higher class goes first and is dropped last, and a lower class still gets a small share of the link.
    ///
    /// A message never overtakes this client's earlier messages on the same topic or of the same class. A durable
    /// message cannot have one.
    pub const fn priority(mut self, priority: u8) -> Self {
        self.options.flags = self.options.flags.with_priority(priority);
        self
    }

    /// Keeps it as the topic's value, for subscriptions that ask for [last
    /// values](crate::SubscriptionBuilder::last_values). An empty message clears the value.
    pub const fn retain(mut self) -> Self {
        self.options.flags = self.options.flags.with(Flags::RETAIN);
        self
    }

    /// Fails with [`PublishError::Refused`] if the topic has no subscriber. Publishing then always waits for the node's
    /// answer.
    pub const fn require_subscribers(mut self) -> Self {
        self.options.flags = self.options.flags.with(Flags::REQUIRE_SUBSCRIBERS);
        self
    }
}

impl<P: AsRef<[u8]> + Send + Sync> Draft<P> {
    /// Publishes the message at level fire. See [`Client::publish`] for waiting and cancellation.
    ///
    /// # Errors
    /// The topic, a header, the id or the size is invalid, or the client is closed. With
    /// [`Draft::require_subscribers`], also the errors of [`Draft::report`].
    pub async fn publish(self) -> Result<(), PublishError> {
        if self.options.wants_result() {
            return self.report().await.map(|_report| ());
        }
        let entry = self.entry()?;
        let publication = self.publication(self.options, &entry);
        self.client.shared().publish(&publication).await
    }

    /// Publishes the message at level fire without waiting, like [`Publisher::try_publish`]. It borrows the draft, so
    /// you can try again after [`PublishError::Full`].
    ///
    /// # Errors
    /// Those of [`Draft::publish`], and [`PublishError::Full`] where that would wait. With
    /// [`Draft::require_subscribers`] it always fails with [`PublishError::NeedsAnswer`].
    pub fn try_publish(&self) -> Result<(), PublishError> {
        if self.options.wants_result() {
            return Err(PublishError::NeedsAnswer);
        }
        self.client.shared().try_publish(&self.publication(self.options, &self.entry()?))
    }

    /// Publishes the message at level fire, and reports how many subscribers matched and for how many it was queued.
    /// Deliveries still open after 2 s count as [`Report::unknown`]. That happens when another node does not answer, or
    /// a subscriber with policy `block` is full.
    ///
    /// Waits for the node's answer. Dropping the future does not recall a message that is already queued.
    ///
    /// # Errors
    /// As [`Draft::publish`]; and [`PublishError::Refused`], or [`PublishError::Disconnected`] when the link was lost
    /// before the answer.
    pub async fn report(self) -> Result<Report, PublishError> {
        let options = RunOptions { flags: self.options.flags.with(Flags::REPORT), ..self.options };
        let entry = self.entry()?;
        publish_reported(self.client.shared(), &self.publication(options, &entry)).await
    }

    /// Publishes the message at level acked, and waits until every matching subscriber has confirmed it or the deadline
    /// passes.
    ///
    /// Delivery is at least once. A subscriber confirms a message when its application reads it. Each message travels
    /// in its own run and gets its own report. The message first waits for publish credit and a free slot
    /// ([`Builder::max_in_flight`](crate::Builder::max_in_flight)). The deadline applies to that wait, and again to the
    /// wait for confirmations. The node caps it at `limits.max_ack_deadline`, 5 min by default. Deliveries that are
    /// unconfirmed by then count as [`Report::unknown`].
    ///
    /// Dropping the future does not recall a message that is already queued.
    ///
    /// # Errors
    /// Those of [`Draft::report`]; [`PublishError::NotSent`] if the deadline passed before sending;
    /// [`PublishError::Unanswered`] if the node has not answered 5 s after the deadline.
    #[doc(alias = "qos", alias = "at_least_once", alias = "confirm")]
    pub async fn acked(self, deadline: Duration) -> Result<Report, PublishError> {
        let entry = self.entry()?;
        publish_acked(self.client.shared(), &self.publication(self.options, &entry), deadline).await
    }

    pub(crate) fn entry(&self) -> Result<Entry<'_>, PublishError> {
        if self.conditions != Conditions::default() {
            return Err(PublishError::NeedsStream);
        }
        self.stored_entry()
    }

    /// The caller sees to the conditions.
    pub(crate) fn stored_entry(&self) -> Result<Entry<'_>, PublishError> {
        match &self.invalid {
            Some(invalid) => Err(invalid.clone()),
            None => Ok(Entry { id: &self.id, headers: &self.headers, payload: self.payload.as_ref() }),
        }
    }

    fn publication<'a>(&'a self, options: RunOptions, entry: &'a Entry<'a>) -> Publication<'a> {
        let options = options.published_now();
        Publication { topic: &self.topic, checked: self.checked, options, entries: std::slice::from_ref(entry) }
    }
}

debug_fields!(Draft<P>, topic);
