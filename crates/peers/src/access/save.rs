//! Writes the list to disk. A change takes effect first, so a slow or full disk delays no revocation.

use std::sync::Arc;
use std::time::Duration;

use sinew_access::Access;
use tokio::time::timeout;
use tracing::warn;

use super::message::failed;
use super::state::{State, blocking};

/// How often a failed write is retried, and new members are stored.
const INTERVAL: Duration = Duration::from_secs(1);

/// `previous` is the state that the node has started with.
pub(super) async fn run(state: Arc<State>, mut previous: Arc<Access>) {
    let (mut applied, mut stored) = (state.applied.subscribe(), None);
    loop {
        let (generation, nodes) = (state.control.shared.generation(), state.control.nodes.known());
        let (current, access) = (Some((generation, nodes.clone())), state.access());
        if current != stored && access.signed().is_some() {
            let (store, new, old) = (Arc::clone(&state.parts.store), Arc::clone(&access), Arc::clone(&previous));
            let result = blocking(move || store.save(&new, old.signed(), &nodes)).await;
            match result.and_then(|saved| saved.map_err(failed)) {
                Ok(()) => (stored, previous, state.problems.lock().save) = (current, access, None),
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
