//! Collects the confirmations for a settle in a large realm, without a connection to each member.
//!
//! The request spreads from neighbour to neighbour. Each member sends its receipt to the neighbour from which it first
//! heard the request, and passes on the receipts of others. Both travel in the batches of the gossip.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use sinew_wire::PeerId;

use super::Membership;
use super::member::Inquiry;
use crate::hash;
use crate::packet::SwimId;
use crate::wire::{Holds, Note};

/// After this time any round counts as new, so that a forged number blocks no later request.
const ROUND_LIFETIME: Duration = Duration::from_secs(30);

/// Stands for one identity of a member.
fn receipt(id: SwimId) -> u64 {
    hash::of_peer(&id.peer, hash::mix(id.epoch) ^ u64::from(id.life))
}

impl Membership {
    /// Starts a round for a new version, or repeats one that is still incomplete.
    pub(super) fn request_receipts(&mut self, version: u64, now: Instant) {
        let pause = self.config.anti_entropy * self.detector.slowness();
        if self.rumours.requested.is_some_and(|(before, at)| version <= before && now < at + pause) {
            return;
        }

        self.rumours.requested = Some((version, now));
        self.next_request += 1;
        let SwimId { peer: origin, epoch, life } = self.own.identity();
        let request = Note::Request { origin, round: self.next_request, state: Holds { epoch, life, version } };
        self.rumours.requests.insert(origin, (origin, request));
        self.schedule_flush(now);
    }

    pub(super) fn on_note(&mut self, from: PeerId, note: Note, now: Instant) {
        let me = self.own.identity();
        match note {
            Note::Tree(_) => {}
            Note::Broadcast { members, wants_confirmation } => self.on_broadcast(from, members, wants_confirmation),
            Note::Request { origin, round, state } => {
                let id = SwimId { peer: origin, epoch: state.epoch, life: state.life };
                let Some(member) = self.table.get_up(&origin).filter(|member| member.identity() == id) else { return };
                if member.inquiry.as_ref().is_some_and(|last| round <= last.round && now < last.at + ROUND_LIFETIME) {
                    return;
                }

                member.inquiry = Some(Box::new(Inquiry { round, state, parent: from, at: now, is_answered: false }));
                self.rumours.requests.insert(origin, (from, note));
                self.give_receipt(origin);
            }
            Note::Receipts { origin, state, members, .. } if origin == me.peer => {
                if state.epoch == me.epoch && state.life == me.life {
                    self.take_receipts(state.version, &members.into_iter().collect());
                }
            }
            Note::Receipts { origin, round, state, members } => {
                // Receipts move only to earlier hearers of a round, or into a later round, and so never in a circle.
                let inquiry = self.table.get(&origin).and_then(|member| member.inquiry.as_ref());
                if inquiry.is_some_and(|inquiry| round <= inquiry.round && inquiry.parent != from) {
                    self.queue_receipts(origin, state, members);
                }
            }
        }
    }

    fn take_receipts(&mut self, version: u64, receipts: &BTreeSet<u64>) {
        let version = Some(version.min(self.own.published.version()));
        for member in self.table.iter_mut().filter(|member| member.confirmed < version) {
            if receipts.contains(&receipt(member.identity())) {
                member.confirmed = version;
            }
        }
    }

    /// Answers the latest request of `origin`, once our replica of its state has caught up.
    pub(super) fn give_receipt(&mut self, origin: PeerId) {
        let Some(member) = self.table.get_up(&origin) else { return };
        let Some(inquiry) = member.inquiry.as_mut().filter(|inquiry| !inquiry.is_answered) else { return };

        if member.replica.version() >= inquiry.state.version {
            inquiry.is_answered = true;
            let state = inquiry.state;
            self.queue_receipts(origin, state, vec![receipt(self.own.identity())]);
        }
    }

    fn queue_receipts(&mut self, origin: PeerId, state: Holds, members: Vec<u64>) {
        if self.rumours.receipts.len() >= self.config.max_settles {
            self.counters.messages_dropped += 1;
            return;
        }

        let queued = self.rumours.receipts.entry((origin, state)).or_default();
        queued.extend(members);
        queued.truncate(self.config.max_members);
    }

    /// The queued requests and receipts, each with its receiver.
    pub(super) fn take_notes(&mut self) -> Vec<(PeerId, Note)> {
        let mut notes = Vec::new();
        for (source, request) in std::mem::take(&mut self.rumours.requests).into_values() {
            let onward = self.detector.neighbours().into_iter().filter(|to| *to != source);
            notes.extend(onward.map(|to| (to, request.clone())));
        }

        for ((origin, state), members) in std::mem::take(&mut self.rumours.receipts) {
            if let Some(inquiry) = self.table.get(&origin).and_then(|member| member.inquiry.as_ref()) {
                let note =
                    |some: &[u64]| Note::Receipts { origin, round: inquiry.round, state, members: some.to_vec() };
                notes.extend(members.chunks(Note::MAX_RECEIPTS).map(|some| (inquiry.parent, note(some))));
            }
        }
        notes
    }
}
