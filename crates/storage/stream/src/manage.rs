//! Creates, changes and removes streams.

use std::time::Duration;

use sinew_topic::{ADVISORY_PREFIX, OBJECT_PREFIX, Pattern, covers, is_reserved, overlaps};
use sinew_wire::stream::{
    Breach, ConsumerConfig, DEAD_LETTERS, Lineage, OrderBy, QUEUE_CONSUMER, Rejection, Replies, StreamConfig,
    StreamKind, StreamLimit, check_name,
};

use crate::common::STEP;
use crate::consumer::{Consumer, Progress, millis};
use crate::incarnation::MARK;
use crate::key::{Fields, Section};
use crate::lines::Lines;
use crate::open;
use crate::state::State;
use crate::stream::{Stream, parse_patterns};
use crate::timetable::Timetable;

impl State {
    pub(crate) fn create(&mut self, config: StreamConfig) -> Result<(), Rejection> {
        let is_new = !self.names.contains_key(&config.name);
        let name = config.name.clone();
        self.create_on(config, None)?;

        if is_new && self.common.has_codes { self.set_replies(&name, Replies::Always) } else { Ok(()) }
    }

    /// With `subjects`, these are published to the stream, and not the topics that it holds.
    pub(crate) fn create_on(&mut self, config: StreamConfig, subjects: Option<&[String]>) -> Result<(), Rejection> {
        if let Ok(Stream { config: existing, .. }) = self.named(&config.name) {
            let conflict = format!(
                "the {} {} already exists, with other settings; `sinew stream set` changes them",
                existing.kind, existing.name
            );
            return if *existing == config { Ok(()) } else { Err(Rejection::Conflict(conflict)) };
        }
        self.admit(StreamLimit::Streams)?;
        let (patterns, kind) = (self.check(&config, subjects)?, config.kind);
        let id = self.add(config, patterns);
        if kind == StreamKind::Queue {
            let progress = Progress { next: 1, ..Progress::default() };
            self.last_consumer += 1;
            let mut consumer =
                Consumer::new(ConsumerConfig::new(QUEUE_CONSUMER), Vec::new(), progress, self.last_consumer);
            if self.common.is_unbounded {
                consumer.set_delayed_aside(1);
            }
            consumer.lines = self.common.has_order.then(|| Lines::new(OrderBy::KEYED, consumer.open.owner));
            self.edit(id).0.consumers.insert(consumer);
            self.dead_letters();
        }
        Ok(())
    }

    pub(crate) fn update(&mut self, config: StreamConfig) -> Result<(), Rejection> {
        self.update_on(config, None)
    }

    pub(crate) fn update_on(&mut self, config: StreamConfig, subjects: Option<&[String]>) -> Result<(), Rejection> {
        let stream = self.named(&config.name)?;
        if stream.rules().is_some_and(|rules| rules.sealed) && stream.config != config {
            return Err(Breach::Sealed.into());
        }
        if let Some(keys) = subjects.filter(|_| stream.subjects().is_empty() && config.kind == StreamKind::Bucket) {
            self.check_takeover(stream, keys)?;
        } else if stream.config.kind != config.kind {
            return Err(Rejection::Conflict(format!(
                "{} is a {}, not a {}",
                config.name, stream.config.kind, config.kind
            )));
        }
        let subjects = match (subjects, &stream.fed) {
            (None, Some(_)) if config.topics != stream.config.topics => {
                let advice = "was declared with sources or a transform: change its topics with a NATS client";
                return Err(Rejection::Invalid(format!("{} {advice}", config.name)));
            }
            (None, Some(fed)) => Some(&fed.subjects[..]),
            (given, _) => given,
        };
        let patterns = self.check(&config, subjects)?;
        if config.keep_last.is_some() && stream.config.keep_last.is_none() && self.has_limit(StreamLimit::Keys) {
            let after = |topic: &String| stream.index.topic_after(topic, &*self.common.tables);
            let topics = std::iter::successors(after(&String::new()), after).count();
            StreamLimit::Keys.admit((self.used(StreamLimit::Keys) + topics).saturating_sub(1))?;
        }
        let keeps_fewer = config.keep_last.is_some_and(|new| stream.config.keep_last.is_none_or(|old| new < old));
        let counted = stream.counted_keys();
        let dedup = stream.config.dedup;
        let mut stream = Stream { config, patterns, ..self.detach(stream.id) };
        stream.note_former_dedup(dedup, &self.common);
        if keeps_fewer {
            (stream.keys, stream.sweep) = (stream.keys.or(Some(0)), Some(String::new()));
        }
        self.common.keys = self.common.keys - counted + stream.counted_keys();
        stream.trim(self.common.steps(STEP), &mut self.common);
        self.attach(stream);
        Ok(())
    }

    /// Checks that a stream which has only copied may become the bucket with these keys.
    fn check_takeover(&self, copy: &Stream, keys: &[String]) -> Result<(), Rejection> {
        if !self.common.has_takeovers() {
            return Err(Breach::Format.into());
        }

        let keys = parse_patterns(keys)?;
        let held = if copy.index.messages > 0 { parse_patterns(&copy.config.topics)? } else { Vec::new() };
        match held.iter().find(|held| !keys.iter().any(|keys| covers(keys, held))) {
            Some(other) => Err(Rejection::Invalid(format!(
                "{} holds {other}, and a bucket only its own keys: copy it with subject_transforms that lead there",
                copy.config.name
            ))),
            None => Ok(()),
        }
    }

    pub(crate) fn remove(&mut self, name: &str) -> Result<(), Rejection> {
        let stream = self.detach(self.named(name)?.id);
        if self.common.has_incarnations {
            self.removed.insert(&stream.config);
        }

        let receipts = Fields::of(Section::Receipts, stream.index.owner);
        if self.common.tables.get(&receipts).is_some() {
            self.common.tables.remove(&receipts);
        }
        self.forget_passed(stream.index.owner);

        if stream.timetable.is_some() {
            self.trash.add(stream.index.owner, &Timetable::SECTIONS);
        }

        self.common.keys -= stream.counted_keys();
        self.common.runs -= stream.index.runs;
        self.common.replaced.drop_stream(stream.id);
        self.trash.add(stream.index.owner, &[Section::Runs, Section::Topics, Section::Expiries, Section::Keys]);
        stream.consumers.values().for_each(|consumer| self.discard_tables(consumer));
        Ok(())
    }

    pub(crate) fn discard_tables(&mut self, removed: &Consumer) {
        self.trash.add(removed.open.owner, open::sections(self.common.has_jobs));
        if self.has_leases() && removed.open.len() > 0 {
            self.trash.add(removed.open.owner, &[Section::Lapses]);
        }
        if let Some(requeued) = &removed.requeued {
            self.trash.add(requeued.owner, &[Section::Runs, Section::Topics]);
        }
    }

    /// The id of the stream of dead letters. It is created if necessary, even at the limit of streams.
    pub(crate) fn dead_letters(&mut self) -> u64 {
        self.names.get(DEAD_LETTERS).copied().unwrap_or_else(|| {
            let config = if self.common.has_codes { dead_letter_config() } else { expiring_dead_letters() };
            let patterns = parse_patterns(&config.topics).expect("the pattern is a valid constant");
            self.add(config, patterns)
        })
    }

    /// The settings that keep the dead letters, if they still have the limits that were the default up to format 8.
    pub fn lasting_dead_letters(&self) -> Option<StreamConfig> {
        let config = &self.named(DEAD_LETTERS).ok().filter(|_| !self.common.has_codes)?.config;
        let default = expiring_dead_letters();
        ((config.keep, config.keep_count) == (default.keep, default.keep_count)).then(|| {
            let mut lasting = config.clone();
            (lasting.keep, lasting.keep_count) = (None, None);
            lasting
        })
    }

    /// Gives the dead letters [those settings](Self::lasting_dead_letters) outside of a batch, as only a recovery may.
    pub fn keep_dead_letters(&mut self) {
        if self.lasting_dead_letters().is_some_and(|config| self.update(config).is_ok()) {
            self.finish_batch();
        }
    }

    fn add(&mut self, config: StreamConfig, patterns: Vec<Pattern>) -> u64 {
        self.last_id += 1;
        let restores = self.removed.has_predecessor_of(&config).then_some((MARK, self.last_id)).into_iter().collect();
        let lineage = self.has_copies().then_some(Lineage { born: self.common.now, restores });
        let mut stream = Stream { lineage, ..Stream::new(self.last_id, config, patterns) };

        // The lost part of the log may have had a stream of this name.
        if let Some(date) = self.recovered_at().filter(|_| self.common.has_codes) {
            stream.skip_ahead(date, &self.common);
        }
        self.attach(stream);
        self.last_id
    }

    fn check(&self, config: &StreamConfig, subjects: Option<&[String]>) -> Result<Vec<Pattern>, Rejection> {
        let mut config = config.clone();
        config.topics = subjects.map_or(config.topics, <[String]>::to_vec);

        check_name(&config.name)?;
        check_settings(&config, self.has_rules())
            .map_err(|problem| Rejection::Invalid(format!("{}: {problem}", config.name)))?;
        let patterns = if matches!(subjects, Some([])) { Vec::new() } else { parse_patterns(&config.topics)? };
        let own = self.names.get(&config.name).copied();
        for (at, pattern) in patterns.iter().enumerate() {
            // Every replica must name the same stream.
            let other = self.lookup.first_overlapping(pattern, own).map(|id| &self.streams[&id]);
            let other = other.map(|other| (&other.config.name, &other.patterns[..]));
            for (name, taken) in other.into_iter().chain([(&config.name, &patterns[..at])]) {
                if let Some(taken) = taken.iter().find(|taken| overlaps(taken, pattern)) {
                    return Err(Rejection::overlap(pattern.as_str(), taken.as_str(), name));
                }
            }
        }
        Ok(patterns)
    }
}

fn dead_letter_config() -> StreamConfig {
    StreamConfig::new(DEAD_LETTERS, ["$dead.>"])
}

fn expiring_dead_letters() -> StreamConfig {
    let mut config = dead_letter_config();
    config.keep = Some(Duration::from_secs(30 * 24 * 3600));
    config.keep_count = Some(1_000_000);
    config
}

fn check_settings(config: &StreamConfig, has_rules: bool) -> Result<(), &'static str> {
    let is_storable = |topic: &String| {
        !is_reserved(topic)
            || (has_rules && [OBJECT_PREFIX, ADVISORY_PREFIX].iter().any(|open| topic.starts_with(open)))
    };
    let fixed = match config.kind {
        _ if config.name == DEAD_LETTERS => Some(dead_letter_config()),
        // A bucket whose name a stream has taken goes by its name in JetStream.
        StreamKind::Bucket => Some(
            (config.name.strip_prefix("KV_").filter(|_| has_rules).map(StreamConfig::bucket))
                .filter(|short| short.topics == config.topics)
                .unwrap_or_else(|| StreamConfig::bucket(&config.name)),
        ),
        StreamKind::Queue => Some(StreamConfig::queue(&config.name)),
        _ => None,
    };
    match fixed {
        Some(fixed) if (&fixed.topics, fixed.kind) != (&config.topics, config.kind) => {
            Err("the topics of buckets, queues and dead letters cannot be chosen")
        }
        None if !config.topics.iter().all(is_storable) => Err("topics that start with $ are reserved"),
        _ if [config.keep.map(millis), config.keep_bytes, config.keep_count, config.keep_last].contains(&Some(0)) => {
            Err("a retention limit of 0 would keep nothing")
        }
        _ if config.kind == StreamKind::Bucket && config.keep_last.is_none() => Err("a bucket needs keep-last"),
        _ if config.kind == StreamKind::Queue && config.keep_last.is_some() => Err("a queue cannot have keep-last"),
        _ if config.log != 0 => Err("there is only log 0"),
        _ => Ok(()),
    }
}
