//! Answers the requests under `$JS.API.`.

mod batch;
mod call;
mod consumers;
mod jsz;
mod messages;
mod sources;
mod streams;
mod unacknowledged;
mod vitals;

use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value, json};
use sinew_wire::stream::Rejection;

use self::call::{Answer, Call};
pub use self::jsz::{Depth, Jsz};
use crate::format::consumer::ConsumerConfig;
use crate::format::error::{ApiError, unsupported};
use crate::format::subject::Endpoint;
use crate::port::Port;
use crate::shared::Shared;
use crate::writes::{Acks, Request, Rollup, confirm, refuse};

pub(crate) async fn answer(shared: Arc<Shared>, port: Arc<Port>, Request { path, inbox, payload }: Request) {
    let (call, endpoint) =
        (Call { shared: &shared, port: &port, log: &port.log, payload: &payload }, Endpoint::parse(&path));
    if let Endpoint::DirectGet { stream, last_on } = endpoint {
        let (headers, payload) = messages::get_directly(&call, &inbox, stream, last_on).await;
        return port.reply(&inbox, headers, payload);
    }
    shared.requests.inc();
    // Boxed, so that a direct get does not pay for the size of all other handlers.
    let executed = Box::pin(async {
        let mut answer = execute(&call, endpoint, &path).await?;
        vitals::add_to_answer(call.log, endpoint, &mut answer).await;
        Ok(answer)
    });
    let mut response = executed.await.unwrap_or_else(|error: ApiError| {
        shared.errors.inc();
        port.log.refused(&path, &error);
        json!({ "error": error })
    });
    response["type"] = Value::from(format!("io.nats.jetstream.api.v1.{}_response", endpoint.response_type()));
    port.reply(&inbox, Bytes::new(), response.to_string());
}

async fn execute(call: &Call<'_>, endpoint: Endpoint<'_>, path: &str) -> Answer {
    match endpoint {
        Endpoint::Account => streams::account(call).await,
        Endpoint::Streams { names_only } => streams::list(call, names_only).await,
        Endpoint::CreateStream(name) => streams::create(call, name).await,
        Endpoint::UpdateStream(name) => streams::update(call, name).await,
        Endpoint::StreamInfo(name) => streams::info(call, name).await,
        Endpoint::DeleteStream(name) => streams::delete(call, name).await,
        Endpoint::Purge(stream) => messages::purge(call, stream).await,
        Endpoint::GetMessage(stream) => messages::get(call, stream).await,
        Endpoint::DeleteMessage(stream) => messages::delete(call, stream).await,
        Endpoint::Consumers { stream, names_only } => consumers::list(call, stream, names_only).await,
        Endpoint::CreateConsumer(new) => consumers::create(call, new).await,
        Endpoint::ConsumerInfo(stream, name) => consumers::info(call, stream, name).await,
        Endpoint::DeleteConsumer(stream, name) => consumers::delete(call, stream, name).await,
        Endpoint::PauseConsumer(stream, name) => consumers::pause(call, stream, name).await,
        Endpoint::DirectGet { .. } | Endpoint::Pull(..) | Endpoint::Unsupported => {
            Err(ApiError::invalid(10_003, unsupported(&format!("$JS.API.{path:.200}"))))
        }
    }
}

/// Removes what a stored message replaces, and answers its publish.
pub(crate) async fn roll_up(shared: Arc<Shared>, port: Arc<Port>, rollup: Rollup) {
    let Rollup { stream, seq, is_duplicate, pattern, inbox } = rollup;
    let result = messages::purge_before(&port.log, &stream.alias, pattern, seq).await;
    shared.errors.inc_by(result.is_err().into());
    match (result, inbox) {
        (Ok(()), Some(inbox)) => confirm(&port, &inbox, &stream, seq, is_duplicate),
        (Err(error), Some(inbox)) => refuse(&port, &inbox, &stream, &error.into()),
        (_, None) => {}
    }
}

/// Stores acknowledgements for a consumer that the connection does not know, as after a reconnect.
pub(crate) async fn acknowledge(port: Arc<Port>, acks: Acks) {
    let stored = async {
        let (stream, consumer) = port.log.consumer(&acks.name.stream, &acks.name.consumer).await?;
        let config = consumer.as_ref().map(ConsumerConfig::of).filter(ConsumerConfig::needs_acks);
        let consumer = config.ok_or_else(|| Rejection::NoSuchConsumer(acks.name.consumer.clone()))?.reference(&stream);
        port.remember(&acks.name, Some(consumer.clone()));
        port.log.store.execute(acks.operation(consumer)).await
    };
    let result = stored.await;
    if let Err(rejection) = &result {
        port.log.refused(&format!("ACK.{}.{}", acks.name.stream, acks.name.consumer), &rejection.clone().into());
    }

    for inbox in &acks.inboxes {
        match &result {
            Ok(_) => port.reply(inbox, Bytes::new(), Bytes::new()),
            Err(Rejection::Unavailable(_)) => {}
            // Clients take any other reply for success.
            Err(_) => port.reply_status(inbox, "503"),
        }
    }
}
