use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::stream::{FuturesUnordered, StreamExt};
use sinew_connection::{clock, sleep_until};
use sinew_observe::Beats;
use sinew_overlay::DhtError;
use tokio::sync::watch;
use tracing::debug;

use crate::find::facts::Fact;
use crate::find::protocol::dht_key;
use crate::find::state::DiscoveryState;

/// Delay before the next publication after one has failed.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// In a large realm all nodes start publishing at once, and each publication dials other nodes. So a node publishes one
/// name at a time there, and then rests for a multiple of the time that it took, which grows with the load.
const REST_FACTOR: u32 = 20;
const MAX_REST: Duration = Duration::from_secs(5);

/// The maintenance task: expires leases and publishes local names in the DHT.
pub(crate) async fn maintain(shared: Arc<DiscoveryState>, mut stop: watch::Receiver<bool>, mut beats: Beats) {
    let mut publishing = FuturesUnordered::new();
    let mut paused: Option<Instant> = None;
    loop {
        let deadline = shared.expire();
        if let Some(overlay) = &shared.overlay {
            let mut state = shared.state.lock();
            let is_used = state.coverage.is_wanted() || state.coverage.is_small_realm();
            state.dht.set_used(is_used);

            for name in state.dht.stops() {
                overlay.stop_providing(&dht_key(&shared.config.realm, &name));
            }
            if paused.is_some_and(|until| until <= clock::now()) {
                paused = None;
            }

            let (at_once, rest_factor) =
                if state.coverage.is_small_realm() { (shared.config.dht_publications, 0) } else { (1, REST_FACTOR) };
            while paused.is_none() && publishing.len() < at_once {
                let Some(name) = state.dht.next() else { break };
                let key = dht_key(&shared.config.realm, &name);
                let begun = clock::now();
                publishing.push(async move {
                    let published = overlay.provide(&key).await;
                    (published, name, MAX_REST.min(clock::since(begun) * rest_factor))
                });
            }

            let is_whole = state.coverage.is_whole();
            shared.set_flag(&mut state, Fact::WantsDht, !is_whole);
        }
        tokio::select! {
            // `stop` only ever changes to `true`, so its value needs no check.
            _ = stop.changed() => return,
            () = shared.maintenance_due.notified() => {}
            () = sleep_until(deadline) => {}
            () = sleep_until(paused) => {}
            () = beats.due() => beats.beat().await,
            Some((published, name, rest)) = publishing.next() => match published {
                Ok(()) => paused = paused.max(Some(clock::now() + rest)),
                // The overlay has shut down.
                Err(DhtError::Closed) => return,
                Err(error) => {
                    debug!(%error, %name, "a service is not in the DHT yet");
                    shared.counts.dht_failed.inc();
                    shared.state.lock().dht.failed(&name);
                    paused = Some(clock::now() + RETRY_DELAY.max(rest));
                }
            }
        }
    }
}
