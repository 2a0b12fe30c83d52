//! Anti-entropy: two nodes find the records that either has missed.
//!
//! Each message carries a hash of the sender's member table. A node that sees a different hash sends one hash per
//! bucket of members, and gets back the record versions in the buckets that differ. It then requests the records that
//! it lacks and sends those that the peer lacks.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_wire::PeerId;

use super::Membership;
use super::pending::Purpose;
use super::table::bucket;
use crate::Refused;
use crate::detector::Verdict;
use crate::packet::SwimId;
use crate::record::fill_response;
use crate::sample::sample;
use crate::wire::{BUCKETS, Blob, Gone, Note, Request, Response, Stamp, TreeNote};

/// Maximum comparisons per round. While gossip is spreading, almost every hash differs. But almost every member has any
/// record that was lost, so a few comparisons are enough.
const MAX_COMPARED: usize = 3;

/// Maximum records sent after one comparison.
const MAX_PUSHED: usize = 256;

/// A peer that lacks only this many records gets them without asking. Several neighbours would send it the same ones.
const FEW: usize = 4;

/// For this long after the member table changes, a node of a small realm sends extra messages to spread its hash.
const RECENT: Duration = Duration::from_secs(10);

/// Rounds between two comparisons in a large realm whose table keeps changing.
const ROUNDS_IN_FLUX: u32 = 4;

impl Membership {
    /// Whether a different hash is worth a comparison. In a large realm it mostly means that gossip is under way.
    pub(super) fn is_difference_telling(&mut self, now: Instant) -> bool {
        let unchanged = self.schedule.unchanged_for(self.table.summary(), now);
        !self.detector.is_large()
            || self.schedule.trust_gossip_until <= now
            || unchanged >= self.config.anti_entropy / 4 * self.slowness() + 2 * self.join_pause(now)
    }

    /// Compares with a few members whose hash differed, and advertises our hash after recent changes.
    pub(super) fn start_comparisons(&mut self, now: Instant) {
        let mut differing = Vec::from_iter(std::mem::take(&mut self.differing));
        differing.retain(|peer| self.table.get_up(peer).is_some());

        let is_large = self.detector.is_large();
        for peer in sample(&differing, if is_large { 1 } else { MAX_COMPARED }, &mut self.rng) {
            let round = self.join_pause(now).max(self.config.anti_entropy * self.slowness());
            self.schedule.trust_gossip_until = now + round * ROUNDS_IN_FLUX;
            self.start_comparison(peer, now);
        }
        // In a quiet realm, the detector's messages carry the hash often enough.
        if !is_large && self.schedule.unchanged_for(self.table.summary(), now) < RECENT {
            for peer in self.table.choose(self.fan_out(), &mut self.rng) {
                self.send(peer, Bytes::new(), Vec::new());
            }
        }
    }

    pub(super) fn start_comparison(&mut self, peer: PeerId, now: Instant) {
        // The first answer names all members. Any other that is under way by then would name them again.
        let is_first_pending =
            self.requests.values().any(|ask| matches!(ask.purpose, Purpose::Compare { buckets: 0, .. }));
        if !self.has_compared && is_first_pending {
            return;
        }

        let members = self.table.up_len();
        let is_arriving = members == 0 || !self.has_compared;

        // A returning node may still have the records of its members, and its link should not carry them again.
        let spares_records = self.has_compared && self.table.down_len() > 0;
        let count = if is_arriving && !spares_records { 0 } else { members.next_power_of_two().min(BUCKETS) };
        let buckets = if count == 0 { Vec::new() } else { self.table.buckets(count) };
        self.differing.remove(&peer);
        let request = Request::Compare { record: Blob(self.own.record().signed.clone()), buckets };
        let is_member = self.table.get_up(&peer).is_some();
        self.ask(peer, &request, Purpose::Compare { buckets: count, is_arriving, is_member }, now);
    }

    /// Answers a peer's comparison request.
    pub(super) fn compare(&self, from: PeerId, theirs: &[u64]) -> Result<Response, Refused> {
        if !(theirs.is_empty() || theirs.len() <= BUCKETS && theirs.len().is_power_of_two()) {
            return Err(Refused::TooLarge { what: "a list of buckets", actual: theirs.len(), allowed: BUCKETS });
        }
        let ours = if theirs.is_empty() { Vec::new() } else { self.table.buckets(theirs.len()) };
        let differs = |peer: &PeerId| {
            let index = if theirs.is_empty() { return true } else { bucket(peer, theirs.len()) };
            ours.get(index) != theirs.get(index)
        };
        let me = self.own.record();
        let (mut stamps, mut gone) = (Vec::new(), Vec::new());
        // Always include the requester's own record, so that it notices a previous incarnation with a higher epoch.
        let asking = self.table.get(&from).map(|member| &member.record);
        stamps.extend(asking.map(|record| Stamp::of(record)));
        if differs(&me.peer()) {
            stamps.push(Stamp::of(me));
        }

        let is_member = self.table.get(&from).is_some_and(|member| member.is_up());
        let may_tell = |peer| match self.detector.verdict(&peer) {
            Some(Verdict::Void) => false,
            Some(Verdict::Local) => is_member,
            Some(Verdict::Firm) | None => true,
        };
        for member in self.table.iter() {
            let record = &member.record;
            if record.peer() == from || !differs(&record.peer()) {
                continue;
            }
            if member.is_up() || record.left {
                stamps.push(Stamp::of(record));
            } else if !theirs.is_empty() && may_tell(record.peer()) {
                let SwimId { peer, epoch, life } = member.identity();
                gone.push(Gone { peer, epoch, life });
            }
        }
        let records = if theirs.is_empty() { self.introduction(from) } else { Vec::new() };
        let differing = (0u16..).zip(ours.iter().zip(theirs)).filter(|(_, (ours, theirs))| ours != theirs);
        let differing = differing.map(|(index, _)| index).collect();
        Ok(Response::Differ { differing, stamps, gone, records })
    }

    /// As many records as fit into a response, for a node that knows no members yet.
    fn introduction(&self, to: PeerId) -> Vec<Blob> {
        let records = std::iter::once(self.own.record()).chain(self.table.iter_up().map(|member| &member.record));
        fill_response(records.filter(|record| record.peer() != to))
    }

    pub(super) fn take_verdicts(&mut self, gone: &[Gone], now: Instant) {
        for gone in gone.iter().take(self.config.max_members.saturating_mul(2)) {
            self.detector.declared(SwimId { peer: gone.peer, epoch: gone.epoch, life: gone.life }, now);
        }
    }

    /// Handles the response to our comparison request.
    pub(super) fn on_differences(
        &mut self,
        from: PeerId,
        buckets: usize,
        differing: &[u16],
        stamps: &[Stamp],
        gone: &[Gone],
        now: Instant,
    ) {
        let most = self.config.max_members.saturating_mul(2);
        let me = self.own.record().clone();
        let (mut wanted, mut behind) = (Vec::new(), Vec::new());
        let mut mentioned: BTreeSet<PeerId> = BTreeSet::from([from]);
        for theirs in stamps.iter().take(most) {
            let stamp = (theirs.epoch, theirs.seq);
            mentioned.insert(theirs.peer);
            if theirs.left && self.former.remove(&theirs.peer) && self.table.get(&theirs.peer).is_none() {
                self.departed.push(theirs.peer);
            }
            // Only the goodbye of a refused node is worth a request.
            if !theirs.left && self.is_outdated(&theirs.peer, theirs.epoch) {
                self.note_outdated(&theirs.peer, now);
                continue;
            }
            let is_awaited = self.lost.contains(&theirs.peer) || self.outdated.contains_key(&theirs.peer);
            let held =
                if theirs.peer == me.peer() { Some(&me) } else { self.table.get(&theirs.peer).map(|m| &m.record) };
            match held.map(|record| record.stamp()) {
                None if !theirs.left || is_awaited => wanted.push(theirs.peer),
                None => {}
                Some(ours) if ours < stamp => wanted.push(theirs.peer),
                Some(ours) if ours > stamp => behind.push(theirs.peer),
                Some(_) => {}
            }
        }
        mentioned.extend(gone.iter().take(most).map(|gone| gone.peer));
        // The peer lacks every member of a differing bucket that it did not mention.
        if buckets > 0 {
            let differing: BTreeSet<usize> = differing.iter().map(|index| usize::from(*index)).collect();
            let silent = self.table.iter_up().map(|member| member.record.peer());
            let lacked: Vec<_> =
                silent.filter(|p| !mentioned.contains(p) && differing.contains(&bucket(p, buckets))).collect();

            // A peer that lacks most members is joining, and has asked one member for them.
            if lacked.len() <= FEW.max(self.table.up_len() / 2) {
                behind.extend(lacked);
            }
        }
        if self.slowness() == 1 && self.join_pause(now).is_zero() && !wanted.is_empty() {
            // The gossip has missed this node, and may have done so more than once.
            self.schedule.trust_gossip_until = now;
        }
        self.ask_for(from, wanted.clone(), buckets == 0, now);
        self.note_compared(from, wanted);
        self.push(from, &behind);
    }

    /// Sends or offers the records that a peer lacks.
    fn push(&mut self, to: PeerId, subjects: &[PeerId]) {
        let is_offered = subjects.len() > FEW && self.table.get(&to).is_some();
        let mut records = Vec::new();
        let mut offers = Vec::new();

        for peer in subjects.iter().take(MAX_PUSHED) {
            match self.table.get(peer).filter(|member| member.is_up() || member.record.left) {
                Some(member) if is_offered => offers.push(Note::Tree(TreeNote::Has(Stamp::of(&member.record)))),
                Some(member) => records.push(Blob(member.record.signed.clone())),
                None if *peer == self.own.info.peer => records.push(Blob(self.own.record().signed.clone())),
                None => {}
            }
        }
        self.send_batch(to, records, &[], &offers);
    }
}
