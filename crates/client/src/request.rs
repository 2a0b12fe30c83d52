//! Requests: calls that a subscriber may answer, as NATS and MQTT 5 responders do.

use bytes::Bytes;
use sinew_core::request::{SDK_INBOX, SERVICE_ERROR, SERVICE_ERROR_CODE, route_to};
use sinew_core::session::REPLY_TO;
use sinew_wire::{Headers, Refusal, RefusedRun};

use crate::calls::builder::CallBuilder;
use crate::calls::reply::Reply;
use crate::client::Client;
use crate::error::calls::CallError;
use crate::error::messages::{PublishError, SubscribeError};
use crate::received::Message;

impl Client {
    /// Like [`Client::call`], but also reaches NATS and MQTT 5 responders. See [`CallBuilder::request`].
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::CallError> {
    /// let reply = client.request("text.upper", "hello").await?;
    /// println!("{:?}", reply.body);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Those of [`CallBuilder::request`].
    pub async fn request(
        &self,
        name: impl AsRef<str> + Send,
        body: impl Into<Bytes> + Send,
    ) -> Result<Reply, CallError> {
        self.calling(name.as_ref()).request(body).await
    }
}

impl CallBuilder {
    /// Calls the procedure. If there is none that this client may call, publishes the body on the topic of that name,
    /// with a `reply-to` header, and returns the first message that a subscriber publishes to that address.
    ///
    /// Of the options, only the deadline and the headers apply to subscribers. Such a request is never resent, and
    /// dropping the future does not recall it.
    ///
    /// # Errors
    /// Those of [`CallBuilder::send`]. [`CallError::NoProvider`] means that there is no subscriber either. A reply with
    /// the header `Nats-Service-Error-Code` becomes [`CallError::Application`].
    pub async fn request(mut self, body: impl Into<Bytes> + Send) -> Result<Reply, CallError> {
        // A subscriber is no instance, and has no version.
        let version = sinew_wire::rollout::requested_version(Headers::decode(&self.headers).unwrap_or_default());
        if self.instance.is_some() || version != Ok(None) {
            return self.send(body).await;
        }

        // Waiting for a provider would leave no time for the subscribers.
        self.options.patient = false;
        let until = self.until();
        let body = body.into();
        let not_called = match self.clone().send(body.clone()).await {
            Err(
                error @ (CallError::NoProvider { .. } | CallError::NoPeers | CallError::Refused(Refusal::Denied(_))),
            ) => error,
            // NATS micro services answer on `$SRV.` topics.
            Err(CallError::Reserved) if !sinew_topic::is_read_only(&self.name) => {
                CallError::no_provider(&self.name, "")
            }
            called => return called,
        };
        match self.client.shared().clock.timeout_at(until, self.ask_subscribers(body)).await {
            Ok(Err(CallError::NoProvider { .. })) => Err(not_called),
            Ok(answer) => to_reply(&answer?),
            Err(_) => Err(CallError::TimedOut { maybe_executed: true }),
        }
    }

    async fn ask_subscribers(&self, body: Bytes) -> Result<Message, CallError> {
        let inbox = format!("{SDK_INBOX}{:032x}", rand::random::<u128>());
        let mut replies = self.client.subscribe(&inbox).await.map_err(not_subscribed)?.messages();
        let connection = self.client.connection().ok_or(CallError::Disconnected { maybe_executed: false })?;
        let draft = self.client.message(&self.name).header(REPLY_TO, route_to(connection.node) + &inbox);
        let headers = Headers::decode(&self.headers).unwrap_or_default();
        let draft = headers.iter().fold(draft, |draft, (key, value)| draft.header(key, value));
        // The report waits for every node with a subscriber, and the reply need not.
        tokio::select! {
            Err(error) = draft.payload(body).require_subscribers().report() => Err(not_published(&self.name, error)),
            reply = replies.next() => reply.ok_or(CallError::Disconnected { maybe_executed: true }),
        }
    }
}

fn to_reply(message: &Message) -> Result<Reply, CallError> {
    let (headers, payload): (_, &[u8]) = (message.headers(), message.payload());
    let Some(code) = headers.get(SERVICE_ERROR_CODE) else {
        return Ok(Reply {
            body: Bytes::copy_from_slice(payload),
            headers: Bytes::copy_from_slice(headers.as_bytes()),
            answered_by: None,
        });
    };
    let details = headers.get(SERVICE_ERROR).filter(|_| payload.is_empty()).unwrap_or(payload);
    let code = String::from_utf8_lossy(code).parse().unwrap_or(500);
    Err(CallError::Application { code, body: Bytes::copy_from_slice(details) })
}

fn not_subscribed(error: SubscribeError) -> CallError {
    match error {
        SubscribeError::Refused(refusal) => CallError::Refused(refusal),
        SubscribeError::Closed => CallError::Closed,
        error => CallError::NotSent(error.to_string()),
    }
}

fn not_published(topic: &str, error: PublishError) -> CallError {
    match error {
        PublishError::Refused(RefusedRun::NoSubscribers) => CallError::no_provider(topic, ""),
        PublishError::Refused(RefusedRun::Denied) => CallError::Refused(Refusal::Denied(error.to_string())),
        PublishError::TooLarge { actual, allowed, .. } => CallError::TooLarge { actual, limit: allowed },
        PublishError::Disconnected => CallError::Disconnected { maybe_executed: true },
        PublishError::Unanswered(_) | PublishError::StreamsUnknown(_) => CallError::TimedOut { maybe_executed: true },
        PublishError::Closed => CallError::Closed,
        error => CallError::NotSent(error.to_string()),
    }
}
