//! Creates, changes, describes and removes consumers.

use std::sync::Arc;
use std::time::Duration;

use rand::distr::{Alphanumeric, SampleString};
use serde::Deserialize;
use serde_json::{Value, json};
use sinew_access::Verb;
use sinew_topic::Topic;
use sinew_wire::Cause;
use sinew_wire::stream::{
    Breach, ConsumerDefinition, ConsumerDetails, Mark, Operation, Push, Rejection, Start, StreamDetails, Which,
};
use tokio::time::{Instant, sleep, timeout_at};

use super::call::{ATTEMPTS, Answer, Call, ListRequest, Listing, success};
use super::unacknowledged::{Placed, place};
use crate::deliver::Reader;
use crate::format::consumer::ConsumerConfig;
use crate::format::error::{ApiError, check, unsupported};
use crate::format::stream::{Retention, StreamConfig};
use crate::format::subject::{ConsumerName, NewConsumer};
use crate::format::{json, names, time};
use crate::log::{PAUSE, scope_in};

/// How long a description waits for a new consumer to count its messages.
const COUNTING: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    #[default]
    #[serde(rename = "")]
    Either,
    Create,
    Update,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct CreateRequest {
    stream_name: String,
    config: json::Object,
    action: Action,
    pedantic: bool,
}

enum Found {
    Reader(Arc<Reader>),
    Stored(Box<ConsumerDetails>),
}

impl Found {
    fn config(&self) -> ConsumerConfig {
        match self {
            Self::Reader(reader) => reader.config(),
            Self::Stored(consumer) => ConsumerConfig::of(consumer),
        }
    }

    /// Whether Sinew's own tools have made it, and no NATS client has changed it.
    fn lacks_rules(&self) -> bool {
        matches!(self, Self::Stored(consumer) if consumer.rules.is_none())
    }
}

async fn find(call: &Call<'_>, alias: &str, name: &str) -> Result<(StreamDetails, Option<Found>), Rejection> {
    let (stream, consumer) = call.log.consumer(alias, name).await?;
    let found = consumer
        .map(Box::new)
        .map(Found::Stored)
        .or_else(|| call.shared.consumers.reader(stream.id, name).map(Found::Reader));
    Ok((stream, found))
}

/// Checks the request against its subject, and gives the consumer a name. Also returns whether it is pedantic.
fn parse(payload: &[u8], new: NewConsumer<'_>) -> Result<(ConsumerConfig, Action, bool), ApiError> {
    let CreateRequest { stream_name, config, action, pedantic } = json::parse(payload)?;
    let mut config = ConsumerConfig::parse(config)?;
    let (durable, has_filter) = (&config.durable_name, new.filter.is_some());
    let rules = [
        (stream_name != new.stream, 10_056, "stream name in subject does not match request"),
        (
            new.must_be_durable && durable.is_empty(),
            10_018,
            "consumer expected to be durable but a durable name was not set",
        ),
        (
            new.name.is_none() && !durable.is_empty(),
            10_020,
            "consumer expected to be ephemeral but a durable name was set in request",
        ),
        (
            !durable.is_empty() && new.name != Some(durable),
            10_017,
            "consumer name in subject does not match durable name in request",
        ),
        (
            has_filter && !config.filter_subjects.is_empty(),
            10_137,
            "consumer with multiple subject filters cannot use subject based API",
        ),
        (
            has_filter && new.filter != Some(&config.filter_subject),
            10_131,
            "Consumer create request did not match filtered subject from create subject",
        ),
    ];
    check(&rules, 400)?;
    config.name = match new.name {
        Some(name) => name.to_owned(),
        None if config.name.is_empty() => Alphanumeric.sample_string(&mut rand::rng(), 12),
        None => config.name,
    };
    Ok((config, action, pedantic))
}

pub(super) async fn create(call: &Call<'_>, new: NewConsumer<'_>) -> Answer {
    let (asked, action, pedantic) = parse(call.payload, new)?;
    call.check_replicas(asked.num_replicas)?;
    for _ in 0..ATTEMPTS {
        let (stream, found) = find(call, new.stream, &asked.name).await?;
        let settings = StreamConfig::of(&stream);
        if pedantic {
            asked.check_pedantically(&settings)?;
        }
        let mut config = asked.clone().complete(&settings)?;
        if let Some(found) = &found {
            // An application that declares its consumer again must not end the operator's pause.
            config.pause_until = found.config().pause_until;
        }
        check_cycle(&settings, &config)?;
        let is_done = match found {
            None if action == Action::Update => return Err(ApiError::invalid(10_149, "consumer does not exist")),
            None if !config.needs_acks()
                && config.durable_name.is_empty()
                && config.paused_until().is_none()
                && settings.retention == Retention::Limits =>
            {
                let start = start_of(call, &stream, &config).await?;
                match place(call, &stream, &config, start).await? {
                    Placed::OnNode => return add_reader(call, &stream, &settings, config, start).await,
                    Placed::InLog => true,
                    Placed::ByAnother => false,
                }
            }
            None => {
                let definition = config.definition(start_of(call, &stream, &config).await?);
                define(call, &stream, &config, definition).await?
            }
            Some(found) if found.config() == config => true,
            Some(found) if action == Action::Create && !found.lacks_rules() => {
                return Err(ApiError::invalid(10_148, "consumer already exists"));
            }
            Some(found) => update(call, &stream, found, config).await?,
        };
        if is_done {
            return info(call, new.stream, &asked.name).await;
        }
    }
    Err(ApiError::consumer_config("other clients keep changing the consumer"))
}

fn check_cycle(stream: &StreamConfig, config: &ConsumerConfig) -> Result<(), ApiError> {
    let stores = |push: Push| {
        stream.subjects.iter().any(|subject| names::pattern(subject).is_ok_and(|topic| topic.matches(&push.topic)))
    };
    check(&[(config.push().is_some_and(stores), 10_081, "consumer deliver subject forms a cycle")], 400)
}

async fn start_of(call: &Call<'_>, stream: &StreamDetails, config: &ConsumerConfig) -> Result<Start, Rejection> {
    if let Some(start) = config.start() {
        return Ok(start);
    }
    // Only its number is needed, so it must not fail for its arrays.
    let store = call.log.store.reading_arrays(true);
    let last = store.select(scope_in(stream, config.filter()), Which::Last(stream.last.0)).await?;
    Ok(Start::Seq(last.map_or(stream.last.0 + 1, |message| message.seq)))
}

async fn add_reader(
    call: &Call<'_>,
    stream: &StreamDetails,
    settings: &StreamConfig,
    config: ConsumerConfig,
    start: Start,
) -> Answer {
    let count = || stream.consumers as usize + call.shared.consumers.readers_of(stream.id).len();
    if json::limit(settings.max_consumers).is_some_and(|max| count() as u64 >= max) {
        return Err(ApiError::too_many_consumers());
    }
    let push = config.push();
    let reader = Reader::open(call.log, stream, config, start).await?;
    let reader = call.shared.consumers.add_reader(reader, call.log.store.permit())?;
    call.port.note_reader(reader.stream_id, &reader.name, &reader.removed);
    let description = describe_reader(call, &reader);
    if let Some(push) = push {
        call.shared.bindings.add_reader(
            ConsumerName::new(&reader.stream, &reader.name),
            push,
            reader.removed.clone().cancelled_owned(),
        );
    }
    Ok(description)
}

async fn update(
    call: &Call<'_>,
    stream: &StreamDetails,
    found: Found,
    config: ConsumerConfig,
) -> Result<bool, ApiError> {
    let old = found.config();
    // Where a consumer of Sinew's own tools has started is not known, and no longer matters.
    if !(found.lacks_rules() && config.needs_acks()) {
        old.check_update(&config)?;
    }
    let has_moved = old.push().map(|push| push.topic) != config.push().map(|push| push.topic);
    if has_moved && (is_bound(call, &old) || matches!(found, Found::Reader(_))) {
        return Err(ApiError::invalid(10_013, "consumer name already in use"));
    }
    let config = match &found {
        Found::Stored(consumer) => config.continuing(ConsumerConfig::earlier_deliveries(consumer)),
        Found::Reader(_) => config,
    };
    let Found::Reader(reader) = found else {
        let definition =
            ConsumerDefinition { replaces: Some(old.reference(stream).topics), ..config.definition(Start::New) };
        return define(call, stream, &config, definition).await;
    };
    reader.check_permission(call.log).await?;
    reader.reconfigure(stream, config);
    call.port.reconfigured.send_replace(());
    Ok(true)
}

/// Returns `false` if another client was faster.
async fn define(
    call: &Call<'_>,
    stream: &StreamDetails,
    config: &ConsumerConfig,
    definition: ConsumerDefinition,
) -> Result<bool, ApiError> {
    let is_filtered = definition.filtered;
    match call.log.store.execute(config.operation(stream, definition)).await {
        Ok(_) => {}
        Err(Rejection::Conflict(_) | Rejection::NoSuchConsumer(_)) => return Ok(false),
        Err(rejection) if !is_filtered && rejection.cause() == Some(Cause::Breach(Breach::SharedTopics)) => {
            return Err(ApiError::invalid(10_099, "multiple non-filtered consumers not allowed on workqueue stream"));
        }
        Err(rejection) => return Err(rejection.into()),
    }
    call.port.reconfigured.send_replace(());
    Ok(true)
}

pub(super) async fn pause(call: &Call<'_>, alias: &str, name: &str) -> Answer {
    #[derive(Default, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct PauseRequest {
        pause_until: Option<String>,
    }
    let PauseRequest { pause_until } = json::parse(call.payload)?;

    let (stream, found) = find(call, alias, name).await?;
    let found = found.ok_or_else(ApiError::no_consumer)?;
    if matches!(found, Found::Reader(_)) {
        return Err(ApiError::invalid(10_003, unsupported("a pause of an ordered consumer or a watch")));
    }

    let mut config = found.config();
    config.pause(pause_until.as_deref())?;
    let mut answer = json!({ "paused": false, "pause_until": pause_until.as_deref().unwrap_or(time::NEVER) });
    add_pause(&config, &mut answer);

    let is_done = config == found.config() || update(call, &stream, found, config).await?;
    if is_done { Ok(answer) } else { Err(ApiError::consumer_config("another client has just changed the consumer")) }
}

fn add_pause(config: &ConsumerConfig, answer: &mut Value) {
    if let Some(until) = config.paused_until() {
        answer["paused"] = true.into();
        answer["pause_remaining"] = time::nanos(Duration::from_millis(until.saturating_sub(time::now_ms()))).into();
    }
}

pub(super) async fn delete(call: &Call<'_>, alias: &str, name: &str) -> Answer {
    let (stream, found) = find(call, alias, name).await?;
    match found.ok_or_else(ApiError::no_consumer)? {
        Found::Reader(reader) => {
            reader.check_permission(call.log).await?;
            call.shared.consumers.remove_reader(&reader);
        }
        Found::Stored(consumer) => {
            let removal = Operation::RemoveConsumer { stream: stream.config.name.clone(), name: name.to_owned() };
            let may_manage = call.log.store.permit().may(Verb::Manage, &stream.config.name);
            let is_own = !may_manage && consumer.rules.as_ref().is_some_and(|rules| rules.ephemeral);
            call.log
                .store
                .execute(if is_own {
                    Operation::Dismiss(ConsumerConfig::of(&consumer).reference(&stream))
                } else {
                    removal
                })
                .await?;
        }
    }
    call.port.reconfigured.send_replace(());
    Ok(success())
}

pub(super) async fn info(call: &Call<'_>, alias: &str, name: &str) -> Answer {
    let deadline = Instant::now() + COUNTING;
    loop {
        let (stream, found) = find(call, alias, name).await?;
        match found.ok_or_else(ApiError::no_consumer)? {
            Found::Stored(consumer) if consumer.is_counting && Instant::now() < deadline => sleep(PAUSE).await,
            Found::Stored(consumer) => {
                return Ok(describe(call, alias, stream.id, &ConsumerConfig::of(&consumer), &consumer));
            }
            Found::Reader(reader) => {
                reader.recount(call.log).await?;
                return Ok(describe_reader(call, &reader));
            }
        }
    }
}

pub(super) async fn list(call: &Call<'_>, alias: &str, names_only: bool) -> Answer {
    let (ListRequest { offset, .. }, stream) = (json::parse(call.payload)?, call.log.stream(alias).await?);
    let mut listing = Listing::new(offset, names_only);
    let row = |consumer: &ConsumerDetails| match names_only {
        true => Value::from(consumer.config.name.as_str()),
        false => describe(call, alias, stream.id, &ConsumerConfig::of(consumer), consumer),
    };
    listing.add_consumers(call, &stream, row).await?;

    let deadline = Instant::now() + COUNTING;
    for reader in call.shared.consumers.readers_of(stream.id) {
        if !names_only && listing.keeps_next() && reader.is_open_to(call.log) && Instant::now() < deadline {
            let _stale = timeout_at(deadline, reader.recount(call.log)).await;
        }
        listing.add(|| if names_only { reader.name.as_str().into() } else { describe_reader(call, &reader) });
    }
    Ok(listing.finish("consumers"))
}

/// Whether anyone in the realm subscribes to the consumer's deliver subject, by that very name.
fn is_bound(call: &Call<'_>, config: &ConsumerConfig) -> bool {
    config
        .push()
        .and_then(|push| Topic::parse(&push.topic).ok())
        .is_some_and(|topic| call.shared.pubsub.is_wanted_by_name(&topic))
}

fn describe_reader(call: &Call<'_>, reader: &Reader) -> Value {
    let position = reader.position();
    let details = ConsumerDetails {
        config: sinew_wire::stream::ConsumerConfig::new(&reader.name),
        rules: None,
        created_ms: reader.created_ms,
        delivered: position.delivered,
        acknowledged: position.delivered,
        unacknowledged: 0,
        redelivered: 0,
        undelivered: position.pending,
        is_counting: false,
    };
    describe(call, &reader.stream, reader.stream_id, &reader.config(), &details)
}

fn describe(
    call: &Call<'_>,
    alias: &str,
    stream_id: u64,
    config: &ConsumerConfig,
    consumer: &ConsumerDetails,
) -> Value {
    let earlier = ConsumerConfig::earlier_deliveries(consumer);
    let numbers = |mark: Mark| json!({ "consumer_seq": earlier + mark.delivery, "stream_seq": mark.seq });
    let mut info = json!({
        "stream_name": alias,
        "name": config.name,
        "created": time::text(consumer.created_ms),
        "config": config,
        "delivered": numbers(consumer.delivered),
        "ack_floor": numbers(consumer.acknowledged),
        "num_ack_pending": consumer.unacknowledged,
        "num_redelivered": consumer.redelivered,
        "num_waiting": call.shared.consumers.waiting(stream_id, &config.name),
        "num_pending": consumer.undelivered,
        "ts": time::text(time::now_ms()),
    });
    add_pause(config, &mut info);
    if is_bound(call, config) {
        info["push_bound"] = true.into();
    }
    info
}
