//! How often a topic's messages are wanted.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyo3::prelude::*;
use tokio_util::sync::CancellationToken;

use crate::client::Client;
use crate::failure::Failure;
use crate::operation::Operation;
use crate::process::Owned;
use crate::value::{made, value};

#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct Demand(Owned<Arc<Followed>>);

struct Followed {
    demand: tokio::sync::Mutex<Option<sinew_client::Demand>>,
    /// The interval and the batch size, for readers that find `demand` locked by a wait.
    last_seen: Mutex<(Duration, usize)>,
    closed: CancellationToken,
}

#[pyfunction]
pub(crate) fn follow_demand(client: &Client, topic: &str) -> PyResult<Operation> {
    let publisher = client.sdk()?.publisher(topic).map_err(Failure::from)?;
    Operation::new(async move {
        let demand = publisher.demand().await?;
        let last_seen = Mutex::new((demand.every(), demand.batch()));
        let followed = Followed { demand: Some(demand).into(), last_seen, closed: CancellationToken::new() };
        Ok(made(|_| Ok(Demand(Owned::new(Arc::new(followed))?))))
    })
}

#[pymethods]
impl Demand {
    /// The interval in seconds, which is infinite while nobody listens, and the batch size.
    fn current(&self) -> PyResult<(f64, usize)> {
        let followed = self.0.get()?;
        let mut last_seen = followed.last_seen.lock();
        if let Ok(Some(demand)) = followed.demand.try_lock().as_deref() {
            *last_seen = (demand.every(), demand.batch());
        }
        let (every, batch) = *last_seen;
        Ok((if every == Duration::MAX { f64::INFINITY } else { every.as_secs_f64() }, batch))
    }

    /// Waits until a message is due, or else for a change. Gives `False` after `close`.
    fn wait(&self, until_due: bool) -> PyResult<Operation> {
        let followed = Arc::clone(self.0.get()?);
        Operation::new(async move {
            let mut locked = followed.demand.lock().await;
            let Some(demand) = &mut *locked else { return Ok(value(false)) };
            *followed.last_seen.lock() = (demand.every(), demand.batch());
            let wait = async { if until_due { demand.due().await } else { demand.changed().await } };
            match followed.closed.run_until_cancelled(wait).await {
                Some(true) => Ok(value(true)),
                _ => locked
                    .take()
                    .and_then(|demand| demand.end_reason())
                    .map_or_else(|| Ok(value(false)), |reason| Err(reason.into())),
            }
        })
    }

    fn close(&self) {
        if let Ok((followed, _runtime)) = self.0.enter() {
            followed.closed.cancel();
            if let Ok(mut demand) = followed.demand.try_lock() {
                *demand = None;
            }
        }
    }
}
