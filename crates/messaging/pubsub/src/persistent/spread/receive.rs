//! Handles the notes of another node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use sinew_core::Progress;
use sinew_topic::Topic;
use sinew_wire::entry::{self, Entries};
use sinew_wire::retained::{self, Record, Stamp};
use sinew_wire::spread::{Cause, Note, Place, Shared};
use sinew_wire::stamps::{StampReader, Stamped};
use sinew_wire::{PeerId, Refusal};

use super::comparison::Newer;
use super::comparisons::Offered;
use super::held::Version;
use super::outbox::Reason;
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

/// The most bytes of [`Note::Forgotten`] for one page of stamps. The next comparison finds the remaining values.
const FORGOTTEN_BYTES: usize = 128 << 10;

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
            let (mut notes, mut shared) = (entry.payload, Shared::default());
            while !notes.is_empty() {
                match Note::decode(&mut notes)? {
                    Note::Value(cause, record) => self.receive_value(cause, &record, remote.node(), now)?,
                    Note::Offer(cause, stamp, topic) => {
                        let topic = checked_topic(topic)?;
                        self.receive_version(&Version { topic, stamp, cause, from: remote.node(), value: None }, now);
                    }
                    Note::Stamps { number, next, list } => {
                        self.receive_stamps(number, next, (list, shared), remote, now)?
                    }
                    Note::Shared(with_this_node) => shared = with_this_node,
                    Note::Forgotten(stamp, topic) => self.delete_forgotten(&checked_topic(topic)?, stamp, now),
                    // This node will ask again.
                    Note::Flushed(_) if is_blocked => {}
                    note => self.receive_request(&note, remote, now)?,
                }
            }
        }
        Ok(())
    }

    fn receive_request(&self, note: &Note<'_>, remote: &Arc<Remote>, now: Instant) -> Result<(), Refusal> {
        let history = &self.persistence.history;
        let mut spread = self.spread.lock();
        match *note {
            Note::Want(cause, topic) => {
                spread.contact(remote, now).outbox.add(&checked_topic(topic)?, Reason::Wanted(cause));
            }
            Note::Compare { with_recent, sum } => {
                history.offered(remote.node(), || sum == self.persistence.sums.total());
                if sum == self.persistence.sums.total() {
                    spread.catch_up.found_equal(remote.node());
                }
                spread.comparisons.add(Offered { by: remote.node(), sum: Some(sum), with_recent });
            }
            Note::List { number, with_recent, from, sums } => {
                let min_age = if with_recent { Duration::ZERO } else { spread.transit_time() };
                if from == Place::START {
                    history.begin_comparison(remote.node(), number, min_age);
                } else {
                    history.continue_comparison(remote.node(), number);
                }

                let mut differences = Differences::new(&spread.tables, &self.persistence.sums.digest(), sums, min_age);
                differences.skip_to(from);
                spread.contact(remote, now).outbox.list(number, differences);
            }
            Note::Flush(number) => {
                let owed = &mut spread.contact(remote, now).owed_flush;
                *owed = owed.filter(|(owed, _)| *owed == number).or(Some((number, now)));
            }
            Note::Flushed(number) => spread.contact(remote, now).held.flushed(number),
            Note::HandOver => spread.take_over(remote, now),
            Note::TakenOver => spread.end_hand_over(),
            Note::Compared(number) => history.end_comparison(remote.node(), number),
            Note::Value(..) | Note::Offer(..) | Note::Stamps { .. } | Note::Shared(_) | Note::Forgotten(..) => {}
        }

        spread.work.notify_one();
        Ok(())
    }

    fn receive_stamps(
        &self,
        number: u64,
        next: Option<Place<'_>>,
        (list, shared): (&[u8], Shared),
        remote: &Arc<Remote>,
        now: Instant,
    ) -> Result<(), Refusal> {
        let from = remote.node();
        let (mut stamps, mut newer, mut forgotten) = (StampReader::new(list), Vec::new(), BytesMut::new());
        let mut has_skipped = false;

        while let Some(Stamped { topic, stamp, record_len }) = stamps.read()? {
            let offer = Version { topic: checked_topic(topic)?, stamp, cause: Cause::Repair, from, value: None };
            if !self.lacks(&offer.topic, stamp) {
                continue;
            }

            if remote.is_current_release() && self.has_deleted(&offer, shared) {
                let may_be_value = record_len as usize > retained::FIXED_LEN + topic.len() + entry::FIXED_LEN;
                if may_be_value && forgotten.len() < FORGOTTEN_BYTES {
                    Note::Forgotten(stamp, topic).encode(&mut forgotten);
                }
            } else if self.hold_back(&offer, now) {
                has_skipped = true;
            } else {
                newer.push(Newer { topic: offer.topic, stamp, bytes: record_len as usize });
            }
        }

        let mut spread = self.spread.lock();
        if !forgotten.is_empty() {
            spread.contact(remote, now).outbox.flight.send_notes(&forgotten, now);
        }
        if let Some(comparison) = spread.comparisons.with(from).filter(|comparison| comparison.awaits_page(number)) {
            comparison.has_skipped |= has_skipped;
            comparison.take_page(newer, next, list.len(), now);
            spread.wake();
        }
        Ok(())
    }

    /// Whether this node has had that version, and has forgotten its deletion.
    fn has_deleted(&self, offer: &Version, shared: Shared) -> bool {
        self.persistence.history.has_deleted(offer.stamp, self.shared.node.get().copied(), shared)
            && self.last_update(&offer.topic).is_none()
    }

    /// Deletes a value that another node has deleted long ago. The deletion spreads by repair, and loses to any update.
    fn delete_forgotten(&self, topic: &Topic, stamp: Stamp, now: Instant) {
        let Some(value) = self.last_update(topic).filter(|last| last.stamp() == stamp && !last.is_deletion()) else {
            return;
        };

        let stamp = Stamp { time: stamp.time.saturating_add(1), ..stamp };
        let deletion = Record { stamp, expires: 0, entry: &[0; entry::FIXED_LEN], ..value.record() };
        self.merge(topic, &Value::from_record(&deletion, now), Source::Repair, now);
    }

    fn receive_value(&self, cause: Cause, record: &Record<'_>, from: PeerId, now: Instant) -> Result<(), Refusal> {
        let topic = checked_topic(record.topic)?;
        let value = Some(Value::from_record(record, now));
        self.receive_version(&Version { topic, stamp: record.stamp, cause, from, value }, now);
        Ok(())
    }

    fn receive_version(&self, version: &Version, now: Instant) {
        let mut spread = self.spread.lock();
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
        if let Some(offer) = version.value.as_ref().and_then(|_| self.end_requests(version, now)) {
            self.accept(&offer, now);
        }
    }

    /// Ends the requests that a value answers. Returns the newest offer that has come since.
    fn end_requests(&self, value: &Version, now: Instant) -> Option<Version> {
        let mut spread = self.spread.lock();
        // The copy of an update is dropped if there is no room to hold it back.
        if value.cause == Cause::Repair
            && let Some(comparison) = spread.comparisons.with(value.from)
            && comparison.take_value(&value.topic, value.stamp, now)
        {
            spread.wake();
        }
        spread.wanted.answered(value, now)?.next
    }

    fn last_update(&self, topic: &Topic) -> Option<Value> {
        let state = self.shards[self.shard_index(topic.as_str())].state.lock();
        state.persistent.values.get(topic.as_str().as_bytes())
    }

    fn lacks(&self, topic: &Topic, stamp: Stamp) -> bool {
        self.last_update(topic).is_none_or(|last| last.stamp() < stamp)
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

        let is_stored = match cause {
            Cause::Repair => self.merge_repaired(topic, value, *from, now),
            Cause::Own | Cause::Update => self.merge(topic, value, Source::CopyAlone, now),
        };
        if !is_stored {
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

    /// Returns whether the value was stored.
    fn merge_repaired(&self, topic: &Topic, value: &Value, from: PeerId, now: Instant) -> bool {
        let mut spread = self.spread.lock();
        let last = spread.tables[self.shard_index(topic.as_str())].get(value.key());
        let is_new = !value.is_deletion() && last.is_none_or(|last| last.is_deletion());
        spread.storing += 1;
        drop(spread);

        let is_stored = self.merge(topic, value, Source::Repair, now);

        let mut spread = self.spread.lock();
        spread.storing -= 1;
        if is_stored && is_new && *spread.progress.borrow() != Progress::Complete {
            spread.catch_up.got_new_topic(from);
        }
        is_stored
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
