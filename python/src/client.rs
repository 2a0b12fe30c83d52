//! The connection.

use std::sync::Arc;

use futures::{FutureExt, StreamExt};
use pyo3::prelude::*;
use sinew::Destination;
use sinew_client::{Builder, ConnectionEvent, FlushError, Mark, Reconnect};

use crate::arguments::{Options, configure, data, flag, time, unknown};
use crate::arrays;
use crate::failure::Failure;
use crate::marks;
use crate::operation::{Operation, Outcome};
use crate::process::{Owned, is_exiting};
use crate::sigterm;
use crate::source::Source;
use crate::value::{made, none, value};

#[pyclass(frozen, module = "sinew._native")]
#[derive(Debug)]
pub(crate) struct Client(Arc<Owned<sinew_client::Client>>);

/// `destination` has the values of the command's flags `--server`, `--context`, `--realm` and `--identity`.
#[pyfunction]
pub(crate) fn connect(
    destination: (Vec<String>, Option<String>, Option<String>, Option<std::path::PathBuf>),
    program: &str,
    options: &Options<'_>,
) -> PyResult<Operation> {
    let (servers, context, realm, identity) = destination;
    let invalid = |problem: String| Failure::new("InvalidArgument", problem);
    let server = servers.iter().map(|url| sinew_client::defaults::parse_server(url)).collect::<Result<Vec<_>, _>>();
    let server = server.map_err(|error| invalid(error.to_string()))?.concat();
    let builder = sinew::client_builder(Destination { server, context, realm, identity }, program).map_err(invalid)?;
    let (builder, reconnect) = configure((builder, Reconnect::default()), options, set)?;
    Operation::spawned(async move {
        let client = builder.reconnect(reconnect).arrays().connect().await?;
        tokio::spawn(client.events().for_each(|event| async move { log(&event) }));
        Ok(made(|_| Ok(Client(Arc::new(Owned::new(client)?)))))
    })
}

/// A program that never flushes would otherwise learn of a loss only when it closes the client.
fn log(event: &ConnectionEvent) {
    match event {
        ConnectionEvent::Disconnected { unconfirmed: 1.., .. } | ConnectionEvent::ServiceLost { .. } => {
            tracing::warn!("{event}");
        }
        _ => tracing::info!("{event}"),
    }
}

fn set(
    (builder, mut reconnect): (Builder, Reconnect),
    name: &str,
    given: &Bound<'_, PyAny>,
) -> PyResult<(Builder, Reconnect)> {
    let builder = match name {
        "name" => builder.name(given.extract::<String>()?),
        "pin" => builder.pin(given.extract::<String>()?),
        "password" => {
            let (user, password): (String, String) = given.extract()?;
            builder.password(user, password)
        }
        "token" => builder.token(given.extract::<String>()?),
        "token_file" => builder.token_file(given.extract::<std::path::PathBuf>()?),
        "wait" => flag(builder, given, Builder::retry_first)?,
        "discover_servers" => builder.discover_servers(given.is_truthy()?),
        "compression" => builder.compression(given.is_truthy()?),
        "connect_timeout" => builder.connect_timeout(time(given)?),
        "close_timeout" => builder.close_timeout(time(given)?),
        "stream_timeout" => builder.stream_timeout(time(given)?),
        "call_timeout" => builder.call_deadline(time(given)?),
        // Python applies it, so it is only checked here.
        "send_timeout" => time(given).map(|_| builder)?,
        "max_in_flight" => builder.max_in_flight(given.extract()?),
        "max_calls" => builder.max_calls(given.extract()?),
        "max_call_bytes" => builder.max_call_bytes(given.extract()?),
        "max_message_bytes" => builder.max_message_bytes(given.extract()?),
        _ => {
            match name {
                "max_reconnects" => reconnect.max_attempts = Some(given.extract()?),
                "min_reconnect_delay" => reconnect.min_delay = time(given)?,
                "max_reconnect_delay" => reconnect.max_delay = time(given)?,
                _ => return unknown(),
            }
            builder
        }
    };
    Ok((builder, reconnect))
}

impl Client {
    pub(crate) fn sdk(&self) -> PyResult<&sinew_client::Client> {
        self.0.get()
    }

    pub(crate) fn operation<F>(&self, work: impl FnOnce(sinew_client::Client) -> F) -> PyResult<Operation>
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        Operation::new(work(self.sdk()?.clone()))
    }

    fn publish_now(&self, topic: &str, payload: &[u8], mark: Option<Mark>) -> PyResult<bool> {
        let client = self.sdk()?;
        Ok(!is_exiting() && client.publish_marked(topic, payload, mark).now_or_never() == Some(Ok(())))
    }
}

/// Adds the node's reason to a denial, because it names the line of the access list.
pub(crate) fn explained(client: &sinew_client::Client, failure: Failure, is_denial: bool) -> Failure {
    if !is_denial {
        return failure;
    }

    client.last_denial().map_or(failure, |reason| Failure::new("Denied", reason.to_string()))
}

fn flushed(client: &sinew_client::Client, result: Result<(), FlushError>) -> Outcome {
    result.map(|()| none()).map_err(|error| explained(client, error.into(), error == FlushError::Denied))
}

#[pymethods]
impl Client {
    /// Publishes bytes or text if that needs no waiting, and it is not time to let other tasks run. `publish` reports
    /// any error.
    fn try_publish(&self, topic: &str, payload: &Bound<'_, PyAny>) -> PyResult<bool> {
        let Ok(bytes) = data(payload) else { return Ok(false) };
        self.publish_now(topic, bytes, marks::needed(payload)?)
    }

    /// Like `try_publish`, for a value that Python has encoded.
    fn try_publish_encoded(&self, topic: &str, payload: &Bound<'_, PyAny>, mark: Option<&str>) -> PyResult<bool> {
        self.publish_now(topic, arrays::borrowed(payload)?, marks::named(mark))
    }

    fn id(&self) -> PyResult<String> {
        Ok(self.sdk()?.peer_id().to_string())
    }

    fn stale_reads(&self) -> PyResult<u64> {
        Ok(self.sdk()?.stale_reads())
    }

    /// The server, the node's id and the largest message, while connected.
    fn connection(&self) -> PyResult<Option<(String, String, usize)>> {
        Ok(self.sdk()?.connection().map(|to| (to.server.to_string(), to.node.to_string(), to.max_message_bytes)))
    }

    /// Each event's kind and text.
    fn events(&self) -> PyResult<Source> {
        Source::new(self.sdk()?.events().map(|event| {
            let kind = match &event {
                ConnectionEvent::Connected { .. } => "connected",
                ConnectionEvent::Disconnected { .. } => "disconnected",
                ConnectionEvent::Reconnecting { .. } => "reconnecting",
                ConnectionEvent::Resubscribed { .. } => "resubscribed",
                ConnectionEvent::SubscriptionLost { .. } => "subscription-lost",
                ConnectionEvent::ServiceLost { .. } => "service-lost",
                ConnectionEvent::PublishDenied { .. } => "publish-denied",
                ConnectionEvent::Lost { .. } => "lost",
                ConnectionEvent::Closed => "closed",
                ConnectionEvent::Missed(_) => "missed",
                _ => "other",
            };
            Ok(value((kind, event.to_string())))
        }))
    }

    fn flush(&self) -> PyResult<Operation> {
        self.operation(|client| async move { flushed(&client, client.flush().await) })
    }

    /// Lets SIGTERM flush the client before it ends the process.
    fn flush_on_sigterm(&self) -> PyResult<()> {
        Ok(sigterm::flush_first(&self.0)?)
    }

    fn close(&self) -> PyResult<Operation> {
        let client = self.sdk()?.clone();
        let postponed = sigterm::postpone_for_client();
        Operation::detached(async move {
            let closed = client.close().await;
            drop(postponed);
            flushed(&client, closed)
        })
    }
}
