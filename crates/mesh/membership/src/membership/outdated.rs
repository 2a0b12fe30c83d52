//! The nodes whose records were refused as [too old](sinew_wire::TooOld).
//!
//! Such a node keeps sending, and members of the last release keep naming it. Without this table, each time would cost
//! a request and the check of a signature.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_wire::PeerId;

use super::{Membership, OutdatedNode};
use crate::{DownReason, Event, Record};

/// The least time between two events about a node that is still running.
const REMINDER: Duration = Duration::from_secs(10);

impl Membership {
    /// Takes note of a verified record that is too old.
    pub(super) fn refuse_outdated(&mut self, from: PeerId, record: Arc<Record>, now: Instant) {
        let peer = record.peer();

        // A member has been downgraded. Its messages would otherwise keep its last incarnation alive.
        if let Some(id) = self.table.get(&peer).map(super::Member::identity) {
            self.set_down(peer, DownReason::Expelled, now);
            self.forget(id, now);
        }
        self.joins.remove(&peer);
        self.lost.remove(peer);

        if record.left {
            self.outdated.remove(&peer);
            return self.departed.push(peer);
        }

        let has_room = self.outdated.len() < self.config.max_members;
        match self.outdated.get_mut(&peer) {
            Some(known) if known.record.info.epoch >= record.info.epoch => {
                if known.record.stamp() < record.stamp() {
                    known.record = record;
                }
                self.note_outdated(&peer, now);
            }
            None if !has_room => {}
            _ => {
                // The node can be told the reason only on a link, and accepts one only if it has this node's record.
                if from == peer {
                    self.send(peer, Bytes::new(), Vec::new());
                }
                self.outdated.insert(peer, OutdatedNode { record: Arc::clone(&record), reported: now });
                self.event(Event::TooOld { record, is_new: true });
            }
        }
    }

    /// Whether this incarnation of a node has been refused.
    pub(super) fn is_outdated(&self, peer: &PeerId, epoch: u64) -> bool {
        self.outdated.get(peer).is_some_and(|known| known.record.info.epoch == epoch)
    }

    /// Records a sign that a node is running, if it has been refused. Returns whether it has.
    pub(super) fn note_outdated(&mut self, peer: &PeerId, now: Instant) -> bool {
        let Some(known) = self.outdated.get_mut(peer) else { return false };

        if known.reported + REMINDER <= now {
            known.reported = now;
            let record = Arc::clone(&known.record);
            self.event(Event::TooOld { record, is_new: false });
        }
        true
    }
}
