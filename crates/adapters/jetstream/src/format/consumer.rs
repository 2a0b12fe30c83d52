//! The settings of a consumer.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use sinew_topic::{Topic, covers};
use sinew_wire::stream::{
    Acks, ConsumerDefinition, ConsumerDetails, ConsumerRef, ConsumerRules, MAX_PATTERNS, Operation, Push, Start,
    StreamDetails, check_name,
};

use super::error::{ApiError, check, unsupported};
use super::json::{self, is_default, limit};
use super::names;
use super::stream::{Retention, StreamConfig};
use super::time::{self, SECOND};

/// The key in the stored metadata for [`ConsumerConfig::continuing`]. Clients can set no key with this prefix, and
/// earlier releases could not read a new field.
const EARLIER_DELIVERIES: &str = "_nats.sinew.earlier_deliveries";

const UNSUPPORTED: [&str; 7] =
    ["priority_groups", "priority_policy", "priority_timeout", "rate_limit_bps", "sample_freq", "direct", "sourcing"];

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum DeliverPolicy {
    #[default]
    #[serde(alias = "undefined")]
    All,
    Last,
    New,
    ByStartSequence,
    ByStartTime,
    LastPerSubject,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum AckPolicy {
    #[default]
    None,
    All,
    Explicit,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ReplayPolicy {
    #[default]
    Instant,
    Original,
}

/// With the names and units of JetStream.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ConsumerConfig {
    /// Empty for an ephemeral consumer.
    #[serde(skip_serializing_if = "is_default")]
    pub durable_name: String,
    /// The consumer's name.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    description: String,
    pub(crate) deliver_policy: DeliverPolicy,
    #[serde(skip_serializing_if = "is_default")]
    opt_start_seq: u64,
    #[serde(skip_serializing_if = "is_default")]
    opt_start_time: Option<String>,
    ack_policy: AckPolicy,
    #[serde(skip_serializing_if = "is_default")]
    ack_wait: i64,
    max_deliver: i64,
    #[serde(skip_serializing_if = "is_default")]
    backoff: Vec<i64>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) filter_subject: String,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) filter_subjects: Vec<String>,
    replay_policy: ReplayPolicy,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) max_waiting: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) max_ack_pending: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) flow_control: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) headers_only: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) max_batch: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) max_expires: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) max_bytes: i64,
    #[serde(skip_serializing_if = "is_default")]
    deliver_subject: String,
    #[serde(skip_serializing_if = "is_default")]
    deliver_group: String,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) idle_heartbeat: i64,
    #[serde(skip_serializing_if = "is_default")]
    inactive_threshold: i64,
    pub(crate) num_replicas: i64,
    #[serde(skip_serializing_if = "is_default")]
    mem_storage: bool,
    #[serde(skip_serializing_if = "is_default")]
    metadata: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) pause_until: Option<String>,
}

impl ConsumerConfig {
    /// Reads the settings of a request.
    pub fn parse(mut request: Map<String, Value>) -> Result<Self, ApiError> {
        let replays = request.get("replay_policy").is_some_and(|policy| policy == "original");
        let by_flow = request.get("ack_policy").is_some_and(|policy| policy == "flow_control");
        let field = json::take_unsupported(&mut request, &UNSUPPORTED);
        match field
            .or_else(|| replays.then_some("replay_policy: original"))
            .or_else(|| by_flow.then_some("ack_policy: flow_control"))
        {
            Some(field) => Err(ApiError::consumer_config(unsupported(field))),
            None => json::fields(request),
        }
    }

    /// Fills in the defaults, and checks the settings against those of the stream.
    pub fn complete(mut self, stream: &StreamConfig) -> Result<Self, ApiError> {
        let or = |value: i64, default| if value > 0 { value } else { default };
        let (acks, limits) = (self.ack_policy != AckPolicy::None, stream.consumer_limits);
        self.max_deliver = or(self.max_deliver, -1);
        self.max_waiting = or(self.max_waiting, if self.is_push() { 0 } else { 512 });
        self.ack_wait =
            self.backoff.first().copied().unwrap_or_else(|| or(self.ack_wait, if acks { 30 * SECOND } else { 0 }));
        if self.max_ack_pending == 0 {
            self.max_ack_pending = or(limits.max_ack_pending, if acks { 1_000 } else { 0 });
        }
        let idle = or(limits.inactive_threshold, if self.durable_name.is_empty() { 5 * SECOND } else { 0 });
        self.inactive_threshold = or(self.inactive_threshold, idle);
        self.opt_start_time.take_if(|start| start == time::NEVER);
        let until = self.pause_until.take();
        self.pause(until.as_deref())?;
        self.metadata.retain(|key, _| !key.starts_with("_nats."));
        check(&[(self.name.contains(['/', '\\']), 10_127, "Consumer name can not contain path separators")], 400)?;
        check_name(&self.name).map_err(|error| ApiError::invalid(10_103, error))?;
        self.check_mode().and_then(|()| self.check_filters()).and_then(|()| self.check_start())?;
        self.check_against(stream).map(|()| self)
    }

    /// Fails where [`ConsumerConfig::complete`] would replace a value that the client may not expect it to.
    pub(crate) fn check_pedantically(&self, stream: &StreamConfig) -> Result<(), ApiError> {
        let (limits, unset) = (stream.consumer_limits, "must be set if it's configured in stream limits");
        let problem = if self.backoff.first().is_some_and(|first| *first != self.ack_wait) {
            "first backoff value has to equal batch AckWait".to_owned()
        } else if self.max_ack_pending == 0 && limits.max_ack_pending > 0 {
            format!("max_ack_pending {unset}")
        } else if self.inactive_threshold == 0 && limits.inactive_threshold > 0 {
            format!("inactive_threshold {unset}")
        } else {
            return Ok(());
        };
        Err(ApiError::invalid(10_157, format!("pedantic mode: {problem}")))
    }

    fn check_mode(&self) -> Result<(), ApiError> {
        let (push, pull, heartbeat) = (self.is_push(), !self.is_push(), self.idle_heartbeat);
        let has_wildcard = self.deliver_subject.split('.').any(|token| matches!(token, "*" | ">"));
        let is_invalid = self.push().is_some_and(|push| Topic::parse(&push.topic).is_err());
        let too_many_backoffs = self.max_deliver > 0 && self.backoff.len() as i64 > self.max_deliver;
        let rules = [
            (self.num_replicas < 0, 10_133, "replicas count cannot be negative"),
            (self.backoff.iter().any(|wait| *wait <= 0), 10_184, "consumer backoff needs to be positive"),
            (too_many_backoffs, 10_116, "max deliver is required to be > length of backoff values"),
            (has_wildcard, 10_079, "consumer deliver subject has wildcards"),
            (
                is_invalid || self.deliver_group.len() > sinew_wire::MAX_GROUP,
                10_112,
                "invalid push consumer deliver subject",
            ),
            (push && self.max_waiting != 0, 10_080, "consumer in push mode can not set max waiting"),
            (
                push && self.max_ack_pending > 0 && !self.needs_acks(),
                10_082,
                "consumer requires ack policy for max ack pending",
            ),
            (push && (1..SECOND / 10).contains(&heartbeat), 10_083, "consumer idle heartbeat needs to be >= 100ms"),
            (pull && heartbeat > 0, 10_088, "consumer idle heartbeat requires a push based consumer"),
            (pull && self.flow_control, 10_089, "consumer flow control requires a push based consumer"),
            (
                (1..SECOND / 1_000).contains(&self.max_expires),
                10_115,
                "consumer max request expires needs to be >= 1ms",
            ),
            (self.flow_control && heartbeat <= 0, 10_108, "consumer with flow control also needs heartbeats"),
        ];
        check(&rules, 400)
    }

    fn check_filters(&self) -> Result<(), ApiError> {
        let has_both = !self.filter_subject.is_empty() && !self.filter_subjects.is_empty();
        let rules = [
            (has_both, 10_136, "consumer cannot have both FilterSubject and FilterSubjects specified"),
            (
                self.filter_subjects.contains(&String::new()),
                10_139,
                "consumer filter in FilterSubjects cannot be empty",
            ),
            (self.filter_subjects.len() > MAX_PATTERNS, 10_003, "filter_subjects has more than 1,024 entries"),
        ];
        check(&rules, 400)?;
        let patterns = self.filters().map(|subject| names::pattern(subject)).collect::<Result<Vec<_>, _>>();
        let patterns = patterns.map_err(|_| ApiError::stream_config("invalid subject"))?;
        let overlap =
            patterns.iter().enumerate().any(|(at, a)| patterns[..at].iter().any(|b| covers(a, b) || covers(b, a)));
        check(&[(overlap, 10_138, "consumer subject filters cannot overlap")], 400)
    }

    fn check_start(&self) -> Result<(), ApiError> {
        use DeliverPolicy::{ByStartSequence, ByStartTime, LastPerSubject};
        let (policy, has_seq, has_time) = (self.deliver_policy, self.opt_start_seq > 0, self.opt_start_time.is_some());
        let problem = match policy {
            ByStartSequence if !has_seq => "start sequence is not set",
            ByStartTime if !has_time => "start time is not set",
            _ if has_seq && policy != ByStartSequence => "start sequence is also set",
            _ if has_time && policy != ByStartTime => "start time is also set",
            LastPerSubject if self.filters().next().is_none() => "filter subject is not set",
            ByStartTime if self.start_time().is_none() => {
                return Err(ApiError::invalid(10_025, "invalid JSON: opt_start_time"));
            }
            _ => return Ok(()),
        };
        let policy = serde_json::json!(policy).as_str().unwrap_or_default().replace('_', " ");
        Err(ApiError::invalid(10_094, format!("consumer delivery policy is deliver {policy}, but optional {problem}")))
    }

    fn check_against(&self, stream: &StreamConfig) -> Result<(), ApiError> {
        let (is_queue, limits) = (stream.retention == Retention::WorkQueue, stream.consumer_limits);
        let exceeds = |value: i64, max: i64| max > 0 && value > max;
        let too_many = format!("consumer max ack pending exceeds system limit of {}", limits.max_ack_pending);
        let too_long = format!("consumer inactive threshold exceeds system limit of {}", limits.inactive_threshold);
        let rules = [
            (self.num_replicas > stream.num_replicas, 10_126, "consumer config replica count exceeds parent stream"),
            (exceeds(self.max_ack_pending, limits.max_ack_pending), 10_121, &too_many),
            (exceeds(self.inactive_threshold, limits.inactive_threshold), 10_153, &too_long),
            (
                is_queue && !self.is_push() && !self.needs_acks(),
                10_084,
                "consumer in pull mode requires explicit ack policy on workqueue stream",
            ),
            (is_queue && self.ack_policy != AckPolicy::Explicit, 10_098, "workqueue stream requires explicit ack"),
            (
                is_queue && self.deliver_policy != DeliverPolicy::All,
                10_101,
                "consumer must be deliver all on workqueue stream",
            ),
        ];
        check(&rules, 400)
    }

    /// Checks that a consumer with these settings may get new ones.
    pub(crate) fn check_update(&self, new: &Self) -> Result<(), ApiError> {
        let changes = [
            (self.deliver_policy != new.deliver_policy, "deliver policy can not be updated"),
            (self.mem_storage != new.mem_storage, "storage type can not be updated"),
            (self.opt_start_seq != new.opt_start_seq, "start sequence can not be updated"),
            (self.start_time() != new.start_time(), "start time can not be updated"),
            (self.ack_policy != new.ack_policy, "ack policy can not be updated"),
            (self.idle_heartbeat != new.idle_heartbeat, "heart beats can not be updated"),
            (self.flow_control != new.flow_control, "flow control can not be updated"),
            (!self.is_push() && new.is_push(), "can not update pull consumer to push based"),
            (self.is_push() && !new.is_push(), "can not update push consumer to pull based"),
            (self.max_waiting != new.max_waiting, "max waiting can not be updated"),
        ];
        check(&changes.map(|(is_changed, text)| (is_changed, 10_012, text)), 500)
    }

    pub(crate) fn filters(&self) -> impl Iterator<Item = &String> {
        self.filter_subjects.iter().chain([&self.filter_subject]).filter(|subject| !subject.is_empty())
    }

    /// The patterns that it receives. Empty for the whole stream, whose topics `>` may not match in Sinew.
    pub(crate) fn filter(&self) -> Vec<String> {
        self.filters()
            .filter(|subject| *subject != ">")
            .map(|subject| sinew_nats::escape_subject(subject, true))
            .collect()
    }

    pub(crate) const fn is_push(&self) -> bool {
        !self.deliver_subject.is_empty()
    }

    pub(crate) fn needs_acks(&self) -> bool {
        self.ack_policy != AckPolicy::None
    }

    /// For one without acknowledgements: whether it has the marks of the clients' ordered consumers and watches, which
    /// they create again when they lose them.
    pub(crate) const fn is_ordered(&self) -> bool {
        self.mem_storage || self.max_deliver == 1
    }

    /// Whether it looks like a listing of keys, which must include those that are replaced meanwhile.
    pub(crate) fn is_listing(&self) -> bool {
        self.deliver_policy == DeliverPolicy::LastPerSubject && (self.headers_only || !self.is_push())
    }

    /// The number at which an ordered consumer goes on. Clients start new ones at 1.
    pub(crate) fn resumes_at(&self) -> Option<u64> {
        match self.start() {
            Some(Start::Seq(from @ 2..)) if self.is_ordered() => Some(from),
            _ => None,
        }
    }

    pub(crate) fn push(&self) -> Option<Push> {
        let group = Some(self.deliver_group.clone()).filter(|group| !group.is_empty());
        self.is_push().then(|| Push { topic: names::topic(&self.deliver_subject), group })
    }

    /// How long it may be unused.
    pub(crate) fn idle(&self) -> Option<Duration> {
        limit(self.inactive_threshold).map(Duration::from_nanos)
    }

    /// The settings with which it outlasts an absence of its client, after this many deliveries.
    pub(crate) fn awaiting_client(self, absence: Duration, deliveries: u64) -> Self {
        // The client of an ordered push silently replaces it when its numbers restart, and so gets a reader again.
        if self.flow_control && self.max_deliver == 1 {
            return Self { inactive_threshold: time::nanos(absence), ..self };
        }
        Self { inactive_threshold: self.inactive_threshold.max(time::nanos(absence)), ..self }.continuing(deliveries)
    }

    /// The settings to store for a consumer that has made deliveries before the log began to count them.
    pub(crate) fn continuing(mut self, deliveries: u64) -> Self {
        if deliveries > 0 {
            self.metadata.insert(EARLIER_DELIVERIES.to_owned(), deliveries.to_string());
        }
        self
    }

    /// What [`ConsumerConfig::continuing`] has noted.
    pub(crate) fn earlier_deliveries(consumer: &ConsumerDetails) -> u64 {
        let noted = Self::noted(consumer).and_then(|noted| noted.metadata.get(EARLIER_DELIVERIES)?.parse().ok());
        noted.unwrap_or(0_u64).min(u64::MAX / 4)
    }

    fn noted(consumer: &ConsumerDetails) -> Option<Self> {
        serde_json::from_str(&consumer.rules.as_ref()?.notes).ok()
    }

    /// Sets the end of its pause, or removes it.
    pub(crate) fn pause(&mut self, until: Option<&str>) -> Result<(), ApiError> {
        let date =
            until.map_or(Some(0), time::parse).ok_or_else(|| ApiError::invalid(10_025, "invalid JSON: pause_until"))?;
        self.pause_until = until.filter(|_| date > 0).map(str::to_owned);
        Ok(())
    }

    /// The end of its pause in milliseconds since 1970, if that is still to come.
    pub(crate) fn paused_until(&self) -> Option<u64> {
        time::parse(self.pause_until.as_ref()?).filter(|until| *until > time::now_ms())
    }

    fn start_time(&self) -> Option<u64> {
        time::parse(self.opt_start_time.as_ref()?)
    }

    /// `None` for the last message that matches, which has to be looked up.
    pub(crate) fn start(&self) -> Option<Start> {
        Some(match self.deliver_policy {
            DeliverPolicy::All => Start::First,
            DeliverPolicy::Last => return None,
            DeliverPolicy::New => Start::New,
            DeliverPolicy::ByStartSequence => Start::Seq(self.opt_start_seq.min(u64::MAX / 4)),
            DeliverPolicy::ByStartTime => Start::TimeMs(self.start_time().unwrap_or(0)),
            DeliverPolicy::LastPerSubject => Start::Last,
        })
    }

    /// Where an imported consumer goes on, given its acknowledgement floor and the time of its creation.
    pub fn resumed(&self, floor: u64, created_ms: u64) -> Start {
        match self.start() {
            _ if floor > 0 => Start::Seq(floor.saturating_add(1)),
            Some(Start::New) => Start::TimeMs(created_ms),
            start => start.unwrap_or(Start::First),
        }
    }

    /// Names the consumer in a stream.
    pub fn reference(&self, stream: &StreamDetails) -> ConsumerRef {
        let topics =
            Some(self.filter()).filter(|filter| !filter.is_empty()).unwrap_or_else(|| stream.config.topics.clone());
        ConsumerRef { stream: stream.config.name.clone(), stream_id: stream.id, name: self.name.clone(), topics }
    }

    /// The write that gives the consumer a [definition](Self::definition), and its pause.
    pub fn operation(&self, stream: &StreamDetails, definition: ConsumerDefinition) -> Operation {
        match self.paused_until() {
            Some(until) => Operation::Pause(self.reference(stream), Box::new(definition), until),
            None => Operation::DefineConsumer(self.reference(stream), Box::new(definition)),
        }
    }

    /// A new consumer in Sinew's terms.
    pub fn definition(&self, start: Start) -> ConsumerDefinition {
        let rules = ConsumerRules {
            acks: match self.ack_policy {
                AckPolicy::None => Acks::None,
                AckPolicy::All => Acks::All,
                AckPolicy::Explicit => Acks::Each,
            },
            max_unacknowledged: limit(self.max_ack_pending).filter(|_| self.needs_acks()),
            backoff_ms: self.backoff.iter().copied().map(time::millis).collect(),
            idle_ms: time::millis(self.inactive_threshold),
            ephemeral: self.durable_name.is_empty(),
            push: self.push(),
            notes: serde_json::to_string(self).unwrap_or_default(),
        };
        ConsumerDefinition {
            filtered: !self.filter().is_empty(),
            start,
            ack_wait: time::duration(self.ack_wait).max(Duration::from_millis(1)),
            max_deliveries: u32::try_from(self.max_deliver).unwrap_or(u32::MAX),
            rules,
            replaces: None,
        }
    }

    /// The settings of a consumer, which Sinew's own tools may have made or changed.
    pub(crate) fn of(consumer: &ConsumerDetails) -> Self {
        let config = &consumer.config;
        let mut shown = Self::noted(consumer).unwrap_or_else(|| {
            let mut filter_subjects: Vec<_> = config.filter.iter().map(|topic| names::subject(topic)).collect();
            Self {
                durable_name: config.name.clone(),
                name: config.name.clone(),
                ack_policy: AckPolicy::Explicit,
                filter_subject: if filter_subjects.len() == 1 { filter_subjects.remove(0) } else { String::new() },
                filter_subjects,
                max_waiting: 512,
                max_ack_pending: 1_000,
                ..Self::default()
            }
        });
        shown.metadata.remove(EARLIER_DELIVERIES);
        if shown.needs_acks() && config.ack_wait > Duration::from_millis(1) {
            shown.ack_wait = time::nanos(config.ack_wait);
        }
        if config.max_deliveries < u32::MAX || shown.max_deliver == 0 {
            shown.max_deliver = config.max_deliveries.into();
        }
        shown
    }
}
