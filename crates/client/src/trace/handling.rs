//! What the SDK knows about the handler that is running in this task.

use std::cell::RefCell;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::task::futures::TaskLocalFuture;

use super::context::Trace;
use super::spans;
use crate::error::calls::CallError;

/// How many failed calls of one handler are remembered. It passes on one of the last, if any.
const MAX_FAILURES: usize = 8;

/// How much of a passed-on error is logged.
const MAX_LOGGED: usize = 1024;

/// Failed calls with their procedures, oldest first.
type Failures = Arc<Mutex<Vec<(String, CallError)>>>;

tokio::task_local! {
    static HANDLING: RefCell<Handling>;
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Handling {
    trace: Option<Trace>,
    /// Allocated at the first failure.
    failures: Option<Failures>,
}

/// Runs a handler whose call or job has this context.
pub(crate) fn scope<F: Future>(trace: Option<Trace>, handler: F) -> TaskLocalFuture<RefCell<Handling>, F> {
    HANDLING.scope(Handling { trace, failures: None }.into(), handler)
}

/// Lets `work` count as a part of the current handler, although it runs in another thread.
pub(crate) fn carry<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let shared = HANDLING.try_with(|handling| {
        let mut handling = handling.borrow_mut();
        handling.failures.get_or_insert_default();
        handling.clone()
    });
    let work = spans::carry(work);
    move || HANDLING.sync_scope(shared.unwrap_or_default().into(), work)
}

/// The context for what is sent now: the program's current span, or else the context that its handler has received.
#[inline]
pub(crate) fn current() -> Option<Trace> {
    spans::current().or_else(|| HANDLING.try_with(|handling| handling.borrow().trace.clone()).ok().flatten())
}

/// Remembers that a call has failed, if a handler has made it.
pub(crate) fn note_failure(procedure: &str, error: &CallError) {
    let _no_handler = HANDLING.try_with(|handling| {
        let mut handling = handling.borrow_mut();
        let mut failures = handling.failures.get_or_insert_default().lock();
        if failures.len() == MAX_FAILURES {
            failures.remove(0);
        }
        failures.push((procedure.to_owned(), error.clone()));
    });
}

/// Logs the error with which the handler of `name` ends, if it comes from one of its calls. Its own caller cannot tell
/// that, and would take "invalid argument" for its own mistake.
///
/// An error is recognised by its text, because a `CallError` does not name its procedure.
pub(crate) fn log_passed_on(name: &str, code: Option<u16>, details: &[u8]) {
    let Ok(Some(failures)) = HANDLING.try_with(|handling| handling.borrow_mut().failures.take()) else { return };
    let contains = |part: &[u8]| !part.is_empty() && memchr::memmem::find(details, part).is_some();
    let is_passed_on = |error: &CallError| match error {
        CallError::Application { code: its, body } if body.is_empty() && code == Some(*its) => details.is_empty(),
        CallError::Application { body, .. } if contains(body) => true,
        other => contains(other.to_string().as_bytes()),
    };

    if let Some((nested, error)) = failures.lock().iter().rev().find(|(_, error)| is_passed_on(error)) {
        let error: String = error.to_string().chars().take(MAX_LOGGED).collect();
        tracing::warn!(error, "the handler of {name} has passed on an error of {nested}");
    }
}
