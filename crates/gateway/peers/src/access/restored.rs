//! Learns from the members that the store was restored from a backup with a newer list than theirs.
//!
//! Clients reach the store through any node, so the restored node cannot keep a revoked login out by itself. It names
//! the backup's version in a tag, and every member whose list is older refuses clients too.

use std::sync::Arc;

use sinew_access::Version;
use sinew_membership::Tag;

use super::state::{State, blocking};

pub(super) async fn follow(state: Arc<State>) {
    let Some(mesh) = &state.mesh else { return };
    let mut changes = mesh.members_changed();
    // A tag is not signed, so it counts only while the list admits its node.
    let listed = |tag| {
        let members = mesh.tagged(tag).into_iter();
        members.filter(|member| member.up && state.control.nodes.is_listed(member.peer))
    };

    let mut is_waiting = state.parts.awaits_backup;
    let mut known = None;
    loop {
        // The replicas are read first, so that the version of their backup is never missed.
        is_waiting = is_waiting && listed(Tag::Replica).next().is_none();
        let of_members = listed(Tag::Backup).filter_map(|member| parse(&member.value)).max();
        is_waiting &= of_members.is_none();
        let newest = if is_waiting { Version::UNKNOWN } else { of_members.unwrap_or_default() };

        if known.replace(newest) != Some(newest) {
            let state = Arc::clone(&state);
            let _shutting_down = blocking(move || state.hear_of_backup(newest)).await;
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

fn parse(tag: &str) -> Option<Version> {
    let (signer, list) = tag.split_once('.')?;
    Some(Version { signer: signer.parse().ok()?, list: list.parse().ok()? })
}
