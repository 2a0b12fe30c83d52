//! Chooses the class of `sinew.errors` for an error.

use std::error::Error;
use std::io;
use std::path::Path;

use pyo3::prelude::*;
use sinew::Code;
use sinew_client::streams::{Rejection, StreamError};
use sinew_client::{CallError, Executed, FindError, FlushError, PublishError, Refusal, WatchError};
use sinew_node::{ConfigError, StartError};

use crate::value::{Value, value};

pub(crate) struct Failure {
    module: &'static str,
    class: &'static str,
    text: String,
    attributes: Vec<(&'static str, Value)>,
    names_procedure: bool,
}

impl Failure {
    pub(crate) fn new(class: &'static str, text: impl Into<String>) -> Self {
        Self { module: "sinew.errors", class, text: text.into(), attributes: Vec::new(), names_procedure: false }
    }

    pub(crate) fn with(mut self, attribute: &'static str, value: Value) -> Self {
        self.attributes.push((attribute, value));
        self
    }

    pub(crate) fn class(self, class: &'static str) -> Self {
        Self { class, ..self }
    }

    /// The exception that Python's own functions raise for a file.
    pub(crate) fn of_file(error: &io::Error, path: &Path) -> Self {
        let class = match error.kind() {
            io::ErrorKind::NotFound => "FileNotFoundError",
            io::ErrorKind::PermissionDenied => "PermissionError",
            _ => "OSError",
        };
        Self { module: "builtins", ..Self::new(class, format!("cannot write {}: {error}", path.display())) }
    }

    /// Why a worker has ended. If access control has closed its client, the text says so.
    pub(crate) fn of_worker(error: StreamError, shut_out: Option<Refusal>) -> Self {
        let reason = shut_out.filter(|_| matches!(error, StreamError::Closed));
        match reason {
            Some(reason) => Self::new("Denied", format!("the client is closed, because it was shut out: {reason}")),
            None => Self::from(error),
        }
    }

    /// Most of the SDK's texts for a failed call leave out the name.
    pub(crate) fn calling(self, name: &str) -> Self {
        let text = if self.names_procedure { self.text } else { format!("{name}: {}", self.text) };
        Self { text, ..self }.with("_procedure", value(name.to_owned()))
    }

    pub(crate) fn followed_by(self, words: &str) -> Self {
        Self { text: format!("{}{words}", self.text), ..self }
    }

    fn of_call(self, error: &CallError) -> Self {
        let executed = match error.executed() {
            Executed::Yes => "yes",
            Executed::No => "no",
            Executed::Maybe => "maybe",
        };
        let failure = self.with("executed", value(executed));
        match error {
            CallError::NoProvider { .. } => Self { names_procedure: true, ..failure.class("NoProvider") },
            CallError::NoPeers | CallError::NotSent(_) | CallError::Declined(_) => failure.class("NoProvider"),
            CallError::Unknown(_) => failure.class("ProviderLost"),
            CallError::Idle(_) => failure.class("TimedOut"),
            CallError::TooLarge { .. } => failure.class("InvalidArgument"),
            CallError::Overloaded { retry_after } => {
                failure.class("Overloaded").with("retry_after", value(retry_after.as_secs_f64()))
            }
            CallError::Application { code, body } => {
                failure.class("AppError").with("code", value(*code)).with("body", value(body.clone()))
            }
            _ => failure,
        }
    }

    fn of_publish(self, error: &PublishError) -> Self {
        match error {
            PublishError::Disconnected | PublishError::Unanswered(_) | PublishError::StreamsUnknown(_) => {
                self.uncertain()
            }
            PublishError::TooLarge { .. } | PublishError::NeedsStream => self.class("InvalidArgument"),
            _ => self,
        }
    }

    fn of_stream(self, error: &StreamError) -> Self {
        match error {
            StreamError::Message(error) => self.of_publish(error),
            StreamError::Rejected(Rejection::Duplicate(_)) => self.class("Duplicate"),
            StreamError::Unknown(_) => self.uncertain(),
            StreamError::Rejected(Rejection::Lost) => self.class("JobLost"),
            StreamError::Rejected(Rejection::Conflict(_)) => self.class("Conflict"),
            StreamError::Rejected(Rejection::WrongRevision { expected, current }) => {
                self.class("WrongRevision").with("current", value(*current)).with("_expected", value(*expected))
            }
            _ => self,
        }
    }

    fn uncertain(self) -> Self {
        self.with("executed", value("maybe"))
    }

    /// Skips `__init__`: Python code that runs below a Rust frame can end a daemon thread there at exit.
    pub(crate) fn exception(self, py: Python<'_>) -> PyResult<Bound<'_, PyAny>> {
        let class = py.import(self.module)?.getattr(self.class)?;
        let exception = class.call_method1("__new__", (&class,))?;
        exception.setattr("args", (self.text,))?;
        for (attribute, value) in self.attributes {
            exception.setattr(attribute, value(py)?)?;
        }
        Ok(exception)
    }
}

/// The same groups as the exit codes of the command.
fn class_of(error: &(dyn Error + 'static)) -> &'static str {
    let (find, watch) = (error.downcast_ref(), error.downcast_ref());
    let code = match (find, watch) {
        (Some(FindError::Question(_)), _) | (_, Some(WatchError::Prefix(_) | WatchError::Pattern(_))) => {
            Some(Code::Usage)
        }
        (Some(FindError::Closed), _) | (_, Some(WatchError::Closed)) => Some(Code::CannotConnect),
        (Some(FindError::Refused(Refusal::Denied(_))), _) | (_, Some(WatchError::Refused(Refusal::Denied(_)))) => {
            Some(Code::Denied)
        }
        (Some(FindError::TimedOut(_)), _) => Some(Code::TimedOut),
        _ if error.is::<ConfigError>() || matches!(error.downcast_ref(), Some(StartError::Config(_))) => {
            Some(Code::Usage)
        }
        _ => sinew::sdk_code(error),
    };
    match code {
        Some(Code::Usage) => "InvalidArgument",
        Some(Code::TimedOut) => "TimedOut",
        Some(Code::NobodyThere) => "NotFound",
        Some(Code::CannotConnect) => "ConnectError",
        Some(Code::Denied) => "Denied",
        Some(Code::Ok | Code::Failure) | None => "Error",
    }
}

impl<E: Error + 'static> From<E> for Failure {
    fn from(error: E) -> Self {
        let error: &(dyn Error + 'static) = &error;
        let failure = Self::new(class_of(error), error.to_string());
        if let Some(error) = error.downcast_ref() {
            failure.of_call(error)
        } else if let Some(error) = error.downcast_ref() {
            failure.of_publish(error)
        } else if let Some(error) = error.downcast_ref() {
            failure.of_stream(error)
        } else if let Some(error) = error.downcast_ref::<FlushError>() {
            failure.uncertain().with("_is_loss", value(*error != FlushError::Closed))
        } else if let Some(StartError::Mesh(_)) = error.downcast_ref() {
            failure.with("_is_mesh_port", value(true))
        } else {
            failure
        }
    }
}

/// Only for Python's own threads.
impl From<Failure> for PyErr {
    fn from(failure: Failure) -> Self {
        Python::attach(|py| failure.exception(py).map_or_else(|error| error, Self::from_value))
    }
}
