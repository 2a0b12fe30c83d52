//! The other nodes that can take MQTT sessions. They have a tag in their record.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_peers::{Mesh, Tag};
use sinew_wire::PeerId;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// The version of what the nodes send each other.
const VERSION: &str = "1";

/// A node that was cut off meets the others within this time of each other.
pub(super) const MEETING: Duration = Duration::from_secs(3);
/// A member that has not answered counts as away for this long.
const SILENCE: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Members {
    /// Sorted by id.
    up: watch::Sender<Vec<PeerId>>,
    has_failed: watch::Sender<bool>,
    last_silence: Mutex<Option<Instant>>,
    last_met: Mutex<Option<Instant>>,
}

impl Members {
    /// Says whether this node takes sessions.
    pub(super) fn announce(mesh: &Mesh, takes_sessions: bool) {
        mesh.set_tag(Tag::Mqtt, takes_sessions.then(|| VERSION.to_owned()));
    }

    /// Notes that a member has not answered. One that only this node cannot reach may never count as failed.
    pub(super) fn note_silence(&self) {
        *self.last_silence.lock() = Some(Instant::now());
    }

    /// Whether a member has failed, is cut off or is silent.
    pub(super) fn is_any_away(&self) -> bool {
        *self.has_failed.borrow() || self.last_silence.lock().is_some_and(|at| at.elapsed() < SILENCE)
    }

    /// Waits until no member is away, for at most [`MEETING`]. Cancel safe.
    pub(super) async fn met_again(&self) {
        let back = async {
            while self.is_any_away() {
                let _the_sender_is_here =
                    self.has_failed.subscribe().wait_for(|has_failed| !has_failed).await.map(drop);
                let silence = *self.last_silence.lock();
                sleep(silence.map_or(Duration::ZERO, |at| SILENCE.saturating_sub(at.elapsed()))).await;
            }
        };
        let _still_away = timeout(MEETING, back).await;
    }

    /// Whether one member has just come up, and others may follow.
    pub(super) fn is_meeting(&self) -> bool {
        *self.has_failed.borrow() && self.last_met.lock().is_some_and(|at| at.elapsed() < MEETING)
    }

    /// Reads the members from the mesh, and returns those that are new.
    pub(super) fn refresh(&self, mesh: &Mesh) -> Vec<PeerId> {
        let tagged = mesh.tagged(Tag::Mqtt);
        let has_failed = tagged.iter().any(|member| !member.up);

        let tagged = tagged.into_iter().filter(|member| member.up && member.value == VERSION);
        let (now, mut new) = (tagged.map(|member| member.peer).collect::<Vec<_>>(), Vec::new());

        self.up.send_if_modified(|before| {
            new.extend(now.iter().filter(|peer| !before.contains(peer)));
            std::mem::replace(before, now) != *before
        });

        if !new.is_empty() {
            *self.last_met.lock() = Some(Instant::now());
        }
        self.has_failed.send_if_modified(|before| std::mem::replace(before, has_failed) != has_failed);
        new
    }

    pub(super) fn list(&self) -> Vec<PeerId> {
        self.up.borrow().clone()
    }

    pub(super) fn count(&self) -> usize {
        self.up.borrow().len()
    }

    /// The node that keeps the backup of `node`: the next one by id.
    pub(super) fn after(&self, node: PeerId) -> Option<PeerId> {
        let members = self.up.borrow();
        members.iter().find(|peer| **peer > node).or_else(|| members.first()).copied()
    }

    /// Waits until a node takes no sessions. Cancel safe.
    pub(super) async fn gone(&self, node: PeerId) {
        let _the_sender_is_here = self.up.subscribe().wait_for(|members| !members.contains(&node)).await.map(drop);
    }

    /// Waits until [`Self::after`] is no longer `known`. Cancel safe.
    pub(super) async fn after_changed(&self, node: PeerId, known: Option<PeerId>) {
        let mut changes = self.up.subscribe();
        while self.after(node) == known {
            let _the_sender_is_here = changes.changed().await;
        }
    }
}
