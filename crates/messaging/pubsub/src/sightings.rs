//! Notes the count and the last message of each topic, while somebody browses the topics.
//!
//! It is no subscriber: routes, reports and demand are the same with and without it.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_core::Batch;
use sinew_topic::Topic;
use sinew_wire::PeerId;
use sinew_wire::entry::Entries;

use crate::run::Slice;

const STRIPES: usize = 32;

/// At this many topics new ones are not noted, until others have been [`QUIET`].
const MAX_TOPICS: usize = 250_000;
const QUIET: Duration = Duration::from_secs(60);

/// The bytes of all last messages. Topics that somebody has looked at may use twice as much.
const MAX_BYTES: usize = 32 << 20;

#[derive(Debug, Default)]
pub(crate) struct Sightings {
    is_on: AtomicBool,
    stripes: [Mutex<HashMap<Topic, Sighting>>; STRIPES],
    hasher: RandomState,
    topics: AtomicUsize,
    bytes: AtomicUsize,
    unlisted: AtomicU64,
}

#[derive(Debug, Default)]
struct Sighting {
    messages: u64,
    /// `None` if its messages came before the recording.
    at: Option<Instant>,
    last: Option<LastMessage>,
    is_looked_at: bool,
}

/// A copy of the last message on a topic.
#[derive(Debug, Clone)]
pub struct LastMessage {
    /// Its encoded entry.
    pub entry: Vec<u8>,
    /// Its publisher.
    pub publisher: PeerId,
    /// The publisher's sequence number.
    pub seq: u64,
    /// When this node received it.
    pub received: Instant,
    expires: Option<Instant>,
}

impl LastMessage {
    /// `entry` is a buffer to reuse.
    pub(crate) fn of(slice: &Slice, mut entry: Vec<u8>) -> Self {
        let (run, block) = (slice.run(), slice.block());
        let last = &block[Entries::new(block).last().map_or(0, |(offset, _)| offset)..];
        entry.clear();
        entry.shrink_to(2 * last.len());
        entry.extend_from_slice(last);
        let seq = slice.first_seq().saturating_add(slice.messages() as u64).saturating_sub(1);
        Self { entry, publisher: run.origin.peer, seq, received: run.received, expires: run.expires }
    }
}

impl Sighting {
    fn bytes(&self) -> usize {
        self.last.as_ref().map_or(0, |last| last.entry.capacity())
    }
}

/// Inboxes are private, and the topics of nodes, buckets and queues are no application's own.
pub(crate) fn is_listed(topic: &Topic) -> bool {
    !topic.is_reserved() && !sinew_topic::is_inbox(topic.as_str())
}

impl Sightings {
    #[inline]
    pub(crate) fn note(&self, slices: &[Slice], now: Instant) {
        if self.is_on.load(Relaxed) {
            self.note_topics(slices, now);
        }
    }

    #[inline(never)]
    fn note_topics(&self, slices: &[Slice], now: Instant) {
        slices.iter().cloned().flat_map(Slice::split_topics).for_each(|part| self.note_slice(&part, now));
    }

    fn note_slice(&self, slice: &Slice, now: Instant) {
        self.change(&slice.to_topic(), |sighting| {
            let before = sighting.bytes();
            let limit = if sighting.is_looked_at { 2 * MAX_BYTES } else { MAX_BYTES };
            let buffer = sighting.last.take().map(|last| last.entry).unwrap_or_default();
            if before > 0 || self.bytes.load(Relaxed) < limit {
                let fits = |last: &LastMessage| {
                    last.entry.capacity() <= before
                        || self.bytes.load(Relaxed) + last.entry.capacity() <= limit + before
                };
                sighting.last = Some(LastMessage::of(slice, buffer)).filter(fits);
            }
            if sighting.bytes() != before {
                self.bytes.fetch_add(sighting.bytes().wrapping_sub(before), Relaxed);
            }
            sighting.messages += slice.messages() as u64;
            sighting.at = Some(now);
        });
    }

    /// Enters a topic whose messages came before the recording.
    pub(crate) fn note_earlier(&self, topic: &Topic, messages: u64) {
        self.change(topic, |sighting| sighting.messages = sighting.messages.max(messages));
    }

    fn change(&self, topic: &Topic, change: impl FnOnce(&mut Sighting)) {
        if !is_listed(topic) {
            return;
        }
        let mut stripe = self.stripe(topic.as_str()).lock();
        if let Some(sighting) = stripe.get_mut(topic) {
            change(sighting);
        } else if self.topics.load(Relaxed) >= MAX_TOPICS {
            self.unlisted.fetch_add(1, Relaxed);
        } else if self.is_on.load(Relaxed) {
            self.topics.fetch_add(1, Relaxed);
            change(stripe.entry(topic.clone()).or_default());
        }
    }

    fn stripe(&self, topic: &str) -> &Mutex<HashMap<Topic, Sighting>> {
        &self.stripes[self.hasher.hash_one(topic) as usize % STRIPES]
    }

    pub(crate) fn start(&self) {
        self.is_on.store(true, Relaxed);
    }

    pub(crate) fn stop(&self) {
        self.is_on.store(false, Relaxed);
        for stripe in &self.stripes {
            let taken = std::mem::take(&mut *stripe.lock());
            taken.values().for_each(|sighting| self.forget(sighting));
        }
    }

    fn forget(&self, sighting: &Sighting) {
        self.topics.fetch_sub(1, Relaxed);
        self.bytes.fetch_sub(sighting.bytes(), Relaxed);
    }

    pub(crate) fn is_full(&self) -> bool {
        self.topics.load(Relaxed) >= MAX_TOPICS
    }

    pub(crate) fn unlisted(&self) -> u64 {
        self.unlisted.load(Relaxed)
    }

    /// The topics with a message at or after `since`, and their counts. A full table forgets its quiet topics.
    pub(crate) fn changes(&self, since: Option<Instant>, now: Instant) -> Vec<(Topic, u64)> {
        let (mut changed, is_full) = (Vec::new(), self.is_full());
        for stripe in &self.stripes {
            stripe.lock().retain(|topic, sighting| {
                if sighting.at >= since {
                    changed.push((topic.clone(), sighting.messages));
                }
                let stays = !is_full || sighting.at.is_some_and(|at| now.saturating_duration_since(at) < QUIET);
                if !stays {
                    self.forget(sighting);
                }
                stays
            });
        }
        changed
    }

    pub(crate) fn last(&self, topic: &str, now: Instant) -> Option<LastMessage> {
        let mut stripe = self.stripe(topic).lock();
        let sighting = stripe.get_mut(topic)?;
        sighting.is_looked_at = true;
        sighting.last.clone().filter(|last| last.expires.is_none_or(|at| now < at))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::BytesMut;
    use sinew_wire::entry::{Entry, Summary};

    use super::*;
    use crate::run::{Origin, Run};

    fn publish(sightings: &Sightings, topic: &str, payloads: &[&[u8]], now: Instant) {
        let mut entries = BytesMut::new();
        payloads.iter().for_each(|payload| Entry { id: &[], headers: &[], payload }.encode(&mut entries));
        let origin = Arc::new(Origin { peer: PeerId::from_public_key([1; 32]), instance: 0 });
        let summary = Summary { messages: payloads.len(), any_id: false, any_headers: false };
        let run = Run::new(topic.parse().expect("a topic"), &origin, entries.freeze(), summary, 1, now);
        sightings.note(&[Slice::whole(Arc::new(run))], now);
    }

    #[test]
    fn only_a_recording_notes_messages_and_never_those_of_inboxes() {
        let (sightings, now) = (Sightings::default(), sinew_connection::clock::now());
        publish(&sightings, "before", &[b"x"], now);
        sightings.start();
        publish(&sightings, "a", &[b"1", b"2"], now);
        publish(&sightings, "_INBOX.private", &[b"x"], now);
        assert_eq!(sightings.changes(None, now), [("a".parse().expect("a topic"), 2)]);
        assert_eq!(sightings.changes(Some(now + QUIET), now), []);
        let last = sightings.last("a", now).expect("was noted");
        assert_eq!((last.seq, last.entry.last()), (2, Some(&b'2')));
        sightings.stop();
        assert_eq!((sightings.topics.load(Relaxed), sightings.bytes.load(Relaxed)), (0, 0));
    }

    #[test]
    fn a_topic_that_is_looked_at_gets_its_value_when_the_others_have_used_the_room() {
        let (sightings, now, large) = (Sightings::default(), sinew_connection::clock::now(), vec![0; 1 << 20]);
        sightings.start();
        (0..40).for_each(|n| publish(&sightings, &format!("t.{n}"), &[&large], now));
        assert!(sightings.bytes.load(Relaxed) <= MAX_BYTES);
        assert!(sightings.last("t.39", now).is_none());
        publish(&sightings, "t.39", &[&large], now);
        assert!(sightings.last("t.39", now).is_some());
    }

    #[test]
    fn a_full_table_counts_new_topics_until_old_ones_are_quiet() {
        let (sightings, now) = (Sightings::default(), sinew_connection::clock::now());
        sightings.start();
        (0..=MAX_TOPICS).for_each(|n| publish(&sightings, &format!("t.{n}"), &[b""], now));
        assert_eq!((sightings.changes(None, now).len(), sightings.unlisted()), (MAX_TOPICS, 1));
        sightings.changes(None, now + QUIET);
        assert!(!sightings.is_full());
    }
}
