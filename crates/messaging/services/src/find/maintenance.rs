use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::stream::{FuturesUnordered, StreamExt};
use sinew_connection::sleep_until;
use sinew_observe::Beats;
use sinew_overlay::DhtError;
use tokio::sync::watch;
use tracing::debug;

use crate::find::protocol::dht_key;
use crate::find::state::DiscoveryState;

/// Delay before the next publication after one has failed.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The maintenance task: expires leases and publishes local names in the DHT.
pub(crate) async fn maintain(shared: Arc<DiscoveryState>, mut stop: watch::Receiver<bool>, mut beats: Beats) {
    let mut publishing = FuturesUnordered::new();
    let mut paused: Option<Instant> = None;
    loop {
        let deadline = shared.expire();
        if let Some(overlay) = &shared.overlay {
            for name in shared.state.lock().dht.stops() {
                overlay.stop_providing(&dht_key(&shared.config.realm, &name));
            }
            if paused.is_some_and(|until| until <= Instant::now()) {
                paused = None;
            }
            while paused.is_none() && publishing.len() < shared.config.dht_publications {
                let Some(name) = shared.state.lock().dht.next() else { break };
                let key = dht_key(&shared.config.realm, &name);
                publishing.push(async move { (overlay.provide(&key).await, name) });
            }
        }
        tokio::select! {
            // `stop` only ever changes to `true`, so its value needs no check.
            _ = stop.changed() => return,
            () = shared.maintenance_due.notified() => {}
            () = sleep_until(deadline) => {}
            () = sleep_until(paused) => {}
            () = beats.due() => beats.beat().await,
            Some((published, name)) = publishing.next() => match published {
                Ok(()) => {}
                // The overlay has shut down.
                Err(DhtError::Closed) => return,
                Err(error) => {
                    debug!(%error, %name, "a service is not in the DHT yet");
                    shared.counts.dht_failed.inc();
                    shared.state.lock().dht.failed(&name);
                    paused = Some(Instant::now() + RETRY_DELAY);
                }
            }
        }
    }
}
