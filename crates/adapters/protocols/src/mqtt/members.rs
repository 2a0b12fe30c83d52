//! The other nodes that can take MQTT sessions. They have a tag in their record.

use sinew_peers::Mesh;
use sinew_wire::PeerId;
use tokio::sync::watch;

const TAG: &str = "mqtt";
/// The version of what the nodes send each other.
const VERSION: &str = "1";

/// Sorted by id.
#[derive(Debug, Default)]
pub(super) struct Members(watch::Sender<Vec<PeerId>>);

impl Members {
    /// Says whether this node takes sessions.
    pub(super) fn announce(mesh: &Mesh, takes_sessions: bool) {
        mesh.set_tag(TAG, takes_sessions.then(|| VERSION.to_owned()));
    }

    /// Reads the members from the mesh, and returns those that are new.
    pub(super) fn refresh(&self, mesh: &Mesh) -> Vec<PeerId> {
        let tagged = mesh.tagged(TAG).into_iter().filter(|member| member.up && member.value == VERSION);
        let (now, mut new) = (tagged.map(|member| member.peer).collect::<Vec<_>>(), Vec::new());
        self.0.send_if_modified(|before| {
            new.extend(now.iter().filter(|peer| !before.contains(peer)));
            std::mem::replace(before, now) != *before
        });
        new
    }

    pub(super) fn list(&self) -> Vec<PeerId> {
        self.0.borrow().clone()
    }

    pub(super) fn count(&self) -> usize {
        self.0.borrow().len()
    }

    /// The node that keeps the backup of `node`: the next one by id.
    pub(super) fn after(&self, node: PeerId) -> Option<PeerId> {
        let members = self.0.borrow();
        members.iter().find(|peer| **peer > node).or_else(|| members.first()).copied()
    }

    /// Waits until a node takes no sessions. Cancel safe.
    pub(super) async fn gone(&self, node: PeerId) {
        let _the_sender_is_here = self.0.subscribe().wait_for(|members| !members.contains(&node)).await.map(drop);
    }

    /// Waits until [`Self::after`] is no longer `known`. Cancel safe.
    pub(super) async fn after_changed(&self, node: PeerId, known: Option<PeerId>) {
        let mut changes = self.0.subscribe();
        while self.after(node) == known {
            let _the_sender_is_here = changes.changed().await;
        }
    }
}
