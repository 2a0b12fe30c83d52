//! Checks a client's permissions for requests, and removes what it may not see from responses.

use bytes::BytesMut;
use sinew_access::{Denied, Permit, Verb};
use sinew_stream::parse_patterns;
use sinew_topic::{overlaps, validate_topic};
use sinew_wire::stream::{
    ConsumerRef, DEAD_LETTERS, DEAD_PREFIX, Import, List, Operation, Put, Rejection, Request, Response, Rollup, Scope,
    Start, StreamConfig, StreamDefinition, TopicQuery, Which, check_name,
};

use super::errand::Answer;

/// The name for which `sinew store` needs the permission `manage`. The pattern `>` does not match it.
const STORE: &str = "$store";

fn denied(Denied(reason): Denied) -> Rejection {
    Rejection::Denied(reason)
}

/// Also validates the names in the request.
pub(super) fn check_request(permit: &Permit, request: &Request) -> Result<(), Rejection> {
    match request {
        Request::Write(_, operation) => check_operation(permit, operation),
        Request::Fetch(fetch) | Request::FetchPages(fetch, _) => check_patterns(permit, &fetch.topics, false),
        Request::Select(scope, _) | Request::Topics(scope, _) => check_patterns(permit, &scope.topics, false),
        Request::Scan(scan) => check_patterns(permit, &scan.scope.topics, false),
        Request::Pull(pull) => check_consumer(permit, &pull.consumer),
        Request::Jobs(query) => check_consumer(permit, &query.consumer),
        Request::Get { topic, .. } => check_topic(permit, Verb::Subscribe, topic),
        Request::List(list) | Request::StreamDetails { list, .. } | Request::Copies(list) => {
            list.name.as_deref().map_or(Ok(()), check_name)
        }
        Request::Consumers { stream, .. } | Request::ConsumerDetails { stream, .. } => check_name(stream),
        Request::Prepare { stream, replicas: 0 | 1, without } if without.is_empty() => check_manage(permit, stream),
        // Replicas belong to the whole realm.
        Request::Prepare { .. } | Request::Store => permit.check(Verb::Manage, STORE).map_err(denied),
    }
}

/// The number of a `Prepare` that counts. Anyone may ask for one replica, but only an operator keeps the realm at one.
pub(super) fn allowed_replicas(permit: &Permit, asked: u8) -> u8 {
    if asked == 1 && !permit.may(Verb::Manage, STORE) { 0 } else { asked }
}

pub(super) fn check_operation(permit: &Permit, operation: &Operation) -> Result<(), Rejection> {
    match operation {
        Operation::Append(append) | Operation::Put(append, _) if append.topic.starts_with(DEAD_PREFIX) => {
            Err(Rejection::Denied("only consumers add dead letters".to_owned()))
        }
        Operation::Append(append) => check_topic(permit, Verb::Publish, &append.topic),
        Operation::Put(append, put) => check_put(permit, &append.topic, put),
        Operation::Clear(purge)
            if purge.is_of_one_topic() && purge.scope.topics.iter().all(|topic| permit.may(Verb::Publish, topic)) =>
        {
            Ok(())
        }
        Operation::Define(definition) => check_definition(permit, definition),
        Operation::DefineConsumer(consumer, definition) => {
            check_consumer(permit, consumer)?;
            definition.replaces.iter().try_for_each(|topics| check_patterns(permit, topics, true))
        }
        Operation::Dismiss(consumer) | Operation::Return { consumer, .. } => check_consumer(permit, consumer),
        Operation::Create(config) | Operation::Update(config) => check_config(permit, config),
        // A copy sends the stream's messages out of the realm, or fills it with those of another.
        Operation::SetCopy { stream, .. } => {
            check_manage(permit, stream).and_then(|()| permit.check(Verb::Manage, STORE).map_err(denied))
        }
        Operation::Fail { consumer, .. } | Operation::Order(consumer, _) => check_consumer(permit, consumer),
        Operation::Import(import) => check_import(permit, import),
        Operation::Remove(stream) => check_manage(permit, stream),
        Operation::RemoveConsumer { stream, name } => check_name(name).and_then(|()| check_manage(permit, stream)),
        Operation::Purge(purge) | Operation::Clear(purge) => check_purge(permit, &purge.scope),
        Operation::Consume { start: Start::Last, .. } => Err(Rejection::consumer_from_last()),
        Operation::Consume { consumer, .. } | Operation::Ack { consumer, .. } | Operation::Release { consumer, .. } => {
            check_consumer(permit, consumer)
        }
    }
}

fn check_put(permit: &Permit, topic: &str, put: &Put) -> Result<(), Rejection> {
    check_topic(permit, Verb::Publish, topic)?;
    if let Some((pattern, _)) = put.if_last_on.as_ref().filter(|(pattern, _)| pattern != topic) {
        check_patterns(permit, std::slice::from_ref(pattern), true)?;
    }
    match &put.rollup {
        Some(Rollup::Stream(stream)) => check_manage(permit, stream),
        _ => Ok(()),
    }
}

/// An import names the publishers and times of its messages, so it is for those who could also restore a backup.
fn check_import(permit: &Permit, import: &Import) -> Result<(), Rejection> {
    permit.check(Verb::Manage, STORE).map_err(denied)?;
    check_manage(permit, &import.stream)?;

    let Some(message) = &import.message else { return Ok(()) };
    let topic = &message.label.topic;
    match (message.label.source.as_deref(), topic.starts_with(DEAD_PREFIX)) {
        (None, false) => check_topic(permit, Verb::Publish, topic),
        // A requeue publishes it there.
        (Some((original, 1..)), true) if validate_topic(topic).is_ok() => check_topic(permit, Verb::Publish, original),
        _ => Err(Rejection::Invalid("the dead letter is malformed".to_owned())),
    }
}

/// NATS clients find a stream by its alias, so that name needs the permission too.
fn check_definition(
    permit: &Permit,
    StreamDefinition { config, rules, .. }: &StreamDefinition,
) -> Result<(), Rejection> {
    check_config(permit, config)?;
    let is_own = rules.alias == config.name || rules.alias.strip_prefix("KV_") == Some(&config.name);
    if is_own { Ok(()) } else { check_manage(permit, &rules.alias) }
}

fn check_manage(permit: &Permit, stream: &str) -> Result<(), Rejection> {
    check_name(stream)?;
    permit.check(Verb::Manage, stream).map_err(denied)
}

/// Whoever manages a stream may also remove its dead letters.
fn check_purge(permit: &Permit, scope: &Scope) -> Result<(), Rejection> {
    parse_patterns(&scope.topics)?;
    if scope.stream != DEAD_LETTERS || !scope.filtered || permit.may(Verb::Manage, DEAD_LETTERS) {
        return check_manage(permit, &scope.stream);
    }
    scope.topics.iter().try_for_each(|pattern| {
        let source = pattern.strip_prefix(DEAD_PREFIX).and_then(|rest| rest.split('.').next());
        check_manage(permit, source.filter(|name| check_name(name).is_ok()).unwrap_or(DEAD_LETTERS))
    })
}

/// A stream receives every message on its topics, so no `deny` may overlap them.
fn check_config(permit: &Permit, config: &StreamConfig) -> Result<(), Rejection> {
    check_manage(permit, &config.name)?;
    let name = &config.name;
    let own = [format!("$kv.{name}.>"), format!("$queue.{name}.>"), format!("{DEAD_PREFIX}>")];
    // The state accepts each of these only for its kind of stream.
    for pattern in
        parse_patterns(&config.topics)?.iter().filter(|pattern| !own.iter().any(|own| own == pattern.as_str()))
    {
        permit.check_subscription(pattern, true).map_err(|Denied(reason)| {
            Rejection::Denied(format!("storing {pattern} needs the permission to subscribe to all of it: {reason}"))
        })?;
    }
    Ok(())
}

pub(super) fn check_topic(permit: &Permit, verb: Verb, topic: &str) -> Result<(), Rejection> {
    validate_topic(topic).map_err(|error| Rejection::Invalid(format!("invalid topic: {error}")))?;
    permit.check(verb, topic).map_err(denied)
}

/// A worker may be given any message of its consumer, so the rules of queue groups apply.
fn check_consumer(permit: &Permit, consumer: &ConsumerRef) -> Result<(), Rejection> {
    check_name(&consumer.stream)?;
    check_name(&consumer.name)?;
    check_patterns(permit, &consumer.topics, true)
}

fn check_patterns(permit: &Permit, patterns: &[String], as_group: bool) -> Result<(), Rejection> {
    parse_patterns(patterns)?
        .iter()
        .try_for_each(|pattern| permit.check_subscription(pattern, as_group).map_err(denied))
}

/// Returns a request to make in place of answering, if the answer could only tell the client to continue at a topic that
/// it may not see.
pub(super) fn filter_answer(
    permit: &Permit,
    request: &Request,
    answer: &mut Answer,
) -> Result<Option<Request>, Rejection> {
    if permit.is_unrestricted() {
        return Ok(None);
    }
    match (&mut answer.response, request) {
        (Response::Page(page) | Response::Counted(page, _), _) => {
            let (mut allowed, rest) = (BytesMut::new(), &mut answer.entries);
            let found = page.runs.first().map(|run| run.first_seq);
            page.runs.retain(|run| {
                let entries = rest.split_to(rest.len().min(run.bytes as usize));
                // A dead letter has the content of its original, so it needs the permission for both topics.
                let mut topics = run.label.source.iter().map(|source| &source.0).chain([&run.label.topic]);
                topics
                    .all(|topic| permit.may(Verb::Subscribe, topic))
                    .then(|| allowed.extend_from_slice(&entries))
                    .is_some()
            });
            answer.entries = allowed.freeze();
            if let (Request::Select(_, Which::Last(_)), Some(hidden), []) = (request, found, page.runs.as_slice()) {
                (page.next, page.at_end) = (hidden.saturating_sub(1), hidden <= 1);
            }
        }
        (Response::Topics(rows, next), Request::Topics(scope, query)) => {
            rows.retain(|row| permit.may(Verb::Subscribe, &row.topic));
            if let Some(hidden) = next.take_if(|(topic, _)| !permit.may(Verb::Subscribe, topic)) {
                let Some(last) = rows.last() else {
                    let query = TopicQuery { after: Some(hidden), ..*query };
                    return Ok(Some(Request::Topics(scope.clone(), query)));
                };
                *next = Some((last.topic.clone(), u64::MAX));
            }
        }
        (Response::Streams(streams, _), Request::List(list)) => {
            filter_streams(permit, list, streams, |stream| &stream.config)?
        }
        (Response::Copies(copies, _), Request::Copies(list)) => {
            filter_streams(permit, list, copies, |copy| &copy.stream.config)?;
        }
        (Response::StreamDetails(streams, _), Request::StreamDetails { list, .. }) => {
            filter_streams(permit, list, streams, |stream| &stream.config)?;
        }
        (Response::Consumers(stream, ..), _) if !may_see(permit, &stream.config) => {
            check_patterns(permit, &stream.config.topics, false)?
        }
        (Response::ConsumerDetails(stream, ..), _) if !may_see(permit, &stream.config) => {
            check_patterns(permit, &stream.config.topics, false)?
        }
        _ => {}
    }
    Ok(None)
}

/// A client that has asked for certain streams, and may see none of them, is told why.
fn filter_streams<T>(
    permit: &Permit,
    list: &List,
    streams: &mut Vec<T>,
    config: fn(&T) -> &StreamConfig,
) -> Result<(), Rejection> {
    let is_visible = |stream: &T| may_see(permit, config(stream));
    match streams.first() {
        Some(first) if (list.name.is_some() || list.pattern.is_some()) && !streams.iter().any(is_visible) => {
            check_patterns(permit, &config(first).topics, false)
        }
        _ => {
            streams.retain(is_visible);
            Ok(())
        }
    }
}

/// Whether the client may manage the stream, or use some of its topics.
fn may_see(permit: &Permit, config: &StreamConfig) -> bool {
    let (permissions, topics) = (permit.permissions(), parse_patterns(&config.topics).unwrap_or_default());
    let mut allowed = permissions.allowed(Verb::Subscribe).chain(permissions.allowed(Verb::Publish));
    permit.may(Verb::Manage, &config.name)
        || allowed.any(|(_, pattern)| topics.iter().any(|topic| overlaps(pattern, topic)))
}
