//! Finds or creates the stream that gets the messages, and says what becomes of each.

use anyhow::{Result, ensure};
use sinew_client::Client;
use sinew_client::streams::{Rejection, StreamError};
use sinew_wire::stream::{CopyInfo, ImportRole, Operation, StreamDefinition, StreamDetails, StreamKind};

use super::objects::{Here, Objects};
use super::source::Source;
use crate::commands::streams::import::writer::{Message, execute};

pub(super) struct Plan<'a> {
    pub(super) client: &'a Client,
    pub(super) source: &'a Source<'a>,
    pub(super) target: StreamDetails,
    pub(super) objects: Option<Objects>,
    /// Up to this number the two are the same stream. What the realm has removed of that must not return.
    pub(super) shared: u64,
    /// Whether they were ever the same stream, even without a message.
    pub(super) is_same: bool,
}

pub(super) enum Fate {
    Kept(ImportRole),
    Expired,
    /// It has no meaning here, like a chunk of an object that stays behind.
    Void,
}

impl<'a> Plan<'a> {
    /// `is_same_log` holds for a backup of the realm's own store.
    pub(super) async fn open(client: &'a Client, source: &'a Source<'a>, is_same_log: bool) -> Result<Self> {
        let target = match client.stream_details(source.name()).await {
            Err(StreamError::Rejected(Rejection::NoSuchStream(_))) => create(client, source).await?,
            found => found?,
        };
        let kind = source.stream.config.kind;
        ensure!(target.config.kind == kind, "it is a {kind} there, but a {} here", target.config.kind);

        let shared = if is_same_log { shared_through(client, source, &target).await? } else { None };
        let objects = Objects::read(client, source).await?;
        Ok(Self { client, source, target, objects, shared: shared.unwrap_or(0), is_same: shared.is_some() })
    }

    /// Whether an import has created the stream with its mirror, sources or transform, and has yet to open it.
    pub(super) fn restores_feed(&self) -> bool {
        let rules = self.target.rules.as_ref().zip(self.source.stream.rules.as_ref());
        self.source.feed.is_some() && rules.is_some_and(|(here, there)| here.importing && here.notes == there.notes)
    }

    /// Whether only the last message on this topic counts.
    pub(super) fn is_key(&self, topic: &str) -> bool {
        let is_description = self.objects.is_some() && topic.split('.').nth(2) == Some("M");
        // A schedule that was set here must not be replaced.
        let is_schedule = || self.source.archive.state(|state| state.is_scheduled(self.source.stream.id, topic));
        is_description
            || is_schedule().unwrap_or(false)
            || self.target.config.keep_last.is_some_and(|limit| !self.is_only_bounded(topic, limit))
    }

    /// In JetStream, a limit per subject often just bounds a log. A topic that has not reached it is taken for one.
    fn is_only_bounded(&self, topic: &str, limit: u64) -> bool {
        let is_of_jetstream = self.target.config.kind == StreamKind::Stream && self.target.rules.is_some();
        let kept = || self.source.archive.state(|state| state.kept_on(self.source.name(), topic)).ok().flatten();
        is_of_jetstream && !self.is_same && kept().is_some_and(|kept| kept < limit)
    }

    pub(super) fn fate(&self, message: &Message, now_ms: u64) -> Result<Fate> {
        let label = &message.label;
        if self.objects.as_ref().is_some_and(|objects| !objects.topics.contains_key(&label.topic)) {
            return Ok(Fate::Void);
        } else if self.has_expired(message.time_ms, label.ttl_ms, now_ms) {
            return Ok(Fate::Expired);
        } else if !self.is_key(&label.topic) {
            return Ok(match label.deleted {
                false => Fate::Kept(ImportRole::Message),
                // It says that its topic is empty, so it must not follow the messages of others.
                true if self.target.rules.is_some() => Fate::Kept(ImportRole::Value),
                true => Fate::Void,
            });
        }

        Ok(match self.source.archive.state(|state| state.last_on(self.source.name(), &label.topic))? {
            Some((last, ..)) if last == message.seq => Fate::Kept(ImportRole::Value),
            // It would become the key's value.
            Some((_, time_ms, ttl_ms)) if self.has_expired(time_ms, ttl_ms, now_ms) => Fate::Expired,
            _ => Fate::Kept(ImportRole::History),
        })
    }

    /// Whether the realm's store has got the message in another way than by this import.
    pub(super) fn is_known(&self, message: &Message, role: ImportRole) -> bool {
        match &self.objects {
            Some(objects) => objects.topics.get(&message.label.topic) == Some(&Here::Same),
            None => role != ImportRole::Value && message.seq <= self.shared,
        }
    }

    fn has_expired(&self, time_ms: u64, ttl_ms: u64, now_ms: u64) -> bool {
        let age = now_ms.saturating_sub(time_ms);
        (1..=age).contains(&ttl_ms) || self.target.config.keep.is_some_and(|keep| keep.as_millis() <= age.into())
    }
}

async fn create(client: &Client, source: &Source<'_>) -> Result<StreamDetails, StreamError> {
    let original = &source.stream;
    let mut config = original.config.clone();
    let operation = match (original.rules.clone(), source.feed.as_ref()) {
        (Some(mut rules), Some(fed)) => {
            config.topics.clone_from(&fed.subjects);
            rules.importing = true;
            let definition = StreamDefinition { config, rules, exists: false, next_seq: 0 };
            Operation::Declare(Box::new(definition), Box::new(fed.feed.clone()))
        }
        (Some(rules), None) => {
            Operation::Define(Box::new(StreamDefinition { config, rules, exists: false, next_seq: 0 }))
        }
        (None, _) => Operation::Create(config),
    };

    execute(client, operation).await?;
    client.stream_details(&original.config.name).await
}

/// A recovery gives a stream a new id. The two have parted where the first of them gave up their last common one.
async fn shared_through(client: &Client, source: &Source<'_>, target: &StreamDetails) -> Result<Option<u64>> {
    let here = ids_of(target, client.copy_info(source.name()).await?);
    let there = ids_of(&source.stream, source.copy_info()?);

    let parting = |(id, last): &(u64, u64)| there.iter().find(|other| other.0 == *id).map(|other| other.1.min(*last));
    Ok(here.iter().rev().find_map(parting))
}

/// The ids that a stream has had, oldest first, each with its last number.
pub(super) fn ids_of(stream: &StreamDetails, info: Option<CopyInfo>) -> Vec<(u64, u64)> {
    // The id 0 only says that an earlier stream had this name.
    let earlier = info.into_iter().flat_map(|info| info.lineage.restores).filter(|(id, _)| *id != 0);
    earlier.chain([(stream.id, stream.last.0)]).collect()
}
