//! Handles the notes of another node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_topic::Topic;
use sinew_wire::entry::Entries;
use sinew_wire::retained::{Record, Stamp};
use sinew_wire::spread::{Cause, Note};
use sinew_wire::{PeerId, Refusal};

use super::held::Version;
use super::outbox::Reason;
use super::repairs::Offered;
use super::state::is_gone;
use crate::hub::Hub;
use crate::node::Remote;
use crate::persistent::digest::Differences;
use crate::persistent::merge::{Source, checked_topic};
use crate::retained::value::{Value, wall_clock};

/// A repaired node waits this long before it repairs its other neighbours, so that one repair covers many values.
const REPAIR_ONWARD_AFTER: Duration = Duration::from_millis(250);

/// The memory charged for a version that is held back, on top of its value.
const HELD_BYTES: usize = 512;

impl Hub {
    /// Handles the notes in a forwarded run. `is_blocked` says that earlier messages of that node are not delivered yet.
    pub(crate) fn receive_notes(
        &self,
        entries: &[u8],
        remote: &Arc<Remote>,
        is_blocked: bool,
        now: Instant,
    ) -> Result<(), Refusal> {
        // The link may be up before this node has updated its replicas.
        if !is_gone(remote) {
            self.spread.lock().members.insert(remote.node(), Arc::clone(remote));
        }

        for (_, entry) in Entries::new(entries) {
            let mut notes = entry.payload;
            while !notes.is_empty() {
                match Note::decode(&mut notes)? {
                    Note::Value(cause, record) => self.receive_value(cause, &record, remote.node(), now)?,
                    Note::Offer(cause, stamp, topic) => {
                        let topic = checked_topic(topic)?;
                        self.receive_version(&Version { topic, stamp, cause, from: remote.node(), value: None }, now);
                    }
                    // This node will ask again.
                    Note::Flushed(_) if is_blocked => {}
                    note => self.receive_request(&note, remote, now)?,
                }
            }
        }
        Ok(())
    }

    fn receive_request(&self, note: &Note<'_>, remote: &Arc<Remote>, now: Instant) -> Result<(), Refusal> {
        let mut spread = self.spread.lock();
        match *note {
            Note::Want(cause, topic) => {
                spread.contact(remote, now).outbox.add(&checked_topic(topic)?, Reason::Wanted(cause));
            }
            Note::Compare { with_recent, sum } => {
                if sum == self.persistence.sums.total() {
                    spread.catch_up.found_equal(remote.node());
                }
                spread.repairs.add(Offered { by: remote.node(), sum: Some(sum), with_recent });
            }
            Note::Digest { with_recent, sums } => {
                let min_age = if with_recent { Duration::ZERO } else { spread.transit_time() };
                let ours = self.persistence.sums.digest();
                let differences = Differences::new(&spread.tables, &ours, sums, min_age);
                spread.contact(remote, now).outbox.repair.get_or_insert(differences);
            }
            Note::Repaired => {
                spread.catch_up.repaired(remote.node());
                spread.repairs.end(remote.node());
            }
            Note::Flush(number) => {
                let owed = &mut spread.contact(remote, now).owed_flush;
                *owed = owed.filter(|(owed, _)| *owed == number).or(Some((number, now)));
            }
            Note::Flushed(number) => spread.contact(remote, now).held.flushed(number),
            Note::HandOver => spread.take_over(remote, now),
            Note::TakenOver => spread.end_hand_over(),
            Note::Value(..) | Note::Offer(..) => {}
        }

        spread.work.notify_one();
        Ok(())
    }

    fn receive_value(&self, cause: Cause, record: &Record<'_>, from: PeerId, now: Instant) -> Result<(), Refusal> {
        let topic = checked_topic(record.topic)?;
        let value = Some(Value::from_record(record, now));
        self.receive_version(&Version { topic, stamp: record.stamp, cause, from, value }, now);
        Ok(())
    }

    fn receive_version(&self, version: &Version, now: Instant) {
        let mut spread = self.spread.lock();
        if version.cause == Cause::Repair {
            spread.repairs.heard(version.from, now);
        }
        if let Some(contact) = spread.contacts.get_mut(&version.from) {
            contact.outbox.has(&version.topic, version.stamp);
        }
        // The offer of this version has been held back already.
        let has_waited = version.value.is_some() && spread.wanted.awaits(version);
        drop(spread);

        if self.lacks(&version.topic, version.stamp) && (has_waited || !self.hold_back(version, now)) {
            self.accept(version, now);
        }

        // Only now, or a view could be complete before it has the last value.
        let request = version.value.as_ref().and_then(|_| self.spread.lock().wanted.answered(version, now));
        if let Some(offer) = request.and_then(|request| request.next) {
            self.accept(&offer, now);
        }
    }

    fn lacks(&self, topic: &Topic, stamp: Stamp) -> bool {
        let state = self.shards[self.shard_index(topic.as_str())].state.lock();
        state.persistent.values.get(topic.as_str().as_bytes()).is_none_or(|last| last.stamp() < stamp)
    }

    /// Returns `false` if no message for a subscriber of this node can be behind this version.
    fn hold_back(&self, version: &Version, now: Instant) -> bool {
        if version.cause == Cause::Own || self.route(&version.topic).direct.is_empty() {
            return false;
        }

        let mut spread = self.spread.lock();
        let Some(origin) = spread.members.get(&version.stamp.node) else { return false };
        // Otherwise a node that joins with a subscriber would dial every node that has ever set a value.
        let had_met = || now.checked_sub(age(version.stamp)).is_some_and(|at| origin.is_reachable_since(at));
        if version.cause == Cause::Repair && !had_met() {
            return false;
        }

        spread.work.notify_one();
        let Some(contact) = spread.contact_of(version.stamp.node, now) else { return false };
        let bytes = HELD_BYTES + version.value.as_ref().map_or(0, Value::entry_bytes);
        let is_held = self.shared.budget.try_reserve(bytes).is_some_and(|memory| contact.held.add(version, memory));

        // Without room, an update is left to its message or to a repair. A repair is the last resort.
        is_held || version.cause == Cause::Update
    }

    /// Stores a value and passes it on, or asks for an offered one.
    pub(super) fn accept(&self, version: &Version, now: Instant) {
        let Version { topic, stamp, cause, from, value } = version;
        let Some(value) = value else { return self.ask_for(version, now) };

        let source = if *cause == Cause::Repair { Source::Repair } else { Source::CopyAlone };
        if !self.merge(topic, value, source, now) {
            return;
        }

        // The neighbours of a node that is catching up usually have the older values, so they compare first.
        let mut spread = self.spread.lock();
        if *cause != Cause::Repair || age(*stamp) < spread.transit_time() {
            spread.pass_on(topic, *stamp, *from);
        } else if spread.passes_on && spread.compare_at.is_none() {
            spread.compare_at = Some(now + REPAIR_ONWARD_AFTER);
            spread.work.notify_one();
        }
    }

    fn ask_for(&self, offer: &Version, now: Instant) {
        if !self.lacks(&offer.topic, offer.stamp) {
            return;
        }

        let mut spread = self.spread.lock();
        if !spread.wanted.has_room_for(&offer.topic) {
            spread.catch_up.lacks_value_of(offer.from);
        } else if !spread.is_closing
            && spread.wanted.add(offer, now)
            && let Some(contact) = spread.contact_of(offer.from, now)
        {
            contact.outbox.flight.send_note(&Note::Want(offer.cause, offer.topic.as_str()), now);
        }
        if spread.check_wanted_at.is_none() {
            spread.work.notify_one();
        }
    }
}

fn age(stamp: Stamp) -> Duration {
    Duration::from_micros(wall_clock().saturating_sub(stamp.time))
}
