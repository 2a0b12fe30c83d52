//! Runs the handler of a call or job inside the client's hook.

use std::any::Any;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;

use futures::FutureExt;
use parking_lot::Mutex;

use crate::error::calls::AppError;
use crate::hooks::{Done, HandlerHook, Incoming, NextHandler};

/// The error of a kind of handler. A hook sees each as an [`AppError`].
pub(crate) trait HandlerFailure: Send + 'static {
    fn shown(&self) -> AppError;
    fn of_hook(error: AppError) -> Self;
}

impl HandlerFailure for AppError {
    fn shown(&self) -> Self {
        self.clone()
    }

    fn of_hook(error: Self) -> Self {
        error
    }
}

/// The handler's own error or panic takes effect if the hook returns what it was shown of it.
pub(crate) async fn run<T, E, F>(
    hook: HandlerHook,
    incoming: Incoming,
    handler: impl FnOnce() -> F + Send + 'static,
) -> Result<T, E>
where
    T: Send + 'static,
    E: HandlerFailure,
    F: Future<Output = Result<T, E>> + Send + 'static,
{
    let failure = Arc::new(Mutex::new(None));
    let noted = Arc::clone(&failure);
    let next = NextHandler::new(async move || {
        let (shown, original) = match AssertUnwindSafe(async { handler().await }).catch_unwind().await {
            Ok(Ok(result)) => return Ok(Done::new(result)),
            Ok(Err(error)) => (error.shown(), Ok(error)),
            Err(panic) => (AppError::text(format_args!("the handler has panicked: {}", text_of(&*panic))), Err(panic)),
        };
        *noted.lock() = Some((shown.clone(), original));
        Err(shown)
    });

    let error = match hook(incoming, next).await.map(Done::take) {
        Ok(Some(result)) => return Ok(result),
        Ok(None) => AppError::text("the hook has returned the result of another operation"),
        Err(error) => error,
    };
    let failure = failure.lock().take();
    match failure {
        Some((shown, original)) if shown == error => Err(original.unwrap_or_else(|panic| resume_unwind(panic))),
        _ => Err(E::of_hook(error)),
    }
}

fn text_of(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("without a text")
}
