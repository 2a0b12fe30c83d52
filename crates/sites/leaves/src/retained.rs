//! Keeps the persistent values that pass the filters the same in both realms, with or without subscribers.
//!
//! A session starts with a digest of what each end has received. The other end sends the buckets that differ, and from
//! then on each change.

use std::collections::{BTreeSet, HashSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_access::{Permit, Verb};
use sinew_pubsub::PubSub;
use sinew_topic::{Pattern, Topic};
use sinew_uplink::message::{Message, Violation, encode};
use sinew_uplink::origin::{Source, came_by};
use sinew_uplink::{Filters, Lane, MAX_MESSAGE, Pipe};
use sinew_wire::entry::{Entries, FIXED_LEN};
use sinew_wire::retained::Record;

use crate::board::{MAX_RETAINED, Terms};
use crate::outflow::Outflow;

const BUCKETS: usize = 64;

/// A value that changed this soon after its topic was wanted may not have crossed as a message.
const NEW_WANT: Duration = Duration::from_secs(3);

/// With more values in one comparison, those that the other realm has lost are not removed.
const MAX_SEEN: usize = 1 << 21;

/// The values that one turn of the session looks at.
const VALUES_PER_TURN: usize = 1_024;

/// FNV-1a, which is the same in every version.
fn hash(parts: &[&[u8]]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    parts.iter().copied().flatten().fold(0xcbf2_9ce4_8422_2325, step)
}

fn bucket(topic: &str) -> usize {
    hash(&[topic.as_bytes()]) as usize % BUCKETS
}

fn decoded(record: &Bytes) -> Record<'_> {
    Record::decode_trusted(&mut &record[..]).expect("pub/sub has encoded it")
}

fn is_deletion(record: &Record<'_>) -> bool {
    Entries::new(record.entry).all(|(_, entry)| entry.payload.is_empty())
}

/// The records that pass the filters, each once, and that `permit` allows `verb` for.
fn passing(
    pubsub: &PubSub,
    filters: &Filters,
    permit: &Permit,
    verb: Verb,
) -> impl Iterator<Item = Bytes> + Send + use<> {
    let (pubsub, permit) = (pubsub.clone(), permit.clone());
    let patterns: Vec<Pattern> = filters.iter().map(|filter| filter.pattern.clone()).collect();
    (0..patterns.len()).flat_map(move |at| {
        let (earlier, permit) = (patterns[..at].to_vec(), permit.clone());
        pubsub.retained_on(&patterns[at]).filter(move |record| {
            let topic = decoded(record).topic;
            permit.may(verb, topic) && !earlier.iter().any(|pattern| pattern.matches(topic))
        })
    })
}

fn digest(records: impl Iterator<Item = Bytes>) -> Vec<u64> {
    let mut sums = vec![0_u64; BUCKETS];
    for record in records {
        let record = decoded(&record);
        if !is_deletion(&record) {
            let sum = &mut sums[bucket(record.topic)];
            *sum = sum.wrapping_add(hash(&[record.topic.as_bytes(), record.entry]));
        }
    }
    sums
}

pub(crate) struct RetainedSync {
    pubsub: PubSub,
    permit: Permit,
    /// The records that are left of a comparison, and the bits of the buckets that differ.
    comparing: Option<(Box<dyn Iterator<Item = Bytes> + Send>, u64)>,
    /// The changed topics, by the time at which their floor lets them cross.
    changed: BTreeSet<(Instant, Topic)>,
    is_changed: HashSet<Topic>,
    /// Until this time, changes may not have crossed as messages.
    pub(crate) news_until: Instant,
    /// The hashes of the topics that the other end has sent in its comparison, until that ends.
    seen: Option<HashSet<u64>>,
}

impl RetainedSync {
    pub(crate) fn new(pubsub: PubSub, permit: Permit, terms: &Terms, pipe: &mut Pipe, now: Instant) -> Self {
        let (comparing, changed, is_changed) = (None, BTreeSet::new(), HashSet::new());
        let this = Self { pubsub, permit, comparing, changed, is_changed, news_until: now, seen: Some(HashSet::new()) };
        this.send_digest(terms, pipe);
        this
    }

    fn send_digest(&self, terms: &Terms, pipe: &mut Pipe) {
        let received = digest(passing(&self.pubsub, &terms.inbound, &self.permit, Verb::Publish));
        pipe.send(Lane::Control, encode(&Message::Digest(received), &[]));
    }

    /// In a hub: exchanges the values that the leaf's permissions have kept from crossing so far.
    pub(crate) fn compare_again(&mut self, terms: &Terms, pipe: &mut Pipe) {
        self.send_digest(terms, pipe);
        self.compare(&[], terms);
    }

    /// Starts sending the buckets that differ from the other end's digest.
    pub(crate) fn compare(&mut self, theirs: &[u64], terms: &Terms) {
        let all = || passing(&self.pubsub, &terms.outbound, &self.permit, Verb::Subscribe);
        let differing = digest(all()).into_iter().enumerate().filter(|(at, sum)| theirs.get(*at) != Some(sum));
        self.comparing = Some((Box::new(all()), differing.fold(0, |bits, (at, _)| bits | 1 << at)));
    }

    /// Notes changed topics. `None` stands for all.
    pub(crate) fn note(&mut self, topics: Option<HashSet<Topic>>, terms: &Terms, now: Instant) {
        let Some(topics) = topics.filter(|topics| topics.len() + self.changed.len() <= MAX_RETAINED) else {
            (self.changed, self.is_changed) = Default::default();
            return self.compare(&[], terms);
        };
        for topic in topics.into_iter().filter(|topic| self.permit.may(Verb::Subscribe, topic.as_str())) {
            let floor = terms.outbound.floor(&topic.clone().into()).unwrap_or_default();
            if self.is_changed.insert(topic.clone()) {
                self.changed.insert((now + floor.duration(), topic));
            }
        }
    }

    /// Sends what the pipe has room for. Returns when to call this again, if that does not depend on the pipe.
    pub(crate) fn flush(&mut self, pipe: &mut Pipe, outflow: &Outflow, terms: &Terms, now: Instant) -> Option<Instant> {
        for _ in 0..VALUES_PER_TURN {
            if !pipe.has_room(Lane::Topics) {
                return None;
            }
            if let Some((records, buckets)) = &mut self.comparing {
                match records.next().filter(|_| *buckets != 0) {
                    Some(record) if *buckets >> bucket(decoded(&record).topic) & 1 == 1 => {
                        send(&record, true, terms, pipe)
                    }
                    Some(_) => {}
                    None => {
                        pipe.send(Lane::Topics, encode(&Message::RetainedEnd(*buckets), &[]));
                        self.comparing = None;
                    }
                }
                continue;
            }
            if self.changed.first()?.0 > now {
                return self.changed.first().map(|(due, _)| *due);
            }
            let (due, topic) = self.changed.pop_first()?;
            self.is_changed.remove(&topic);
            let is_news = due <= self.news_until
                || outflow.wanted_since(topic.as_str()).is_none_or(|since| due < since + NEW_WANT);
            self.pubsub.retained_on(&topic.into()).for_each(|record| send(&record, is_news, terms, pipe));
        }
        Some(now)
    }

    pub(crate) fn receive(
        &mut self,
        body: &[u8],
        is_news: bool,
        outflow: &Outflow,
        terms: &Terms,
        now: Instant,
    ) -> Result<(), Violation> {
        let record = Record::decode(&mut &body[..]).map_err(Violation::new)?;
        if terms.inbound.allows(record.topic) {
            self.seen.take_if(|seen| seen.len() >= MAX_SEEN);
            self.seen.iter_mut().for_each(|seen| _ = seen.insert(hash(&[record.topic.as_bytes()])));
            let instance = Source::of_instance(record.instance).instance();
            outflow.far.adopt(&Record { instance, ..record }, !terms.outbound.allows(record.topic), is_news, now);
        }
        Ok(())
    }

    /// Removes the values that came only from the other realm, and that it no longer has.
    pub(crate) fn compared(&mut self, buckets: u64, outflow: &Outflow, terms: &Terms, now: Instant) {
        let Some(seen) = self.seen.take().filter(|_| buckets != 0) else { return };
        for record in passing(&self.pubsub, &terms.inbound, &self.permit, Verb::Publish) {
            let record @ Record { topic, publisher, instance, .. } = decoded(&record);
            let is_gone = buckets >> bucket(topic) & 1 == 1 && !seen.contains(&hash(&[topic.as_bytes()]));
            if is_gone && came_by(terms.key, (publisher, instance)) && !terms.outbound.allows(topic) {
                outflow.far.adopt(&Record { entry: &[0; FIXED_LEN], expires: 0, ..record }, true, true, now);
            }
        }
    }
}

fn send(record: &Bytes, is_news: bool, terms: &Terms, pipe: &mut Pipe) {
    let Record { topic, publisher, instance, .. } = decoded(record);
    if record.len() >= MAX_MESSAGE - 16 {
        tracing::warn!(topic, "a retained value is too large to cross an uplink");
    } else if is_news || !came_by(terms.key, (publisher, instance)) {
        pipe.send(Lane::Topics, encode(&Message::Retained { is_news }, record));
    }
}
