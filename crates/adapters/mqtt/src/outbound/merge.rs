//! Merges the messages of two copies of a session, and saves what that needs.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use sinew_core::session::{Session, UNCOUNTED};

use super::Outbound;
use crate::history::{History, Mark, Process};
use crate::message::{Message, Stored};
use crate::packet::Qos;
use crate::saved::fields::Malformed;
use crate::saved::record::{Link, Record};

type Waiting = (Arc<Stored>, Option<u64>);

impl Outbound {
    pub(crate) fn track(&mut self, process: Process) {
        self.history.get_or_insert_with(|| Box::new(History::new(process)));
    }

    pub(crate) fn process(&self) -> Option<Process> {
        self.history.as_ref().map(|history| history.process)
    }

    /// Marks a message that has just arrived. Returns `false` if a merge has already brought it.
    #[inline]
    pub(crate) fn stamp(&mut self, message: &mut Message<'_>, may_be_kept: bool, now: Instant) -> bool {
        let Some(history) = self.history.as_mut().filter(|_| may_be_kept) else {
            return true;
        };
        let Some(mark) = history.stamp(message.mark.id, message.topic, now) else { return false };
        message.mark = mark;
        true
    }

    pub(crate) fn save_history(&self, record: &mut Record) {
        let Some(history) = self.history.as_ref().filter(|_| self.is_persistent) else { return };
        let mut out = BytesMut::new();
        history.put(&mut out);

        if !self.is_online {
            self.in_flight().for_each(|copy| copy.mark.put(&mut out));
        }
        record.history = Bytes::copy_from_slice(&out);
    }

    /// Call it once the messages in flight are restored.
    pub(crate) fn restore_history(&mut self, record: &Record, now: Instant) -> Result<(), Malformed> {
        let Some(history) = &mut self.history else { return Ok(()) };
        if !record.history.is_empty() {
            let input = &mut &record.history[..];
            history.restore(input)?;
            for copy in self.to_resend.iter_mut().filter_map(|message| Arc::get_mut(message.copy.as_mut()?)) {
                copy.mark = Mark::get(input).unwrap_or_default();
            }
        }

        if record.status.link == Link::Connected {
            history.note_recovery(now);
        } else if record.history.is_empty() {
            history.doubt(now);
        }
        Ok(())
    }

    fn in_flight(&self) -> impl Iterator<Item = &Arc<Stored>> {
        self.window.iter().chain(&self.to_resend).filter_map(|message| message.copy.as_ref())
    }

    fn unacknowledged(&self) -> impl Iterator<Item = &Arc<Stored>> {
        let held = self.tracker.iter().flat_map(|tracker| &tracker.gap).flat_map(|gap| gap.held.copies());
        self.in_flight().chain(held).chain(self.backlog.iter().map(|(copy, _)| copy))
    }

    /// The ids of some unacknowledged messages.
    pub(crate) fn select(&self, mut is_wanted: impl FnMut(&Stored) -> bool) -> HashSet<u64> {
        ids(self.unacknowledged().filter(|copy| is_wanted(copy)))
    }

    pub(crate) fn merge(&mut self, other: &Self, wanted: &HashSet<u64>, session: &mut impl Session, now: Instant) {
        let Some(theirs) = &other.history else { return };
        let Some(mut ours) = self.history.take() else { return };
        let held_here = ids(self.unacknowledged());
        let sent_there = ids(other.in_flight());

        // The record follows the numbers, so all messages get new ones.
        self.first += self.backlog.len() as u64;
        self.remove_sent(other, theirs, session);

        let mut added = HashSet::new();
        for copy in other.unacknowledged() {
            let mark = copy.mark;
            if !wanted.contains(&mark.id) || held_here.contains(&mark.id) || ours.has_sent(mark) {
                continue;
            }

            if may_repeat(copy) || !(sent_there.contains(&mark.id) || ours.may_have_forgotten(mark, now)) {
                added.insert(mark.id);
            } else {
                self.encoder.has_gap = true;
                session.count_dropped(1);
            }
        }

        self.repeat_newest(other, &mut added);
        self.backlog = interleave(std::mem::take(&mut self.backlog), other, &added);
        self.count_backlog();
        self.encoder.has_gap |= other.encoder.missed > self.encoder.missed;

        ours.merge(theirs, added, now);
        self.history = Some(ours);

        let missed = std::mem::take(&mut self.encoder.missed);
        self.report_missed(missed, now);
    }

    /// Adds the last message of each topic that gets older ones, even if the client has it. Otherwise a will that only
    /// `other` has queued would follow its device's next "online".
    fn repeat_newest(&self, other: &Self, added: &mut HashSet<u64>) {
        let mut newest = HashMap::new();
        for copy in other.unacknowledged() {
            let topic = copy.message().topic;
            if added.contains(&copy.mark.id) || newest.contains_key(topic) {
                newest.insert(topic, copy);
            }
        }

        let unsent = ids(self.backlog.iter().map(|(copy, _)| copy));
        added.extend(ids(newest.into_values().filter(|copy| may_repeat(copy))).difference(&unsent));
    }

    /// What one copy of a session has missed, another may have brought. So after a merge their number is unknown.
    pub(crate) fn report_missed(&mut self, missed: u64, now: Instant) {
        if missed == UNCOUNTED || (missed > 0 && self.history.as_ref().is_some_and(|history| history.has_merged(now))) {
            self.encoder.has_gap = true;
        } else {
            self.encoder.missed = self.encoder.missed.saturating_add(missed);
        }
    }

    /// Removes what the client has acknowledged to the other copy, and what it may have got there and must not get twice.
    fn remove_sent(&mut self, other: &Self, theirs: &History, session: &mut impl Session) {
        let held_there = ids(other.unacknowledged());
        let sent_there = ids(other.in_flight());
        let is_acknowledged = |mark: Mark| mark.is_set() && !held_there.contains(&mark.id) && theirs.has_sent(mark);

        self.to_resend.retain(|message| {
            let is_done = message.copy.as_ref().is_some_and(|copy| is_acknowledged(copy.mark));
            self.confirmations.settle(message.confirm.filter(|_| is_done), true, session);
            message.share.filter(|_| is_done).into_iter().for_each(|ticket| session.release_share(ticket));
            !is_done
        });

        self.backlog.retain(|(copy, confirm)| {
            let is_unsure =
                !may_repeat(copy) && (sent_there.contains(&copy.mark.id) || theirs.was_failing_at(copy.mark));
            let is_done = is_unsure || is_acknowledged(copy.mark);
            self.encoder.has_gap |= is_unsure;
            self.confirmations.settle(confirm.filter(|_| is_done), !is_unsure, session);
            !is_done
        });
    }
}

fn may_repeat(copy: &Stored) -> bool {
    copy.message().qos == Qos::One
}

fn ids<'a>(copies: impl Iterator<Item = &'a Arc<Stored>>) -> HashSet<u64> {
    copies.filter(|copy| copy.mark.is_set()).map(|copy| copy.mark.id).collect()
}

/// Keeps the order of both copies. Between the messages that they share, the nodes' clocks decide.
fn interleave(mut ours: VecDeque<Waiting>, other: &Outbound, added: &HashSet<u64>) -> VecDeque<Waiting> {
    let mut shared = &ids(ours.iter().map(|(copy, _)| copy)) & &ids(other.unacknowledged());
    let mut all = VecDeque::new();
    for theirs in other.unacknowledged() {
        while shared.contains(&theirs.mark.id)
            && let Some(next) = ours.pop_front()
        {
            shared.remove(&next.0.mark.id);
            all.push_back(next);
        }

        if added.contains(&theirs.mark.id) {
            while ours
                .front()
                .is_some_and(|(next, _)| next.mark.time <= theirs.mark.time && !shared.contains(&next.mark.id))
            {
                all.extend(ours.pop_front());
            }
            all.push_back((Arc::clone(theirs), None));
        }
    }

    all.append(&mut ours);
    all
}
