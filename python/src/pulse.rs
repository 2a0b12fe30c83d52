//! Pauses a client whose event loop has stopped running.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use pyo3::prelude::*;
use tokio::sync::Notify;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::client::Client;
use crate::process::{Owned, spawn};

/// Watches for beats until it is dropped.
#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct Pulse(Owned<(Arc<Notify>, AbortOnDropHandle<()>)>);

#[pymethods]
impl Pulse {
    #[new]
    fn new(client: &Client, stuck_seconds: u32) -> PyResult<Self> {
        let beats = Arc::new(Notify::new());
        let watching = spawn(watch(client.sdk()?.clone(), Arc::clone(&beats), stuck_seconds))?;
        Ok(Self(Owned::new((beats, AbortOnDropHandle::new(watching)))?))
    }

    fn beat(&self) -> PyResult<()> {
        self.0.get().map(|(beats, _)| beats.notify_one())
    }
}

async fn watch(client: sinew_client::Client, beats: Arc<Notify>, stuck_seconds: u32) {
    // It counts its own steps, so that the time for which the whole process was stopped does not count.
    let mut silent_seconds = 0;
    loop {
        sleep(Duration::from_secs(1)).await;
        silent_seconds = if beats.notified().now_or_never().is_some() { 0 } else { silent_seconds + 1 };

        if silent_seconds >= stuck_seconds {
            tracing::warn!(
                "the event loop has not run for {stuck_seconds} s: no calls or jobs are taken until it does"
            );
            let _paused = Paused::new(&client);
            beats.notified().await;
            silent_seconds = 0;
        }
    }
}

struct Paused<'a>(&'a sinew_client::Client);

impl<'a> Paused<'a> {
    fn new(client: &'a sinew_client::Client) -> Self {
        client.set_paused(true);
        Self(client)
    }
}

impl Drop for Paused<'_> {
    fn drop(&mut self) {
        self.0.set_paused(false);
    }
}
