//! Lets a record cross each node's link once, and not once from each neighbour.
//!
//! As in Plumtree, a node that gets a record twice declines further ones from the later sender, which then only says
//! what it has. Each origin gets a tree of its own in this way, made of the quickest paths. So its records are as fast
//! as a flood, and a slow node is a leaf. A node that hears of a record that it lacks asks for it, which mends the tree.
//!
//! In a small realm the origin itself reaches every member, so all others only say what they have.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use sinew_wire::PeerId;

use super::Membership;
use super::own::JOIN_TIME;
use crate::record::UnverifiedRecord;
use crate::wire::{Blob, Note, Stamp, TreeNote};

/// For how long the notes are batched. A tree that has lost a node delays one record by this much.
const BATCH: Duration = Duration::from_millis(200);

impl Membership {
    /// Whether `to` gets only an offer of the latest record of `origin`, which this queues.
    pub(super) fn offers_instead(&mut self, to: PeerId, origin: PeerId, now: Instant) -> bool {
        let Some(member) = self.table.get(&origin) else { return false };
        let has_other_source = if self.detector.is_large() {
            member.declined.contains(&to)
        } else {
            // A node that is joining may not know all members yet.
            member.met + JOIN_TIME <= now && self.table.get(&to).is_some()
        };
        if !has_other_source {
            return false;
        }

        self.trees.offers.insert((to, origin));
        self.schedule_notes(now);
        true
    }

    /// Call it with the records of a message, before they are applied.
    pub(super) fn note_duplicates(&mut self, from: PeerId, records: &[Blob], now: Instant) {
        if records.is_empty() || !self.detector.is_large() || self.table.get(&from).is_none() {
            return;
        }

        for record in records.iter().filter_map(|record| UnverifiedRecord::peek(&record.0).ok()) {
            let held = self.table.get(&record.peer).map(|member| member.record.stamp());
            if record.peer != from && held >= Some((record.epoch, record.seq)) {
                self.trees.duplicates.insert((from, record.peer));
                self.schedule_notes(now);
            }
        }
    }

    fn schedule_notes(&mut self, now: Instant) {
        let pause = BATCH.max(self.window()).max(self.join_pause(now));
        self.trees.flush_at.get_or_insert(now + pause);
    }

    /// The notes that are due, each with its receiver.
    pub(super) fn take_tree_notes(&mut self, now: Instant) -> BTreeSet<(PeerId, TreeNote)> {
        let mut notes = BTreeSet::new();
        if self.trees.flush_at.take_if(|at| *at <= now).is_none() {
            return notes;
        }

        for (to, origin) in std::mem::take(&mut self.trees.offers) {
            notes.extend(self.table.get(&origin).map(|member| (to, TreeNote::Has(Stamp::of(&member.record)))));
        }

        let neighbours = self.detector.neighbours();
        for (sender, origin) in std::mem::take(&mut self.trees.duplicates) {
            let Some(member) = self.table.get(&origin) else { continue };
            if sender == member.source || !neighbours.contains(&sender) || !neighbours.contains(&member.source) {
                continue;
            }

            notes.insert((sender, TreeNote::Declines(origin)));
            // The record may have come in a comparison, from a neighbour that this node has declined before.
            if member.source != origin && self.table.get(&member.source).is_some() {
                let (epoch, seq) = member.record.stamp();
                notes.insert((member.source, TreeNote::Wants { origin, epoch, seq }));
            }
        }
        notes
    }

    pub(super) fn on_tree_notes(&mut self, from: PeerId, notes: BTreeSet<TreeNote>, now: Instant) {
        if notes.is_empty() {
            return;
        }

        let neighbours = self.detector.neighbours();
        let mut records = BTreeMap::new();
        let mut wants = Vec::new();
        self.trees.asked.retain(|_, (_, until)| now < *until);

        for note in notes {
            match note {
                TreeNote::Has(stamp) => wants.extend(self.want(from, stamp, now).map(Note::Tree)),
                TreeNote::Declines(origin) => {
                    if let Some(member) = self.table.get_mut(&origin) {
                        member.declined.push(from);
                        member.declined.retain(|peer| neighbours.contains(peer));
                        member.declined.sort_unstable();
                        member.declined.dedup();
                    }
                }
                TreeNote::Wants { origin, epoch, seq } => {
                    let Some(member) = self.table.get_mut(&origin) else { continue };
                    member.declined.retain(|peer| *peer != from);
                    if member.record.stamp() > (epoch, seq) && (member.is_up() || member.record.left) {
                        records.insert(origin, Blob(member.record.signed.clone()));
                    }
                }
            }
        }
        self.send_batch(from, records.into_values().collect(), &[], &wants);
    }

    /// The request for an offered record, unless that is here or on its way. Anti-entropy repairs a lost request.
    fn want(&mut self, from: PeerId, offered: Stamp, now: Instant) -> Option<TreeNote> {
        let origin = offered.peer;
        let stamp = (offered.epoch, offered.seq);
        let held = self.table.get(&origin).map(|member| member.record.stamp());

        let is_needless = held.map_or(offered.left, |held| held >= stamp) || origin == self.own.info.peer;
        let is_asked = self.trees.asked.get(&origin).is_some_and(|(asked, _)| *asked >= stamp);
        if is_needless || is_asked || self.is_fetching(&origin) || self.trees.asked.len() >= self.config.max_members {
            return None;
        }

        self.trees.asked.insert(origin, (stamp, now + self.detector.patience(self.config.anti_entropy, &from)));
        let (epoch, seq) = held.unwrap_or_default();
        Some(TreeNote::Wants { origin, epoch, seq })
    }
}
