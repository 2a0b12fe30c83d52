//! Keeps the persistent values that pass the filters the same in both realms, with or without subscribers.
//!
//! A session starts with a digest of what each end has received. The other end sends the buckets that differ, and from
//! then on each change.
//!
//! A value that the sender lacks was either deleted, or lost with the sender's files. Its remembered deletions are set
//! back together with its values, so they tell which. The receiver asks, and keeps what was lost.

use std::collections::{BTreeSet, HashSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_access::{Permit, Verb};
use sinew_observe::wall_clock_ms;
use sinew_pubsub::{FarSide, PubSub};
use sinew_topic::{Pattern, Topic};
use sinew_uplink::message::{Message, Violation, encode};
use sinew_uplink::origin::{Source, came_by};
use sinew_uplink::{Filters, Lane, Pipe};
use sinew_wire::entry::{Entries, FIXED_LEN};
use sinew_wire::retained::Record;
use sinew_wire::stable_hash;

use crate::board::{MAX_RETAINED, Terms};
use crate::outflow::Outflow;

const BUCKETS: usize = 64;

/// A change waits this long, so that it does not overtake its message.
const MESSAGE_LEAD: Duration = Duration::from_millis(10);

/// With more values in one comparison, those that the other realm has deleted long ago are not removed.
const MAX_SEEN: usize = 1 << 21;

/// The values that one turn of the session looks at.
const VALUES_PER_TURN: usize = 1_024;

/// The count of lost values stops here.
const MAX_LOST: usize = 10_000;

/// The most topics in one [`Message::Absent`].
const ABSENT_PER_MESSAGE: usize = 256;

/// A comparison leaves out older deletions, which the other end has most likely got. It asks for those that it lacks.
const RECENT_DELETION_MS: u64 = 24 * 3_600_000;

fn bucket(topic: &str) -> usize {
    stable_hash(&[topic.as_bytes()]) as usize % BUCKETS
}

fn decoded(record: &Bytes) -> Record<'_> {
    Record::decode_trusted(&mut &record[..]).expect("pub/sub has encoded it")
}

fn is_deletion(record: &Record<'_>) -> bool {
    Entries::new(record.entry).all(|(_, entry)| entry.payload.is_empty())
}

/// Whether only the other realm decides on this value.
fn is_theirs(record: &Record<'_>, terms: &Terms) -> bool {
    let is_one_way = terms.inbound.allows(record.topic) && !terms.outbound.allows(record.topic);
    is_one_way && !is_deletion(record) && came_by(terms.key, (record.publisher, record.instance))
}

fn is_compared(record: &Record<'_>, buckets: u64, terms: &Terms) -> bool {
    let is_old = || record.stamp.time / 1_000 + RECENT_DELETION_MS < wall_clock_ms();
    buckets >> bucket(record.topic) & 1 == 1
        && !(is_deletion(record) && is_old() && !terms.inbound.allows(record.topic))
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
            *sum = sum.wrapping_add(stable_hash(&[record.topic.as_bytes(), record.entry]));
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
    /// The hashes of the topics that the other end has sent in its comparison, until that ends.
    seen: Option<HashSet<u64>>,
    /// The topics to ask the other end about. There is at most one for each value of this realm.
    absent: Vec<String>,
    /// The hashes of the topics whose values the other end has from this realm, and this one has lost.
    lost: HashSet<u64>,
    /// The topic of the last value that was too large to cross, until that is reported.
    too_large: Option<String>,
}

impl RetainedSync {
    pub(crate) fn new(pubsub: PubSub, permit: Permit, terms: &Terms, pipe: &mut Pipe) -> Self {
        let (comparing, changed, is_changed) = (None, BTreeSet::new(), HashSet::new());
        let this = Self {
            pubsub,
            permit,
            comparing,
            changed,
            is_changed,
            seen: Some(HashSet::new()),
            absent: Vec::new(),
            lost: HashSet::new(),
            too_large: None,
        };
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
                self.changed.insert((now + floor.duration().max(MESSAGE_LEAD), topic));
            }
        }
    }

    /// Sends what the pipe has room for. Returns when to call this again, if that does not depend on the pipe.
    pub(crate) fn flush(&mut self, pipe: &mut Pipe, outflow: &Outflow, terms: &Terms, now: Instant) -> Option<Instant> {
        for _ in 0..VALUES_PER_TURN {
            if !pipe.has_room(Lane::Topics) {
                return None;
            }
            if !self.absent.is_empty() {
                let topics = self.absent.split_off(self.absent.len().saturating_sub(ABSENT_PER_MESSAGE));
                pipe.send(Lane::Topics, encode(&Message::Absent(topics), &[]));
                continue;
            }
            if let Some((records, buckets)) = &mut self.comparing {
                match records.next().filter(|_| *buckets != 0) {
                    Some(record) if is_compared(&decoded(&record), *buckets, terms) => {
                        send(&record, true, (outflow, terms), pipe, &mut self.too_large)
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
            let is_news = outflow.may_miss(topic.as_str(), due);
            self.pubsub
                .retained_on(&topic.into())
                .for_each(|record| send(&record, is_news, (outflow, terms), pipe, &mut self.too_large));
        }
        Some(now)
    }

    /// What has gone wrong in [`Self::flush`] since the last call.
    pub(crate) fn take_problem(&mut self) -> Option<String> {
        let topic = self.too_large.take()?;
        Some(format!(
            "the retained value of {topic} is too large to cross, or has arrays that JSON cannot hold, so the other \
             realm has an older one or none"
        ))
    }

    pub(crate) fn receive(
        &mut self,
        mut body: &[u8],
        is_news: bool,
        outflow: &Outflow,
        terms: &Terms,
        now: Instant,
    ) -> Result<(), Violation> {
        let record = Record::decode(&mut body).map_err(Violation::new)?;
        if terms.inbound.allows(record.topic) {
            self.seen.take_if(|seen| seen.len() >= MAX_SEEN);
            self.seen.iter_mut().for_each(|seen| _ = seen.insert(stable_hash(&[record.topic.as_bytes()])));
            let instance = Source::of_instance(record.instance).instance();
            let expires = FarSide::expiry(&record, body);
            outflow.far.adopt(
                &Record { instance, expires, ..record },
                !terms.outbound.allows(record.topic),
                is_news,
                now,
            );
        }
        Ok(())
    }

    /// Finds the values that came only from the other realm, and that it no longer has, in order to ask about them.
    pub(crate) fn compared(&mut self, buckets: u64, terms: &Terms) {
        let Some(seen) = self.seen.take().filter(|_| buckets != 0) else { return };

        let absent = passing(&self.pubsub, &terms.inbound, &self.permit, Verb::Publish).filter_map(|record| {
            let record @ Record { topic, .. } = decoded(&record);
            let is_gone = buckets >> bucket(topic) & 1 == 1 && !seen.contains(&stable_hash(&[topic.as_bytes()]));
            (is_gone && is_theirs(&record, terms)).then(|| topic.to_owned())
        });
        self.absent = absent.collect();
    }

    /// Answers [`Message::Absent`]. If this realm has lost some of the values, it describes all such so far.
    pub(crate) fn explain(&mut self, topics: Vec<String>, terms: &Terms, pipe: &mut Pipe) -> Option<String> {
        let mut deleted = Vec::new();
        let mut example = None;
        for topic in topics.into_iter().take(ABSENT_PER_MESSAGE) {
            let may_cross = terms.outbound.allows(&topic) && self.permit.may(Verb::Subscribe, &topic);
            match self.last_on(&topic).map(|record| is_deletion(&decoded(&record))) {
                Some(false) if may_cross => {}
                None if may_cross => {
                    if self.lost.len() < MAX_LOST {
                        self.lost.insert(stable_hash(&[topic.as_bytes()]));
                    }
                    example = Some(topic);
                }
                _ => deleted.push(topic),
            }
        }

        // No later value overtakes this lane.
        pipe.send(Lane::Control, encode(&Message::Deleted(deleted), &[]));
        example.map(|topic| format!("retained values ({}, such as {topic})", self.lost.len()))
    }

    /// Returns whether these changes have replaced the last of the lost values.
    pub(crate) fn is_mended_by(&mut self, topics: &HashSet<Topic>) -> bool {
        let lost = &mut self.lost;
        !lost.is_empty()
            && topics.iter().any(|topic| lost.remove(&stable_hash(&[topic.as_str().as_bytes()])) && lost.is_empty())
    }

    /// Removes values that came only from the other realm.
    pub(crate) fn delete(&self, topics: Vec<String>, outflow: &Outflow, terms: &Terms, now: Instant) {
        for record in topics.into_iter().filter_map(|topic| self.last_on(&topic)) {
            let record = decoded(&record);
            if is_theirs(&record, terms) {
                outflow.far.adopt(&Record { entry: &[0; FIXED_LEN], expires: 0, ..record }, true, true, now);
            }
        }
    }

    fn last_on(&self, topic: &str) -> Option<Bytes> {
        self.pubsub.retained_on(&Topic::parse(topic).ok()?.into()).next()
    }
}

fn send(
    record: &Bytes,
    is_news: bool,
    (outflow, terms): (&Outflow, &Terms),
    pipe: &mut Pipe,
    too_large: &mut Option<String>,
) {
    let Record { topic, publisher, instance, .. } = decoded(record);
    match outflow.crossing(record.clone()) {
        None => *too_large = Some(topic.to_owned()),
        Some(record) if is_news || !came_by(terms.key, (publisher, instance)) => {
            pipe.send(Lane::Topics, encode(&Message::Retained { is_news }, &record));
        }
        Some(_) => {}
    }
}
