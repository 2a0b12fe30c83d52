//! Signs this node's records, and spreads new records by gossip.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_wire::PeerId;

use super::Membership;
use crate::detector::MAX_UPDATES;
use crate::packet::{SwimId, Update};
use crate::record::MAX_COUNT;
use crate::wire::{Blob, MESSAGE_ROOM, Note};

/// How much longer a node of a large realm batches its gossip for each step of its slowness.
const SLOW_WINDOW: Duration = Duration::from_millis(150);

impl Membership {
    /// Signs a new record and queues it for gossip.
    pub(super) fn sign(&mut self, now: Instant) {
        let old = self.own.sign(&self.config, self.signer.as_ref(), now);
        self.table.toggle(&old);
        self.table.toggle(self.own.record());
        self.counters.signed += 1;
        self.rumours.add(old.peer(), None);
    }

    /// Refutes a claim that this node is down, by continuing under the identity that the detector chose.
    pub(super) fn renewed(&mut self, id: SwimId, now: Instant) {
        self.own.life = id.life;
        self.own.renewed_at = Some(now);
        self.publish_identity(now);
    }

    /// Moves past `epoch`, after seeing a record of this node that is newer than its own. Either the clock was set back
    /// since the last start, which this fixes, or another process uses the same key. In that case the conflict repeats
    /// at a limited rate and shows in the `renewals` counter.
    pub(super) fn supersede_epoch(&mut self, epoch: u64, now: Instant) {
        let own = &mut self.own;
        let soon = own.superseded_at.is_some_and(|at| now.saturating_duration_since(at) < self.config.anti_entropy);
        if soon || epoch >= MAX_COUNT {
            return;
        }
        own.superseded_at = Some(now);
        own.info.epoch = epoch + 1;
        own.life = 0;
        self.publish_identity(now);
        self.detector.rename(self.own.identity());
    }

    fn publish_identity(&mut self, now: Instant) {
        self.counters.renewals += 1;
        // Earlier confirmations referred to the old identity.
        for member in self.table.iter_mut() {
            (member.confirmed, member.knows, member.unconfirmed_messages) = (None, false, 0);
        }
        self.rumours.requested = None;
        self.sign(now);
        self.rumours.flush_at = Some(now);
    }

    pub(super) fn say_goodbye(&mut self, now: Instant) {
        self.own.left = true;
        self.sign(now);
        // Send it once to each neighbour. Gossip does the rest.
        let record = Blob(self.own.record().signed.clone());
        let mut members =
            self.neighbours().unwrap_or_else(|| self.members().map(|member| member.record.peer()).collect());
        // Introduced nodes may already know this node.
        members.extend(self.joins.keys().copied());
        for peer in members {
            self.send(peer, Bytes::new(), vec![record.clone()]);
        }
        self.end_settles();
        self.requests.clear();
        self.joins.clear();
        self.pulls.clear();
    }

    /// How long records are batched. The delay grows with the realm, to limit the message rate per member.
    pub(super) fn window(&self) -> Duration {
        let members = u32::try_from(self.table.up_len()).unwrap_or(u32::MAX);
        let steps = if self.detector.is_large() { self.slowness() - 1 } else { 0 };
        self.config.coalesce + self.config.spread.saturating_mul(members) + SLOW_WINDOW * steps
    }

    pub(super) fn schedule_flush(&mut self, now: Instant) {
        self.flush_after(self.window(), now);
    }

    /// Queues another node's record for gossip.
    pub(super) fn pass_on(&mut self, subject: PeerId, source: PeerId, can_wait: bool, now: Instant) {
        self.rumours.add(subject, Some(source));

        let pause = if can_wait { self.join_pause(now) } else { Duration::ZERO };
        self.flush_after(self.window().max(pause), now);
    }

    /// Schedules a flush for this long after the last one, unless an earlier one is due.
    fn flush_after(&mut self, window: Duration, now: Instant) {
        let after_last = self.rumours.flushed_at.map_or(now, |at| at + window);
        let due = after_last.max(now + self.config.coalesce);
        self.rumours.flush_at = Some(self.rumours.flush_at.map_or(due, |at| at.min(due)));
    }

    pub(super) fn flush_due(&mut self, now: Instant) {
        if self.rumours.flush_at.into_iter().chain(self.trees.flush_at).any(|at| at <= now) {
            self.flush(now);
        }
    }

    /// Sends the queued records, updates and notes to enough members for the gossip to reach everyone.
    pub(super) fn flush(&mut self, now: Instant) {
        self.rumours.flush_at = None;
        self.rumours.flushed_at = Some(now);
        let me = self.own.record().peer();
        if self.own.is_dirty() {
            self.sign(now);
            if self.can_broadcast() {
                self.rumours.news.remove(&me);
                self.broadcast(now);
            }
        }

        let news = std::mem::take(&mut self.rumours.news);
        let updates = self.detector.take_news();
        let mut notes: BTreeMap<PeerId, Vec<Note>> = BTreeMap::new();
        let tree_notes = self.take_tree_notes(now).into_iter().map(|(to, note)| (to, Note::Tree(note)));
        for (to, note) in tree_notes.chain(self.take_notes()) {
            notes.entry(to).or_default().push(note);
        }

        let records: Vec<_> = news
            .into_iter()
            .filter_map(|(subject, source)| {
                let record = if subject == me { self.own.record() } else { &self.table.get(&subject)?.record };
                Some((subject, source, Blob(record.signed.clone())))
            })
            .collect();
        let has_own = records.iter().any(|(subject, ..)| *subject == me);
        for to in self.gossip_targets(has_own) {
            let relevant = records.iter().filter(|(subject, source, _)| *subject != to && *source != Some(to));
            let whole = relevant.filter(|(subject, ..)| !self.offers_instead(to, *subject, now));
            let whole = whole.map(|(_, _, record)| record.clone()).collect();
            self.send_batch(to, whole, &updates, &notes.remove(&to).unwrap_or_default());
        }
        for (to, notes) in notes {
            self.send_batch(to, Vec::new(), &[], &notes);
        }
    }

    fn gossip_targets(&mut self, has_own_record: bool) -> Vec<PeerId> {
        if self.detector.is_large() {
            self.detector.neighbours()
        } else if has_own_record {
            self.table.iter_up().map(|member| member.record.peer()).collect()
        } else {
            self.table.choose(self.fan_out(), &mut self.rng)
        }
    }

    pub(super) fn send_records(&mut self, to: PeerId, records: Vec<Blob>) {
        self.send_batch(to, records, &[], &[]);
    }

    /// Sends all this, in as many messages as it takes. Notes come after the records that they refer to.
    pub(super) fn send_batch(&mut self, to: PeerId, records: Vec<Blob>, updates: &[Update], mut notes: &[Note]) {
        let mut records = records.into_iter().peekable();
        let mut updates = updates.chunks(MAX_UPDATES).peekable();

        while records.peek().is_some() || updates.peek().is_some() || !notes.is_empty() {
            let swim = updates.next().map(|some| self.detector.gossip(&to, some)).unwrap_or_default();
            let mut size = swim.len();
            let mut fits = |more: usize| {
                size += more;
                size <= MESSAGE_ROOM
            };

            let batch = std::iter::from_fn(|| records.next_if(|record| fits(record.0.len() + 8))).collect();
            let (some, rest) = notes.split_at(notes.iter().take_while(|note| fits(note.size())).count());
            notes = rest;
            self.send_with_notes(to, swim, batch, some);
        }
    }
}
