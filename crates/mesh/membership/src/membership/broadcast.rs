//! In a small realm, a node sends a change of its subscriptions straight to every member.
//!
//! Gossip would bring each member the same record several times, and a request for each confirmation would open a
//! stream. A broadcast costs one message for each member, and one more back if a settle is waiting. If a message is lost,
//! anti-entropy repairs that, and a settle falls back to requests.

use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_wire::PeerId;

use super::Membership;
use crate::hash;
use crate::wire::{Blob, Note};

/// How long a settle waits for the confirmations of a broadcast before it sends requests.
const PATIENCE: Duration = Duration::from_millis(50);

impl Membership {
    /// Gossip is still needed while a member may be unreachable from here, or does not know this node's identity.
    pub(super) fn can_broadcast(&self) -> bool {
        !self.detector.is_large()
            && self.detector.suspects().next().is_none()
            && self.table.iter_up().all(|member| member.knows)
    }

    /// Sends this node's record to every member.
    pub(super) fn broadcast(&mut self, now: Instant) {
        let wants_confirmation = !self.settles.is_empty();
        if wants_confirmation {
            self.rumours.requested = Some((self.own.record().version, now));
        }

        let note = [Note::Broadcast { members: self.hash_of_members(), wants_confirmation }];
        let record = Blob(self.own.record().signed.clone());
        let members: Vec<PeerId> = self.table.iter_up().map(|member| member.record.peer()).collect();
        for member in members {
            self.send_with_notes(member, Bytes::new(), vec![record.clone()], &note);
        }
    }

    /// Asks all members to confirm `version`, unless they have been asked. Returns false if it is time for requests.
    pub(super) fn ask_by_broadcast(&mut self, version: u64, now: Instant) -> bool {
        if !self.can_broadcast() {
            return false;
        }

        match self.rumours.requested {
            Some((asked, at)) if version <= asked => now < at + PATIENCE,
            _ => {
                self.broadcast(now);
                true
            }
        }
    }

    /// Runs after the record of the broadcast has been applied.
    pub(super) fn on_broadcast(&mut self, from: PeerId, members: u64, wants_confirmation: bool) {
        // If the sender has other members than this node, some node may have got no message, and needs the gossip.
        if !self.detector.is_large() && members == self.hash_of_members() {
            self.rumours.news.remove(&from);
            if self.rumours.news.is_empty() && !self.own.is_dirty() {
                self.rumours.flush_at = None;
            }
        }

        if wants_confirmation && let Some(member) = self.table.get_up(&from) {
            member.asked = true;
            self.confirm_if_complete(from);
        }
    }

    /// The same number on all nodes that agree on who is up.
    fn hash_of_members(&self) -> u64 {
        let members = self.table.iter_up().map(|member| member.record.peer());
        members.chain([self.own.record().peer()]).fold(0, |sum, peer| sum ^ hash::of_peer(&peer, 0))
    }
}
