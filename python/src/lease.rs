//! A service that this client has announced or serves.

use std::sync::Arc;

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use sinew_client::{AnnounceError, Announcement, ProviderHealth, Serving};
use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;

use crate::arguments::{self, one_of};
use crate::operation::Operation;
use crate::process::Owned;
use crate::value::{Value, made, none};

#[derive(Debug)]
pub(crate) enum Offer {
    Announced(Announcement),
    Served(Serving),
}

#[pyclass(frozen, module = "sinew._native")]
#[derive(Debug)]
pub(crate) struct Lease(Owned<(Arc<RwLock<Option<Offer>>>, CancellationToken)>);

impl Offer {
    pub(crate) fn into_lease(self) -> Value {
        made(|_| Ok(Lease(Owned::new((Arc::new(RwLock::new(Some(self))), CancellationToken::new()))?)))
    }
}

impl Drop for Lease {
    /// A wait for its end would otherwise keep the service announced.
    fn drop(&mut self) {
        if let Ok((_, stopped)) = self.0.get() {
            stopped.cancel();
        }
    }
}

#[pymethods]
impl Lease {
    fn is_announced(&self) -> PyResult<bool> {
        Ok(match self.0.get()?.0.try_read().as_deref() {
            Ok(Some(Offer::Announced(announcement))) => announcement.is_announced(),
            Ok(Some(Offer::Served(serving))) => serving.is_announced(),
            _ => false,
        })
    }

    fn set_health(&self, health: &str) -> PyResult<()> {
        let health = match health {
            "good" => ProviderHealth::Good,
            "degraded" => ProviderHealth::Degraded,
            "down" => ProviderHealth::Down,
            _ => return one_of("good, degraded or down"),
        };
        if let Ok(Some(Offer::Served(serving))) = self.0.get()?.0.try_read().as_deref() {
            serving.health(health);
        }
        Ok(())
    }

    fn update(&self, metadata: &Bound<'_, PyAny>) -> PyResult<Operation> {
        let metadata = arguments::metadata(metadata)?;
        let (offer, stopped) = self.0.get()?.clone();
        if matches!(offer.try_read().as_deref(), Ok(Some(Offer::Served(_)))) {
            return Err(PyValueError::new_err("the metadata of a procedure cannot be updated"));
        }

        // Started here, so that the last call wins, and then spawned for the same reason as `ended`.
        Operation::started(async move {
            let updated = match &*offer.read().await {
                Some(Offer::Announced(announcement)) => {
                    stopped.run_until_cancelled(announcement.update(metadata)).await
                }
                _ => None,
            };
            updated.unwrap_or(Err(AnnounceError::Closed))?;
            Ok(none())
        })
    }

    /// Fails with the reason why the lease has ended, unless that was `stop`.
    fn ended(&self) -> PyResult<Operation> {
        let (offer, stopped) = self.0.get()?.clone();
        // Spawned, so that it lets go of the lock even if the thread that waits for it is the one that calls `stop`.
        Operation::spawned(async move {
            let reason = match &*offer.read().await {
                Some(Offer::Announced(announcement)) => stopped.run_until_cancelled(announcement.ended()).await,
                Some(Offer::Served(serving)) => stopped.run_until_cancelled(serving.ended()).await,
                None => None,
            };
            reason.map_or_else(|| Ok(none()), |reason| Err(reason.into()))
        })
    }

    /// Says that `stop` follows, so that procedures that stop together wait for each other.
    fn begin_stop(&self) -> PyResult<()> {
        if let Ok(Some(Offer::Served(serving))) = self.0.get()?.0.try_read().as_deref() {
            serving.begin_stop();
        }
        Ok(())
    }

    /// Withdraws the service, and waits for its open calls.
    fn stop(&self) -> PyResult<Operation> {
        let (offer, stopped) = self.0.get()?.clone();
        stopped.cancel();
        Operation::spawned(async move {
            let offer = offer.write().await.take();
            match offer {
                Some(Offer::Announced(announcement)) => announcement.withdraw().await?,
                Some(Offer::Served(serving)) => serving.stop().await?,
                None => {}
            }
            Ok(none())
        })
    }
}
