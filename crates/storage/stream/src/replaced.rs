//! The chunks of replaced objects, which the downloads that have begun may still read.
//!
//! They have left their stream, so that no limit, copy or backup has to know of them. They affect only reads of their
//! own topic and are in no snapshot. Each replica may therefore drop them whenever it needs the room.

use std::collections::BTreeMap;
use std::sync::Arc;

use sinew_topic::{OBJECT_PREFIX, Pattern};
use sinew_wire::Headers;
use sinew_wire::entry::Entries;

use crate::run::{Location, Run};

/// On a description: the id of the upload that it replaces, whose chunks its writer purges next.
const REPLACES_HEADER: &str = "Sinew-Replaces";

const KEEP_MS: u64 = 3_600_000;

/// Beyond this many versions the smallest goes, because its downloads end soonest.
const MAX_VERSIONS: usize = 1_024;

/// Beyond this many runs the oldest version goes. They hold 32 GiB in chunks of the usual size.
const MAX_RUNS: usize = 262_144;

/// The id of a stream, and the topic of an upload's chunks.
type Key = (u64, String);

#[derive(Debug)]
struct Version {
    /// The topic of the object's description.
    object: String,
    until: u64,
    bytes: u64,
    /// By their last number.
    runs: BTreeMap<u64, Run>,
}

/// The earlier versions of objects that one replica still serves.
#[derive(Debug, Default)]
pub struct Replaced {
    versions: BTreeMap<Key, Version>,
    runs: usize,
    bytes: u64,
    due: Option<u64>,
    changes: u64,
}

impl Replaced {
    /// The size of all chunks.
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The size of those of one stream.
    pub fn bytes_of(&self, stream: u64) -> u64 {
        self.of(stream).map(|(_, version)| version.bytes).sum()
    }

    /// Grows whenever [`Replaced::blocks`] changes.
    pub const fn changes(&self) -> u64 {
        self.changes
    }

    /// The bytes that the log should keep, although the tables no longer refer to them.
    pub fn blocks(&self) -> Vec<Location> {
        self.versions.values().flat_map(|version| version.runs.values()).map(|run| run.span.block).collect()
    }

    /// Drops the oldest versions until the rest have at most `room` bytes.
    pub fn shrink_to(&mut self, room: u64) {
        while (self.bytes > room || self.runs > MAX_RUNS)
            && let Some(oldest) = oldest(self.versions.iter())
        {
            self.drop_if(|key, _| *key == oldest);
        }
    }

    /// Like [`Replaced::shrink_to`] for one stream.
    pub(crate) fn shrink_stream_to(&mut self, stream: u64, room: u64) {
        while self.bytes_of(stream) > room
            && let Some(oldest) = oldest(self.of(stream))
        {
            self.drop_if(|key, _| *key == oldest);
        }
    }

    /// Notes a stored message. A description that replaces nothing, as that of a removed object, ends all versions.
    pub(crate) fn note_stored(&mut self, stream: u64, topic: &str, entries: &[u8], now: u64) {
        let Some(bucket) = described_bucket(topic) else { return };
        let Some(upload) = replaced_upload(entries) else { return self.drop_object(stream, topic) };

        if self.versions.len() >= MAX_VERSIONS {
            // A version without runs is about to get them.
            let smallest = self.versions.iter().min_by_key(|(_, version)| (version.runs.is_empty(), version.bytes));
            let smallest = smallest.map(|(key, _)| key.clone());
            self.drop_if(|key, _| Some(key) == smallest.as_ref());
        }

        let until = now.saturating_add(KEEP_MS);
        let version = Version { object: topic.to_owned(), until, bytes: 0, runs: BTreeMap::new() };
        self.versions.entry((stream, format!("{OBJECT_PREFIX}{bucket}.C.{upload}"))).or_insert(version);
        self.due.get_or_insert(until);
    }

    /// Notes a run that has left its stream. `was_last` says whether its topic is now empty.
    pub(crate) fn note_removed(&mut self, stream: u64, run: &Run, was_last: impl FnOnce() -> bool) {
        let topic = &run.label.topic;
        if self.versions.is_empty() || !topic.starts_with(OBJECT_PREFIX) {
            return;
        }
        if described_bucket(topic).is_some() && was_last() {
            return self.drop_object(stream, topic);
        }
        let Some(version) = self.versions.get_mut(&(stream, topic.clone())) else { return };

        // A label is larger than its run, so the runs share one.
        let shared = version.runs.values().next().map(|first| &first.label).filter(|label| **label == run.label);
        let label = Arc::clone(shared.unwrap_or(&run.label));
        if version.runs.insert(run.last, Run { label, ..run.clone() }).is_none() {
            version.bytes += run.span.bytes();
            self.bytes += run.span.bytes();
            self.runs += 1;
        }

        self.changes += 1;
        self.shrink_to(u64::MAX);
    }

    /// The runs that end at or after `seq`, if the filter is that of a download: the one topic of an upload.
    pub(crate) fn runs(&self, stream: u64, filter: &[Pattern], seq: u64) -> impl Iterator<Item = Run> + use<'_> {
        let version = match filter {
            [topic] if !self.versions.is_empty() => self.versions.get(&(stream, topic.as_str().to_owned())),
            _ => None,
        };
        version.into_iter().flat_map(move |version| version.runs.range(seq..).map(|(_, run)| run.clone()))
    }

    /// When [`Replaced::expire`] has something to do.
    pub(crate) const fn due(&self) -> Option<u64> {
        self.due
    }

    pub(crate) fn expire(&mut self, now: u64) {
        if self.due.is_some_and(|due| due <= now) {
            self.drop_if(|_, version| version.until <= now);
        }
    }

    pub(crate) fn drop_stream(&mut self, stream: u64) {
        self.drop_if(|key, _| key.0 == stream);
    }

    pub(crate) fn drop_upload(&mut self, stream: u64, topic: &str) {
        self.drop_if(|key, _| key.0 == stream && key.1 == topic);
    }

    fn drop_object(&mut self, stream: u64, topic: &str) {
        self.drop_if(|key, version| key.0 == stream && version.object == topic);
    }

    fn drop_if(&mut self, goes: impl Fn(&Key, &Version) -> bool) {
        self.versions.retain(|key, version| {
            if !goes(key, version) {
                return true;
            }
            self.runs -= version.runs.len();
            self.bytes -= version.bytes;
            self.changes += 1;
            false
        });
        self.due = self.versions.values().map(|version| version.until).min();
    }

    fn of(&self, stream: u64) -> impl Iterator<Item = (&Key, &Version)> {
        self.versions.range((stream, String::new())..).take_while(move |(key, _)| key.0 == stream)
    }
}

fn oldest<'a>(versions: impl Iterator<Item = (&'a Key, &'a Version)>) -> Option<Key> {
    versions.min_by_key(|(_, version)| version.until).map(|(key, _)| key.clone())
}

/// The name of the object store, if this is the topic of a description.
fn described_bucket(topic: &str) -> Option<&str> {
    let (bucket, rest) = topic.strip_prefix(OBJECT_PREFIX)?.split_once('.')?;
    rest.starts_with("M.").then_some(bucket)
}

fn replaced_upload(entries: &[u8]) -> Option<&str> {
    let (_, description) = Entries::new(entries).last()?;
    let upload = str::from_utf8(Headers::decode(description.headers).ok()?.get(REPLACES_HEADER)?).ok()?;
    sinew_topic::validate_topic(upload).is_ok().then_some(upload)
}
