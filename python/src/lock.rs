//! Locks.

use parking_lot::Mutex;
use pyo3::prelude::*;
use sinew_client::streams::{self, LockLost};

use crate::arguments::{Options, configure, time, unknown};
use crate::client::Client;
use crate::failure::Failure;
use crate::operation::Operation;
use crate::process::Owned;
use crate::value::{made, none, value};

#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct Lock(Owned<Mutex<Option<streams::Lock>>>);

/// Gives the fencing number and the lock.
#[pyfunction]
pub(crate) fn take_lock(
    client: &Client,
    name: String,
    wait: &Bound<'_, PyAny>,
    options: &Options<'_>,
) -> PyResult<Operation> {
    let wait = time(wait)?;
    let locking = configure(client.sdk()?.lock(&name), options, |locking, name, given| match name {
        "bucket" => Ok(locking.bucket(given.extract::<String>()?)),
        "ttl" => Ok(locking.ttl(time(given)?)),
        _ => unknown(),
    })?;

    Operation::new(async move {
        let taken = locking.within(wait).await?;
        let lock = taken.ok_or_else(|| Failure::new("TimedOut", format!("somebody else holds the lock {name}")))?;
        Ok(made(|_| Ok((lock.fence(), Lock(Owned::new(Mutex::new(Some(lock)))?)))))
    })
}

#[pymethods]
impl Lock {
    /// Why it is no longer held, if that is so.
    fn loss(&self) -> PyResult<Option<String>> {
        let held = self.0.get()?.lock().as_ref().map_or(Err(LockLost::Released), streams::Lock::check);
        Ok(held.err().map(|lost| lost.to_string()))
    }

    fn lost(&self) -> PyResult<Operation> {
        let lost = self.0.get()?.lock().as_ref().map(streams::Lock::lost);
        Operation::new(async {
            let lost = if let Some(lost) = lost { lost.await } else { LockLost::Released };
            Ok(value(lost.to_string()))
        })
    }

    /// A failure is only logged: the work under the lock is done.
    fn release(&self) -> PyResult<Operation> {
        let lock = self.0.get()?.lock().take();
        Operation::detached(async {
            if let Some(lock) = lock
                && let Err(error) = lock.release().await
            {
                tracing::warn!("a lock was not released, and will expire: {error}");
            }
            Ok(none())
        })
    }
}
