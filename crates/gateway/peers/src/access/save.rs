//! Writes the list to disk. A change takes effect first, so a slow or full disk delays no revocation.

use std::sync::Arc;
use std::time::Duration;

use sinew_admission::message::failed;
use tokio::time::timeout;
use tracing::warn;

use super::state::{State, blocking};

/// How often a failed write is retried, and new members are stored.
const INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(state: Arc<State>) {
    let mut applied = state.applied.subscribe();
    let (mut stored_generation, mut stored_nodes) = (None, Vec::new());
    loop {
        // Read first, so that a list from before the confirmation is never stored as confirmed.
        let is_confirmed = state.is_confirmed();
        let (generation, access) = (state.control.shared().generation(), state.access());
        let is_stored =
            stored_generation == Some((generation, is_confirmed)) && state.control.nodes.knows_exactly(&stored_nodes);
        if !is_stored && let Some(head) = access.signed().map(|signed| signed.head().to_string()) {
            let (store, nodes) = (Arc::clone(&state.parts.store), state.control.nodes.known());
            let result = blocking(move || store.save(&access, &nodes, is_confirmed).map(|()| nodes)).await;
            match result.and_then(|saved| saved.map_err(failed)) {
                Ok(nodes) => {
                    (stored_generation, stored_nodes) = (Some((generation, is_confirmed)), nodes);
                    *state.saved_head.lock() = Some(head);
                    state.problems.lock().save = None;
                }
                Err(error) => {
                    let problem =
                        format!("the access list applies, but cannot be stored and is lost at a restart: {error}");
                    if state.problems.lock().save.replace(problem).is_none() {
                        warn!(%error, "the access list applies, but cannot be stored");
                    }
                }
            }
        }
        state.saved.send_replace(generation);
        let _interval_passed = timeout(INTERVAL, applied.changed()).await;
    }
}
