//! Copies the membership's counters, suspects and failed members for other tasks.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hashbrown::HashSet;
use sinew_membership::Counters;
use sinew_wire::PeerId;

use super::Driver;
use crate::realm::partners;

/// How often the counters and the suspects are copied for other tasks.
const SNAPSHOT_INTERVAL: Duration = Duration::from_millis(500);

impl Driver {
    pub(super) fn snapshot(&mut self) {
        if self.last_snapshot.elapsed() >= SNAPSHOT_INTERVAL {
            self.last_snapshot = Instant::now();
            let counters: Counters = self.membership.counters();
            self.context.membership.store(Arc::new(counters));
            let suspects: HashSet<PeerId> = self.membership.suspects().collect();
            for member in suspects.union(&self.suspects).filter_map(|peer| self.context.members.get(peer)) {
                if let Some(at) = member.activity.take_heard() {
                    self.membership.heard(member.peer, at);
                }
                let suspect = suspects.contains(&member.peer);
                if suspect {
                    let services = || self.services_of(&member.peer).map(|(name, _)| name.to_owned()).collect();
                    let knowledge = &self.context.knowledge;
                    knowledge.send_if_modified(|known| known.suspected(&member.peer, services, self.last_snapshot));

                    // The signs of life on its link and a long round trip may speak for it.
                    member.alarm.ring();
                    let peers = self.context.overlay.peers();
                    if let Some(round_trip) =
                        peers.iter().find(|peer| peer.peer == member.peer).and_then(|peer| peer.rtt)
                    {
                        self.membership.estimated(member.peer, round_trip);
                    }
                }
                if suspect && !member.suspect.swap(suspect, Ordering::Relaxed) {
                    self.context.overlay.doubt(member.peer);
                }
                member.suspect.store(suspect, Ordering::Relaxed);
            }
            self.suspects = suspects;

            for (peer, version) in self.membership.overdue(self.last_snapshot) {
                self.context.knowledge.send_if_modified(|known| known.fell_behind(peer, version));
            }

            self.membership.set_partners(partners::of(&self.context, self.last_snapshot));
            self.review_ends(self.last_snapshot);
            self.review();
            self.context.note(|knowledge| {
                knowledge.take_records(self.membership.failed().map(sinew_membership::Member::record))
            });
        }
    }
}
