//! The settings of a stream.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use sinew_topic::{ADVISORY_PREFIX, OBJECT_PREFIX, Pattern, is_reserved, overlaps};
use sinew_wire::stream::{
    self, Feed, MAX_PATTERNS, StreamDefinition, StreamDetails, StreamKind, StreamRules, WhenFull, check_name,
};

use super::error::{ApiError, check, unsupported};
use super::json::{self, is_default, limit, or_unlimited};
use super::names::{self, BUCKET_PREFIX};
use super::source::{self, StreamSource, SubjectTransform};
use super::time::{self, SECOND};

/// Marks a window that also applies to sources. It is repeated here, because the formats build without the replica.
const WINDOW_FOR_SOURCES: i64 = -1;
#[cfg(feature = "server")]
const _: () = assert!(WINDOW_FOR_SOURCES == sinew_replica::serve::WINDOW_FOR_SOURCES);

const UNSUPPORTED: [&str; 5] =
    ["republish", "placement", "discard_new_per_subject", "template_owner", "allow_msg_counter"];

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Retention {
    #[default]
    Limits,
    Interest,
    WorkQueue,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Discard {
    #[default]
    Old,
    New,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Storage {
    #[default]
    File,
    Memory,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Compression {
    #[default]
    #[serde(alias = "")]
    None,
    S2,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum PersistMode {
    #[default]
    #[serde(alias = "")]
    Default,
    Async,
}

/// The defaults and the highest values for a stream's consumers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ConsumerLimits {
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) inactive_threshold: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) max_ack_pending: i64,
}

/// With the names and units of JetStream.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StreamConfig {
    /// The stream's name for NATS clients.
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    description: String,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) subjects: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) mirror: Option<StreamSource>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) sources: Vec<StreamSource>,
    #[serde(skip_serializing_if = "is_default")]
    subject_transform: Option<SubjectTransform>,
    pub(crate) retention: Retention,
    pub(crate) max_consumers: i64,
    max_msgs: i64,
    max_bytes: i64,
    max_age: i64,
    max_msgs_per_subject: i64,
    max_msg_size: i64,
    discard: Discard,
    pub(crate) storage: Storage,
    /// The least number of replicas of the log.
    pub num_replicas: i64,
    #[serde(skip_serializing_if = "is_default")]
    no_ack: bool,
    duplicate_window: i64,
    /// The window was asked for, and so applies to the sources. Unrelated origins may well use the same ids.
    #[serde(skip)]
    dedups_sources: bool,
    compression: Compression,
    #[serde(skip_serializing_if = "is_default")]
    first_seq: u64,
    allow_direct: bool,
    mirror_direct: bool,
    pub(crate) sealed: bool,
    deny_delete: bool,
    deny_purge: bool,
    allow_rollup_hdrs: bool,
    pub(crate) consumer_limits: ConsumerLimits,
    allow_msg_ttl: bool,
    #[serde(skip_serializing_if = "is_default")]
    subject_delete_marker_ttl: i64,
    /// The leader finds it in the notes of the rules.
    #[serde(skip_serializing_if = "is_default")]
    allow_msg_schedules: bool,
    #[serde(skip_serializing_if = "is_default")]
    persist_mode: PersistMode,
    /// Only shown: every stream takes atomic batches.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) allow_atomic: bool,
    #[serde(skip_serializing_if = "is_default")]
    metadata: BTreeMap<String, String>,
}

impl StreamConfig {
    /// Checks the settings of a request, and fills in their defaults.
    pub fn parse(mut request: Map<String, Value>) -> Result<Self, ApiError> {
        if let Some(field) = json::take_unsupported(&mut request, &UNSUPPORTED) {
            return Err(ApiError::stream_config(unsupported(field)));
        }
        // The `nats` command asks for fast batches whether it uses them or not. The answer lacks them, and one is refused.
        request.retain(|field, _| !matches!(field.as_str(), "pedantic" | "allow_batched"));
        source::tidy(&mut request)?;

        let mut config: Self = json::fields(request)?;
        config.fill_in();
        config.check().map(|()| config)
    }

    fn fill_in(&mut self) {
        let Self { max_consumers, max_msgs, max_bytes, max_msgs_per_subject, max_msg_size, .. } = self;
        for value in [max_consumers, max_msgs, max_bytes, max_msgs_per_subject, max_msg_size] {
            *value = or_unlimited(limit(*value));
        }
        self.num_replicas += i64::from(self.num_replicas == 0);
        self.dedups_sources = self.duplicate_window != 0 && !self.sources.is_empty();
        if self.duplicate_window == 0 {
            self.duplicate_window = self.default_window();
        }
        if self.subjects.is_empty() && self.mirror.is_none() && self.sources.is_empty() {
            self.subjects.push(self.name.clone());
        }
        if self.subject_delete_marker_ttl > 0 {
            (self.allow_msg_ttl, self.allow_rollup_hdrs, self.deny_purge) = (true, true, false);
        }
        if self.allow_msg_schedules {
            self.allow_rollup_hdrs = true;
            self.deny_purge = false;
        }
        if self.sealed {
            (self.max_age, self.discard, self.allow_rollup_hdrs) = (0, Discard::New, false);
            (self.deny_delete, self.deny_purge) = (true, true);
        }
        // nats-server writes these itself, and ignores those of its clients.
        self.metadata.retain(|key, _| !key.starts_with("_nats."));
    }

    fn default_window(&self) -> i64 {
        if self.max_age > 0 { self.max_age.min(120 * SECOND) } else { 120 * SECOND }
    }

    /// These settings as an update. Clients send back the window that they were shown, which does not ask for it.
    pub(crate) fn replacing(self, old: &Self) -> Self {
        let was_chosen = old.dedups_sources || (old.sources.is_empty() && old.duplicate_window != old.default_window());
        let is_chosen = was_chosen || self.duplicate_window != old.duplicate_window;
        Self { dedups_sources: self.dedups_sources && is_chosen, ..self }
    }

    fn check(&self) -> Result<(), ApiError> {
        let Self { name, max_age, duplicate_window, subject_delete_marker_ttl, .. } = self;
        let is_short = |nanos: &i64| *nanos != 0 && *nanos < SECOND / 10;
        check(
            &[
                (name.contains(['/', '\\']), 10_128, "Stream name can not contain path separators"),
                (self.num_replicas < 0, 10_133, "replicas count cannot be negative"),
            ],
            400,
        )?;
        check_name(name).map_err(ApiError::stream_config)?;
        let rules = [
            (self.mirror_direct && self.mirror.is_none(), "stream has no mirror but does have mirror direct"),
            (self.mirror.is_some() && *subject_delete_marker_ttl > 0, "subject delete markers forbidden on mirrors"),
            (
                self.allow_msg_schedules && self.discard == Discard::New && !self.sealed,
                "message scheduling cannot use discard new",
            ),
            (self.num_replicas > 5, "maximum replicas is 5"),
            (is_short(max_age), "max age needs to be >= 100ms"),
            (is_short(duplicate_window), "duplicates window needs to be >= 100ms"),
            (*max_age > 0 && duplicate_window > max_age, "duplicates window can not be larger then max age"),
            (self.deny_purge && self.allow_rollup_hdrs, "roll-ups require the purge permission"),
            (
                *subject_delete_marker_ttl != 0 && *subject_delete_marker_ttl < SECOND,
                "subject delete marker TTL must be at least 1 second",
            ),
            (!self.no_ack && self.subjects == [">"], "capturing all subjects requires no-ack to be true"),
        ];
        check(&rules.map(|(is_broken, text)| (is_broken, 10_052, text)), 500)?;
        self.check_feed()?;
        self.patterns().map(drop)
    }

    fn check_feed(&self) -> Result<(), ApiError> {
        let Feed { sources, is_mirror, .. } = self.feed();
        let repeats = sources
            .iter()
            .enumerate()
            .any(|(at, new)| sources[..at].iter().any(|old| old.origin == new.origin && old.mappings == new.mappings));
        let rules = [
            (is_mirror && self.first_seq > 0, 10_143, "stream mirrors can not have first sequence configured"),
            (is_mirror && !self.subjects.is_empty(), 10_034, "stream mirrors can not contain subjects"),
            (is_mirror && !self.sources.is_empty(), 10_031, "stream mirrors can not also contain other sources"),
            (repeats, 10_140, "duplicate source configuration detected"),
            (self.allow_msg_schedules && is_mirror, 10_186, "stream mirrors can not also schedule messages"),
            (self.allow_msg_schedules && !sources.is_empty(), 10_187, "stream source can not also schedule messages"),
        ];
        check(&rules, 400)?;

        self.mirror.iter().chain(&self.sources).try_for_each(|source| source.check(is_mirror))?;
        self.subject_transform.iter().try_for_each(|transform| transform.check("stream", [10_155, 10_156]).map(drop))
    }

    /// Its mirror, sources and transform in Sinew's terms. A [definition](Self::definition) lacks them.
    pub fn feed(&self) -> Feed {
        Feed {
            transform: self.subject_transform.as_ref().map(SubjectTransform::mapping),
            sources: self.mirror.iter().chain(&self.sources).map(StreamSource::source).collect(),
            is_mirror: self.mirror.is_some(),
        }
    }

    /// Like [`Self::definition`], for a stream that has or had a feed. Its topics do not tell its subjects, so the notes do.
    pub fn declaration(&self, name: &str, exists: bool) -> StreamDefinition {
        let mut definition = self.definition(name, exists);
        let duplicate_window = if self.dedups_sources { WINDOW_FOR_SOURCES } else { self.duplicate_window };
        definition.rules.notes = serde_json::to_string(&Self { duplicate_window, ..self.clone() }).unwrap_or_default();
        definition
    }

    /// Whether a stream was made by a [declaration](Self::declaration).
    pub fn is_declared(stream: &StreamDetails) -> bool {
        Self::noted(stream).is_some_and(|noted| noted.tells_subjects())
    }

    fn noted(stream: &StreamDetails) -> Option<Self> {
        serde_json::from_str(&stream.rules.as_ref()?.notes).ok()
    }

    const fn tells_subjects(&self) -> bool {
        !self.subjects.is_empty() || self.mirror.is_some() || !self.sources.is_empty()
    }

    fn bucket(&self) -> Option<&str> {
        self.name.strip_prefix(BUCKET_PREFIX).filter(|bucket| self.subjects == [format!("$KV.{bucket}.>")])
    }

    fn patterns(&self) -> Result<Vec<Pattern>, ApiError> {
        if self.subjects.len() > MAX_PATTERNS {
            return Err(ApiError::bad_request(format!("subjects has more than {MAX_PATTERNS} entries")));
        }
        let mut patterns: Vec<Pattern> = Vec::new();
        for subject in &self.subjects {
            let pattern =
                names::pattern(subject).map_err(|error| match sinew_nats::is_too_long(subject.as_bytes()) {
                    true => ApiError::bad_request(format!("subjects: {error}")),
                    false => ApiError::stream_config("invalid subject"),
                })?;
            let is_open = [OBJECT_PREFIX, ADVISORY_PREFIX].iter().any(|open| subject.starts_with(open));
            if is_reserved(pattern.as_str()) && !is_open && self.bucket().is_none() {
                return Err(ApiError::stream_config(unsupported(&format!("subjects: storing {subject}"))));
            }
            match patterns.iter().position(|earlier| overlaps(earlier, &pattern)).map(|at| &self.subjects[at]) {
                Some(same) if same == subject => return Err(ApiError::stream_config("duplicate subjects detected")),
                Some(other) => {
                    return Err(ApiError::stream_config(format!("subject {other:?} overlaps with {subject:?}")));
                }
                None => patterns.push(pattern),
            }
        }
        Ok(patterns)
    }

    /// Whether both describe the same stream, whichever release has created it.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        *self == Self { allow_atomic: self.allow_atomic, dedups_sources: self.dedups_sources, ..other.clone() }
    }

    /// Checks that a stream with these settings may get new ones.
    pub(crate) fn check_update(&self, new: &Self) -> Result<(), ApiError> {
        let has_other_mirror = new.mirror.is_some() && new.mirror != self.mirror;
        check(&[(has_other_mirror, 10_055, "stream mirror configuration can not be updated")], 400)?;

        let is_queue = |config: &Self| config.retention == Retention::WorkQueue;
        let only_copies = self.subjects.is_empty();
        let changes = [
            (self.storage != new.storage, "change storage type"),
            (is_queue(self) != is_queue(new), "change retention policy to/from workqueue"),
            (self.sealed && !new.sealed, "unseal a sealed stream"),
            (self.deny_delete && !new.deny_delete, "cancel deny message deletes"),
            (self.deny_purge && !new.deny_purge, "cancel deny purge"),
            (self.persist_mode != new.persist_mode, "change persist mode"),
            (!only_copies && self.bucket().is_some() != new.bucket().is_some(), "change the subjects of a bucket"),
        ];
        match changes.iter().find(|(is_changed, _)| *is_changed) {
            Some((_, change)) => Err(ApiError::stream_config(format!("stream configuration update can not {change}"))),
            None => check(
                &[
                    (self.allow_msg_ttl && !new.allow_msg_ttl, 10_052, "message TTL status can not be disabled"),
                    (
                        self.allow_msg_schedules && !new.allow_msg_schedules,
                        10_052,
                        "message schedules can not be disabled",
                    ),
                ],
                500,
            ),
        }
    }

    /// The names that the stream may get, the usual one first.
    pub fn names(&self) -> Vec<String> {
        let skipped = usize::from(self.name.starts_with(BUCKET_PREFIX) && self.bucket().is_none());
        names::candidates(&self.name).into_iter().skip(skipped).collect()
    }

    /// The stream in Sinew's terms, under one of its [names](Self::names).
    pub fn definition(&self, name: &str, exists: bool) -> StreamDefinition {
        let topics = self.subjects.iter().map(|subject| sinew_nats::escape_subject(subject, true));
        let mut config = stream::StreamConfig::new(name, topics);
        (config.keep_count, config.keep_bytes) = (limit(self.max_msgs), limit(self.max_bytes));
        (config.keep, config.keep_last) =
            (limit(self.max_age).map(|_| time::duration(self.max_age)), limit(self.max_msgs_per_subject));
        config.full = if self.discard == Discard::New { WhenFull::Refuse } else { WhenFull::DropOldest };
        config.dedup = time::duration(self.duplicate_window);
        if self.bucket().is_some() {
            (config.kind, config.keep_last) = (StreamKind::Bucket, config.keep_last.or(Some(u64::MAX)));
        }
        let small = |value| limit(value).map(|value| u32::try_from(value).unwrap_or(u32::MAX));
        let rules = StreamRules {
            alias: self.name.clone(),
            retention: match self.retention {
                Retention::Limits => stream::Retention::Limits,
                Retention::Interest => stream::Retention::Interest,
                Retention::WorkQueue => stream::Retention::WorkQueue,
            },
            max_consumers: small(self.max_consumers),
            max_message_bytes: small(self.max_msg_size),
            sealed: self.sealed,
            deny_delete: self.deny_delete,
            deny_purge: self.deny_purge,
            allow_rollup: self.allow_rollup_hdrs,
            allow_ttl: self.allow_msg_ttl,
            allow_direct: self.allow_direct,
            no_ack: self.no_ack,
            importing: false,
            marker_ttl_ms: time::millis(self.subject_delete_marker_ttl),
            notes: serde_json::to_string(&Self { subjects: Vec::new(), ..self.clone() }).unwrap_or_default(),
        };
        StreamDefinition { config, rules, exists, next_seq: if exists { 0 } else { self.first_seq } }
    }

    /// The settings of a stream, which Sinew's own tools may have made or changed.
    pub fn of(stream: &StreamDetails) -> Self {
        let config = &stream.config;
        let noted = Self::noted(stream);
        Self {
            name: names::alias(stream),
            subjects: match &noted {
                Some(noted) if noted.tells_subjects() => noted.subjects.clone(),
                _ => config.topics.iter().map(|topic| names::subject(topic)).collect(),
            },
            max_msgs: or_unlimited(config.keep_count),
            max_bytes: or_unlimited(config.keep_bytes),
            max_age: config.keep.map_or(0, time::nanos),
            max_msgs_per_subject: or_unlimited(config.keep_last.filter(|last| *last < u64::MAX)),
            discard: if config.full == WhenFull::Refuse { Discard::New } else { Discard::Old },
            duplicate_window: time::nanos(config.dedup),
            dedups_sources: noted.as_ref().is_some_and(|noted| noted.duplicate_window == WINDOW_FOR_SOURCES),
            no_ack: stream.rules.as_ref().is_some_and(|rules| rules.no_ack),
            ..noted.unwrap_or_else(|| Self {
                retention: if config.kind == StreamKind::Queue { Retention::WorkQueue } else { Retention::Limits },
                max_consumers: -1,
                max_msg_size: -1,
                num_replicas: 1,
                allow_direct: true,
                allow_rollup_hdrs: config.kind == StreamKind::Bucket,
                allow_msg_ttl: true,
                ..Self::default()
            })
        }
    }
}
