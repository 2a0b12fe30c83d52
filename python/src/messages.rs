//! Publishing and subscribing.

use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyString};
use sinew_client::{Draft, Event, Mark, PeerId, Policy, PublishError, RefusedRun, SubscribeError};

use crate::arguments::{Options, configure, data, flag, headers, one_of, time, unknown};
use crate::arrays::{self, Arrays};
use crate::client::{Client, explained};
use crate::failure::Failure;
use crate::operation::Operation;
use crate::process::Owned;
use crate::source::Slot;
use crate::value::{HeaderList, header_list, made, none, value};

/// A received message. `Message(topic, payload, headers)` makes one for a test.
// A copy, because the SDK's message keeps its whole receive buffer alive.
#[pyclass(frozen, module = "sinew")]
#[derive(Debug)]
pub(crate) struct Message {
    #[pyo3(get)]
    topic: Py<PyString>,
    /// Bytes, or [`Arrays`].
    #[pyo3(get, name = "_content")]
    content: Py<PyAny>,
    #[pyo3(get)]
    raw_headers: HeaderList,
    #[pyo3(get)]
    id: Option<Bytes>,
    #[pyo3(get)]
    seq: u64,
    #[pyo3(get)]
    retained: bool,
    publisher: PeerId,
}

impl Message {
    pub(crate) fn copy(py: Python<'_>, message: &sinew_client::Message) -> PyResult<Self> {
        let mut raw_headers = header_list(message.headers());
        let content = if Mark::of(message.headers()) == Some(Mark::Arrays) {
            // A program may pass the headers on with `payload`, which is JSON.
            let arrays = Arrays::new(message.payload());
            raw_headers.retain(|(key, _)| key != Mark::HEADER);
            raw_headers.extend(arrays.form().map(|form| (Mark::HEADER.to_owned(), Bytes::from(form))));
            arrays.into_py_any(py)?
        } else {
            PyBytes::new(py, message.payload()).into_any().unbind()
        };

        Ok(Self {
            topic: PyString::new(py, message.topic()).unbind(),
            content,
            raw_headers,
            id: message.id().map(Bytes::copy_from_slice),
            seq: message.seq(),
            retained: message.is_retained(),
            publisher: message.publisher(),
        })
    }
}

#[pymethods]
impl Message {
    #[new]
    #[pyo3(signature = (topic, payload, headers = None))]
    fn new(topic: &str, payload: &Bound<'_, PyAny>, headers: Option<&Bound<'_, PyAny>>) -> PyResult<Self> {
        let mut message = sinew_client::Message::new(topic, data(payload)?.to_vec());
        if let Some(given) = headers {
            message = self::headers(message, given, |message, key, value| message?.with_header(key, value))?;
        }
        Self::copy(payload.py(), &message.map_err(Failure::from)?)
    }

    #[getter]
    fn payload<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyBytes>> {
        arrays::plain(self.content.bind(py))
    }

    #[getter]
    fn publisher(&self) -> String {
        self.publisher.to_string()
    }

    fn __repr__(&self, py: Python<'_>) -> PyResult<String> {
        Ok(format!("Message({}, {})", self.topic.bind(py).repr()?, self.content.bind(py).repr()?))
    }
}

pub(crate) fn draft<P: AsRef<[u8]>>(
    client: &Client,
    topic: &str,
    payload: P,
    options: &Options<'_>,
) -> PyResult<Draft<P>> {
    configure(client.sdk()?.message(topic).payload(payload), options, |draft, name, given| match name {
        "headers" => headers(draft, given, |draft, key, value| draft.header(key, value)),
        "id" => Ok(draft.id(data(given)?)),
        "ttl" => Ok(draft.ttl(time(given)?)),
        "priority" => Ok(draft.priority(given.extract()?)),
        "if_last" => Ok(draft.if_last(given.extract()?)),
        "if_stream_last" => Ok(draft.if_stream_last(given.extract()?)),
        "retain" => flag(draft, given, Draft::retain),
        "require_subscribers" => flag(draft, given, Draft::require_subscribers),
        _ => unknown(),
    })
}

/// Gives `None`, or with `report` the counts of deliveries. With `acked_within` those are confirmed ones.
#[pyfunction]
pub(crate) fn publish(
    client: &Client,
    topic: &str,
    payload: &Bound<'_, PyAny>,
    options: &Options<'_>,
    report: bool,
    acked_within: Option<&Bound<'_, PyAny>>,
) -> PyResult<Operation> {
    let payload = arrays::owned(payload)?;
    let (draft, deadline) = (draft(client, topic, payload, options)?, acked_within.map(time).transpose()?);
    client.operation(|client| async move {
        let published = match deadline {
            Some(deadline) => draft.acked(deadline).await.map(Some),
            None if report => draft.report().await.map(Some),
            None => draft.publish().await.map(|()| None),
        };
        let report = published.map_err(|error| {
            let is_denial = error == PublishError::Refused(RefusedRun::Denied);
            explained(&client, error.into(), is_denial)
        })?;
        Ok(value(report.map(|of| {
            (of.matched, of.delivered, of.dropped, of.unknown, of.duplicates, of.is_complete(), of.unreachable)
        })))
    })
}

#[pyfunction]
pub(crate) fn subscribe(client: &Client, pattern: &str, options: &Options<'_>) -> PyResult<Operation> {
    let builder = configure(client.sdk()?.subscription(pattern), options, |builder, name, given| match name {
        "group" => Ok(builder.queue_group(given.extract::<String>()?)),
        "every" => Ok(builder.every(time(given)?)),
        "buffer" => Ok(builder.buffer(given.extract()?)),
        "window" => Ok(builder.window(given.extract()?)),
        "last_values" => flag(builder, given, |builder| builder.last_values()),
        "policy" => Ok(builder.policy(match given.extract()? {
            "drop-oldest" => Policy::DropOldest,
            "drop-newest" => Policy::DropNewest,
            "latest" => Policy::Latest,
            "block" => Policy::Block,
            _ => return one_of("drop-oldest, drop-newest, latest or block"),
        })),
        _ => unknown(),
    })?;
    Operation::new(async {
        let slot = Slot::new(builder.subscribe().await?);
        Ok(made(|_| Ok(Subscription(Owned::new(slot)?))))
    })
}

/// Hands out one message at a time, so that credit is returned only for what Python has taken.
#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct Subscription(Owned<Arc<Slot<sinew_client::Subscription>>>);

/// A message, or a gap as the number of missed messages: 0 after a reconnect, when that is unknown.
fn item(py: Python<'_>, event: Event) -> PyResult<Py<PyAny>> {
    match event {
        Event::Message(message) => Message::copy(py, &message)?.into_py_any(py),
        Event::Lagged(missed) => missed.into_py_any(py),
        _ => 0.into_py_any(py),
    }
}

#[pymethods]
impl Subscription {
    /// The next item if it is here already, or else `None`.
    fn take(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        if let Poll::Ready(Some(event)) = self.0.get()?.poll() { item(py, event) } else { Ok(py.None()) }
    }

    fn next(&self) -> PyResult<Operation> {
        let slot = Arc::clone(self.0.get()?);
        Operation::new(async move {
            let Some(event) = slot.next().await else {
                let reason = slot.with(sinew_client::Subscription::end_reason).flatten();
                return reason
                    .filter(|reason| *reason != SubscribeError::Stopped)
                    .map_or_else(|| Ok(none()), |reason| Err(reason.into()));
            };
            Ok(made(|py| item(py, event)))
        })
    }

    fn set_every(&self, every: &Bound<'_, PyAny>) -> PyResult<()> {
        let every = time(every)?;
        let changed = self.0.get()?.with(|subscription| subscription.set_every(every));
        Ok(changed.unwrap_or(Err(SubscribeError::Stopped)).map_err(Failure::from)?)
    }

    fn stop(&self) -> PyResult<Operation> {
        let slot = Arc::clone(self.0.get()?);
        Operation::detached(async move {
            let Some(mut subscription) = slot.lend() else { return Ok(none()) };
            let stopped = subscription.stop().await;
            slot.give_back(subscription);
            Ok(stopped.map(|()| none())?)
        })
    }

    fn close(&self) {
        if let Ok((slot, _runtime)) = self.0.enter() {
            slot.close();
        }
    }
}
