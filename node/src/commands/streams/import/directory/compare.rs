//! Reads a stream back from the realm's store, and looks for each message of the source in it.
//!
//! The messages may have new numbers, and lie between those of others. So they are found by a hash of their content.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use anyhow::Result;
use serde::Serialize;
use sinew_client::streams::{Start, StreamKind};
use sinew_wire::PeerId;
use sinew_wire::entry::Entry;
use sinew_wire::stream::{ImportRole, Retention};

use super::plan::{Fate, Plan};
use crate::commands::streams::import::writer::{next_stored, now_ms};

/// About this many hashes are in memory. A longer stream is read several times, each for a share of them.
const PASS_MESSAGES: u64 = 7_000_000;

/// The log's clock may be a little ahead of this one.
const CLOCK_SLACK_MS: u64 = 2_000;

/// The messages of the source, by what has become of them.
#[derive(Debug, Default, Serialize)]
pub(super) struct Compared {
    /// Found with the same content.
    pub(super) messages: u64,
    pub(super) expired: u64,
    /// Jobs that the realm's store has had, and no longer has.
    pub(super) finished: u64,
    /// Earlier values of keys that are not here.
    pub(super) history: u64,
    /// Keys and objects that are different here.
    pub(super) conflicts: u64,
    pub(super) missing: u64,
}

struct Hashes {
    topic: u64,
    /// Equal values are no conflict, whoever has put them.
    value: u64,
    whole: u64,
    /// Chooses the pass. All messages of a key have the same.
    share: u64,
}

impl Hashes {
    fn of(plan: &Plan<'_>, topic: &str, publisher: PeerId, deleted: bool, entry: &Entry<'_>) -> Self {
        let is_key = plan.is_key(topic);
        let topic = hash(topic);
        let value = hash((deleted, entry.payload));
        let whole = hash((topic, value, publisher, entry.id, entry.headers));
        Self { topic, value, whole, share: if is_key { topic } else { whole } }
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[derive(Default)]
struct Stored {
    counts: HashMap<u64, u64>,
    /// The last value of each key.
    values: HashMap<u64, u64>,
}

impl Stored {
    async fn read(plan: &Plan<'_>, is_due: impl Fn(&Hashes) -> bool) -> Result<Self> {
        let mut stored = Self::default();
        let mut reader = plan.client.stream(plan.source.name()).read(Start::First).await?;
        while let Some(message) = next_stored(&mut reader).await? {
            let id = message.id().unwrap_or_default();
            let entry = Entry { id, headers: message.as_stored().headers().as_bytes(), payload: message.payload() };
            let hashes = Hashes::of(plan, message.topic(), message.publisher(), message.is_deletion(), &entry);
            if is_due(&hashes) {
                *stored.counts.entry(hashes.whole).or_default() += 1;
                stored.values.extend(plan.is_key(message.topic()).then_some((hashes.topic, hashes.value)));
            }
        }
        Ok(stored)
    }

    /// Each stored message stands for only one of the source.
    fn take(&mut self, hashes: &Hashes, role: ImportRole) -> bool {
        if role == ImportRole::Value {
            return self.values.get(&hashes.topic) == Some(&hashes.value);
        }

        let Some(count @ 1..) = self.counts.get_mut(&hashes.whole) else { return false };
        *count -= 1;
        true
    }
}

/// Calls `conflict` with the name of each key or object that is different here.
pub(super) async fn compare(
    plan: &Plan<'_>,
    conflict: impl Fn(&str) -> Result<()>,
    progress: impl Fn(u64),
) -> Result<Compared> {
    let mut compared = Compared::default();
    for name in plan.objects.iter().flat_map(|objects| &objects.conflicts) {
        compared.conflicts += 1;
        conflict(name)?;
    }

    let target = plan.client.stream_details(plan.source.name()).await?;
    let has_jobs = target.config.kind == StreamKind::Queue
        || target.rules.is_some_and(|rules| rules.retention != Retention::Limits);
    let passes = target.messages.div_ceil(PASS_MESSAGES).max(1);
    for pass in 0..passes {
        let is_due = |hashes: &Hashes| hashes.share % passes == pass;
        let mut stored = Stored::read(plan, is_due).await?;

        let now = now_ms() + CLOCK_SLACK_MS;
        let mut messages = plan.source.messages(1, None);
        while let Some(message) = messages.next().await? {
            progress(message.seq);
            let label = &message.label;
            let hashes = Hashes::of(plan, &label.topic, label.publisher, label.deleted, &message.entry());
            if !is_due(&hashes) {
                continue;
            }

            let differs = stored.values.get(&hashes.topic).is_some_and(|value| *value != hashes.value);
            match plan.fate(&message, now)? {
                Fate::Kept(ImportRole::Value) if differs => {
                    compared.conflicts += 1;
                    conflict(key_of(&label.topic))?;
                }
                // A key that is gone here needs no marker.
                _ if label.deleted => {}
                Fate::Void => {}
                Fate::Expired => compared.expired += 1,
                Fate::Kept(role) if stored.take(&hashes, role) => compared.messages += 1,
                Fate::Kept(ImportRole::History) if target.config.kind == StreamKind::Bucket => compared.history += 1,
                Fate::Kept(_) if has_jobs => compared.finished += 1,
                Fate::Kept(_) => compared.missing += 1,
            }
        }

        if pass == 0 {
            compared.missing += messages.lost;
        }
    }
    Ok(compared)
}

fn key_of(topic: &str) -> &str {
    topic.strip_prefix("$kv.").and_then(|rest| rest.split_once('.')).map_or(topic, |(_, key)| key)
}
