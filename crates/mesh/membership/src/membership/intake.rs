//! Handles incoming messages and their records.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use sinew_wire::{Features, PeerId, TooOld};

use super::Membership;
use super::member::{Member, Status, identity};
use crate::detector::Verdict;
use crate::record::UnverifiedRecord;
use crate::wire::{self, Beat, Blob, Note};
use crate::{DownReason, Event, Record, Refused};

impl Membership {
    pub(super) fn on_message(&mut self, from: PeerId, bytes: &[u8], now: Instant) -> Result<(), Refused> {
        if let Some(beat) = Beat::decode(bytes) {
            return self.on_beat(from, beat, now);
        }

        let (message, notes) = wire::decode_message(bytes)?;
        self.note_duplicates(from, &message.records, now);
        let outcome = self.on_records(from, &message.records, now);
        if outcome.as_ref().is_err_and(Refused::is_hostile) {
            return outcome;
        }
        let me = self.own.identity();
        let known = self.own.published.version();
        let member = match self.sender(from, message.summary, now) {
            Ok(member) => member,
            Err(stranger) => return outcome.and(Err(stranger)),
        };
        let holds = message.holds;
        if holds.epoch == me.epoch {
            member.confirmed = Some(holds.version.min(known));
            member.knows = holds.life == me.life;
        }
        if !message.swim.0.is_empty() {
            self.on_packet(from, &message.swim.0, now)?;
        }

        let mut tree_notes = BTreeSet::new();
        for note in notes {
            match note {
                Note::Tree(note) => _ = tree_notes.insert(note),
                note => self.on_note(from, note, now),
            }
        }
        self.on_tree_notes(from, tree_notes, now);
        outcome
    }

    /// The member that has sent a message with this hash of its member table.
    pub(super) fn sender(&mut self, from: PeerId, summary: u64, now: Instant) -> Result<&mut Member, Refused> {
        let is_telling = self.is_difference_telling(now);
        if self.table.get(&from).is_none() || self.detector.doubts_verdict(&from) {
            // The sender is connected, so we can ask it for its record.
            self.join(from, now);
        } else if summary != self.table.summary() && is_telling {
            self.differing.insert(from);
        } else {
            self.differing.remove(&from);
        }

        let member = self.table.get_mut(&from).ok_or(Refused::Stranger)?;
        member.direct = true;
        member.summary = Some(summary);
        Ok(member)
    }

    /// Returns the first refusal, for the caller to count, and counts later ones. Stops at a hostile record.
    pub(super) fn on_records(&mut self, from: PeerId, records: &[Blob], now: Instant) -> Result<(), Refused> {
        let mut outcome = Ok(());
        for record in records {
            if let Err(refused) = self.on_record(from, &record.0, now) {
                if refused.is_hostile() {
                    return Err(refused);
                }
                match outcome {
                    Ok(()) => outcome = Err(refused),
                    Err(_) => self.count(&refused),
                }
            }
        }
        outcome
    }

    /// Handles a record, which any node may have forwarded.
    pub(super) fn on_record(&mut self, from: PeerId, bytes: &[u8], now: Instant) -> Result<(), Refused> {
        let unchecked = UnverifiedRecord::peek(bytes)?;
        let peer = unchecked.peer;
        let stamp = (unchecked.epoch, unchecked.seq);
        if peer == self.own.record().peer() {
            if stamp > self.own.record().stamp() {
                self.check(unchecked)?;
                self.supersede_epoch(stamp.0, now);
            }
            return Ok(());
        }
        if self.outdated.get(&peer).is_some_and(|known| known.record.stamp() == stamp) {
            self.note_outdated(&peer, now);
            return Err(TooOld.into());
        }
        if let Some(held) = self.table.get(&peer) {
            let newest = held.record.stamp();
            if stamp == newest {
                self.counters.duplicates += 1;
                return Ok(());
            }
            if stamp < newest {
                return Err(Refused::Replayed);
            }
        } else {
            self.room_for_another(from == peer, now)?;
        }
        let record = Arc::new(self.check(unchecked)?);
        if self.filter.as_ref().is_some_and(|filter| !filter.admits(&record.info)) {
            return Err(Refused::NotAdmitted);
        }
        if let Err(too_old) = TooOld::check(Features(record.info.features)) {
            self.refuse_outdated(from, record, now);
            return Err(too_old.into());
        }
        if self.outdated.remove(&peer).is_some() && record.left {
            self.departed.push(peer);
        }
        self.accept(from, record, now);
        Ok(())
    }

    fn check(&mut self, unchecked: UnverifiedRecord<'_>) -> Result<Record, Refused> {
        self.counters.verified += 1;
        unchecked.check(&self.config.realm, self.config.verifier.0.as_ref())
    }

    /// Checks the member limit. A node that contacts us directly may evict a member known only from gossip.
    fn room_for_another(&mut self, is_direct: bool, now: Instant) -> Result<(), Refused> {
        let most = self.config.max_members.saturating_sub(1);
        if self.table.up_len() < most {
            return Ok(());
        }
        let indirect = self.table.iter_up().find(|member| !member.is_direct()).map(|member| member.identity());
        match indirect {
            Some(id) if is_direct => {
                self.set_down(id.peer, DownReason::Failed, now);
                self.forget(id, now);
                Ok(())
            }
            _ => Err(Refused::TooManyMembers(self.config.max_members)),
        }
    }

    /// Stores a verified record that is newer than any known one.
    fn accept(&mut self, from: PeerId, record: Arc<Record>, now: Instant) {
        let id = identity(&record);
        let Some(held) = self.table.get(&id.peer) else {
            self.lost.remove(id.peer);
            if !record.left {
                let can_wait = record.can_wait;
                self.remember(record, from, now);
                self.detector.alive(id);
                self.apply_detector(now);
                if can_wait {
                    self.count_join(now);
                }
                self.pass_on(id.peer, from, can_wait, now);
            } else if self.former.remove(&id.peer) {
                self.departed.push(id.peer);
            }
            return;
        };
        let (before, status) = (held.record.clone(), held.status);
        let (has_new_identity, restarted) = (id.order() > held.identity().order(), before.info.epoch != id.epoch);
        if status == Status::Up && restarted {
            self.set_down(id.peer, DownReason::Restarted, now);
        }
        if has_new_identity && !restarted {
            // A member has returned, so a partition has probably ended.
            self.returns = self.returns.saturating_add(u32::from(status == Status::Up));
            self.detector.renew_if_away(now);
        }
        self.table.replace(record.clone(), from);
        if restarted || record.left {
            self.forget_replica(id.peer);
        }
        if record.left {
            self.detector.alive(id);
            self.detector.down(id);
            self.apply_detector(now);
        } else if has_new_identity {
            self.detector.alive(id);
            self.apply_detector(now);
            if status == Status::Up && restarted {
                // The detector never saw it go down, so it will not report it as up.
                self.set_up(id.peer, now);
            }
        } else if self.detector.verdict(&id.peer) == Some(Verdict::Void) {
            // The record is news only here.
            self.detector.lift(id.peer);
            return self.apply_detector(now);
        }
        // Records of down members are not forwarded, except for a goodbye.
        let up = self.table.get_up(&id.peer).is_some();
        if up || record.left {
            // The news of a restart or a return is also the news of a failure or its end.
            let can_wait = record.can_wait && status == Status::Up && !has_new_identity;
            self.pass_on(id.peer, from, can_wait, now);
        }
        if up && status == Status::Up && !restarted {
            if record.info != before.info {
                self.event(Event::Updated(record.clone()));
            }
            self.apply_inline(&record, now);
        }
    }

    /// Adds a member as down. At the limit, evicts the member that has been down longest.
    fn remember(&mut self, record: Arc<Record>, source: PeerId, now: Instant) {
        self.evict_down_members(self.config.max_members.saturating_sub(1), now);
        self.table.insert(record, source, now);
    }
}
