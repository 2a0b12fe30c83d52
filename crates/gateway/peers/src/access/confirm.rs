//! Gets the list of a node confirmed that has started without a confirmed one.
//!
//! Usually the introduction to its first member does that. This task covers the members that are confirmed later.

use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashSet;
use rand::seq::IndexedRandom;
use sinew_access::report::{AccessError, NodeReport};
use sinew_access::request::{Detail, Request};
use sinew_join::Applicant;
use sinew_membership::Tag;
use sinew_wire::PeerId;
use tokio::time::sleep;
use tracing::debug;

use super::state::State;

const RETRY_PAUSE: Duration = Duration::from_millis(500);

pub(super) async fn run(state: Arc<State>) {
    let Some(mesh) = &state.mesh else { return };
    let mut changes = mesh.members_changed();

    while !state.is_confirmed() {
        let mut members = state.members();
        let unconfirmed: HashSet<_> = mesh.tagged(Tag::Unconfirmed).iter().map(|member| member.peer).collect();
        members.retain(|peer| !unconfirmed.contains(peer));

        let chosen = members.choose(&mut rand::rng()).copied();
        let Some(member) = chosen else {
            if changes.changed().await.is_err() {
                return;
            }
            continue;
        };

        match ask(&state, member).await {
            Ok(true) if state.control.nodes.is_listed(member) => state.confirm().await,
            answer => {
                debug!(peer = %member.short(), ?answer, "a member has not confirmed the access list");
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Fetches the member's list. Returns whether that list is confirmed.
async fn ask(state: &Arc<State>, member: PeerId) -> Result<bool, AccessError> {
    let mut client = state.connect(member).await?;
    let [report]: [NodeReport; 1] = client.ask(&Request::Report { detail: Detail::None, all: false }).await?;

    let update = client.ask(&Request::Sync(state.request().await?)).await?;
    state.take_update(member, update).await?;

    Ok(report.confirmed == Some(true))
}
