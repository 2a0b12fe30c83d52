//! Gets the list of a node confirmed that has started without a saved one.
//!
//! Usually the introduction to its first member does that. This task covers the members that are confirmed later, and
//! those of releases without introductions.

use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashSet;
use rand::seq::IndexedRandom;
use sinew_access::report::{AccessError, NodeReport};
use sinew_access::request::{Detail, Request};
use sinew_wire::PeerId;
use tokio::time::sleep;
use tracing::debug;

use super::nodes::UNCONFIRMED_TAG;
use super::state::State;

const RETRY_PAUSE: Duration = Duration::from_millis(500);

pub(super) async fn run(state: Arc<State>) {
    let Some(mesh) = &state.mesh else { return };
    let mut changes = mesh.members_changed();
    // Members of older releases that have no data directory.
    let mut unable = HashSet::new();

    while !state.is_confirmed() {
        let mut members = state.members();
        unable.retain(|peer| members.contains(peer));
        let unconfirmed: HashSet<_> = mesh.tagged(UNCONFIRMED_TAG).iter().map(|member| member.peer).collect();
        members.retain(|peer| !unconfirmed.contains(peer) && !unable.contains(peer));

        let chosen = members.choose(&mut rand::rng()).copied();
        let Some(member) = chosen else {
            if changes.changed().await.is_err() {
                return;
            }
            continue;
        };

        match ask(&state, member).await {
            Ok(Some(true)) if state.control.nodes.is_listed(member) => state.confirm().await,
            Ok(None) => _ = unable.insert(member),
            answer => {
                debug!(peer = %member.short(), ?answer, "a member has not confirmed the access list");
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Fetches the member's list. Returns whether that list is saved or confirmed, or `None` if it never will be.
async fn ask(state: &Arc<State>, member: PeerId) -> Result<Option<bool>, AccessError> {
    let mut client = state.connect(member).await?;
    let [report]: [NodeReport; 1] = client.ask(&Request::Report { detail: Detail::History, all: false }).await?;

    let update = client.ask(&Request::Sync(state.request().await?)).await?;
    state.take_update(member, update).await?;

    // Before 0.1.6, exactly the nodes with a history have saved their list.
    Ok(report.confirmed.or_else(|| (!report.history.is_empty()).then_some(true)))
}
