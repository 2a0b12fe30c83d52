//! Live views of presence and of retained values.

use std::sync::Arc;

use pyo3::prelude::*;
use sinew_client::{Presence, ViewChange, WatchError};

use crate::client::Client;
use crate::failure::Failure;
use crate::messages::Message;
use crate::operation::Operation;
use crate::process::Owned;
use crate::source::{Slot, Source};
use crate::value::{Value, made, none, value};

#[pyfunction]
pub(crate) fn presence(client: &Client, prefix: String, by_name: bool) -> PyResult<Operation> {
    client.operation(move |client| async move {
        let view = if by_name { client.presence_by_name(prefix).await? } else { client.presence(prefix).await? };
        Ok(View::of(view))
    })
}

#[pyfunction]
pub(crate) fn retained(client: &Client, pattern: String) -> PyResult<Operation> {
    client.operation(|client| async move { Ok(View::of(client.retained(pattern).await?)) })
}

/// An entry of a view.
trait Entry: Send + 'static {
    fn into_value(self) -> Value;
}

impl Entry for Presence {
    fn into_value(self) -> Value {
        value((self.name, self.provider.to_string(), self.instance, self.metadata, self.login))
    }
}

impl Entry for sinew_client::Message {
    fn into_value(self) -> Value {
        made(move |py| Message::copy(py, &self))
    }
}

/// A view of either kind. Its slot is never lent or closed.
trait AnyView: Send + Sync {
    fn is_complete(&self) -> bool;
    fn count(&self) -> usize;
    fn entries(&self) -> Vec<Value>;
    fn get(&self, name: &str) -> Option<Value>;
    fn wait_complete(&self) -> PyResult<Operation>;
    fn changes(self: Arc<Self>) -> PyResult<Source>;
    fn end(&self);
}

impl<T: Entry> AnyView for Slot<sinew_client::View<T>> {
    fn is_complete(&self) -> bool {
        self.with(sinew_client::View::is_complete).unwrap_or_default()
    }

    fn count(&self) -> usize {
        self.with(sinew_client::View::len).unwrap_or_default()
    }

    fn entries(&self) -> Vec<Value> {
        self.with(sinew_client::View::entries).unwrap_or_default().into_iter().map(T::into_value).collect()
    }

    fn get(&self, name: &str) -> Option<Value> {
        self.with(|view| view.get(name))?.map(T::into_value)
    }

    fn wait_complete(&self) -> PyResult<Operation> {
        let complete = self.with(sinew_client::View::wait_complete);
        Operation::new(async move {
            match complete.ok_or(WatchError::Closed)?.await {
                Err(WatchError::Closed) => Err(Failure::new("ConnectError", "the view or its client is closed")),
                outcome => Ok(outcome.map(|()| none())?),
            }
        })
    }

    fn changes(self: Arc<Self>) -> PyResult<Source> {
        Source::unfold(self, |slot| async move {
            let item = match slot.next().await {
                Some(change) => Some(Ok(change_row(change))),
                None => {
                    let reason = slot.with(sinew_client::View::end_reason).flatten();
                    reason.filter(|reason| *reason != WatchError::Closed).map(|reason| Err(reason.into()))
                }
            };
            (item, slot)
        })
    }

    fn end(&self) {
        self.with(sinew_client::View::close);
    }
}

fn change_row<T: Entry>(change: ViewChange<T>) -> Value {
    let (kind, entry) = match change {
        ViewChange::Added(entry) => ("added", entry.into_value()),
        ViewChange::Updated(entry) => ("updated", entry.into_value()),
        ViewChange::Removed(entry) => ("removed", entry.into_value()),
        ViewChange::Complete(true) => ("complete", none()),
        _ => ("incomplete", none()),
    };
    made(move |py| Ok((kind, entry(py)?)))
}

#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct View(Owned<Arc<dyn AnyView>>);

impl View {
    fn of<T: Entry>(view: sinew_client::View<T>) -> Value {
        made(|_| Ok(Self(Owned::new(Slot::new(view) as Arc<dyn AnyView>)?)))
    }
}

#[pymethods]
impl View {
    fn is_complete(&self) -> PyResult<bool> {
        Ok(self.0.get()?.is_complete())
    }

    fn count(&self) -> PyResult<usize> {
        Ok(self.0.get()?.count())
    }

    fn entries(&self, py: Python<'_>) -> PyResult<Vec<Py<PyAny>>> {
        self.0.get()?.entries().into_iter().map(|entry| entry(py)).collect()
    }

    fn get(&self, py: Python<'_>, name: &str) -> PyResult<Option<Py<PyAny>>> {
        self.0.get()?.get(name).map(|entry| entry(py)).transpose()
    }

    fn wait_complete(&self) -> PyResult<Operation> {
        self.0.get()?.wait_complete()
    }

    /// Gives a source of the kinds of the changes, with their entries. It ends when the view or the client is closed.
    fn changes(&self) -> PyResult<Source> {
        Arc::clone(self.0.get()?).changes()
    }

    fn close(&self) {
        if let Ok((view, _runtime)) = self.0.enter() {
            view.end();
        }
    }
}
