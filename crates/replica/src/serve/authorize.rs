//! Checks a client's permissions for requests, and removes what it may not see from responses.

use bytes::BytesMut;
use sinew_access::{Denied, Permit, Verb};
use sinew_stream::parse_patterns;
use sinew_topic::{is_reserved, overlaps, validate_topic};
use sinew_wire::stream::{
    ConsumerRef, DEAD_PREFIX, Operation, Rejection, Request, Response, StreamConfig, StreamInfo, check_name,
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
        Request::Fetch(fetch) => check_patterns(permit, &fetch.topics, false),
        Request::Select(scope, _) | Request::Topics(scope, _) => check_patterns(permit, &scope.topics, true),
        Request::Pull(pull) => check_consumer(permit, &pull.consumer),
        Request::Get { topic, .. } => check_topic(permit, Verb::Subscribe, topic),
        Request::List(list) => list.name.as_deref().map_or(Ok(()), check_name),
        Request::Consumers { stream, .. } => check_name(stream),
        Request::Prepare { stream, replicas: 0 | 1, without } if without.is_empty() => check_manage(permit, stream),
        // Replicas belong to the whole realm.
        Request::Prepare { .. } | Request::Store => permit.check(Verb::Manage, STORE).map_err(denied),
    }
}

fn check_operation(permit: &Permit, operation: &Operation) -> Result<(), Rejection> {
    match operation {
        Operation::Append(append) if append.topic.starts_with(DEAD_PREFIX) => {
            Err(Rejection::Denied("only consumers add dead letters".to_owned()))
        }
        Operation::Append(append) => check_topic(permit, Verb::Publish, &append.topic),
        Operation::Create(config) | Operation::Update(config) => check_config(permit, config),
        Operation::Purge(purge) => check_manage(permit, &purge.scope.stream),
        Operation::Remove(stream) => check_manage(permit, stream),
        Operation::RemoveConsumer { stream, name } => check_name(name).and_then(|()| check_manage(permit, stream)),
        Operation::Consume { consumer, .. } | Operation::Ack { consumer, .. } | Operation::Release { consumer, .. } => {
            check_consumer(permit, consumer)
        }
    }
}

fn check_manage(permit: &Permit, stream: &str) -> Result<(), Rejection> {
    check_name(stream)?;
    permit.check(Verb::Manage, stream).map_err(denied)
}

/// A stream receives every message on its topics, so no `deny` may overlap them.
fn check_config(permit: &Permit, config: &StreamConfig) -> Result<(), Rejection> {
    check_manage(permit, &config.name)?;
    // The state accepts reserved topics only if they follow from the name, as those of buckets and queues do.
    for pattern in parse_patterns(&config.topics)?.iter().filter(|pattern| !is_reserved(pattern.as_str())) {
        permit.check_subscription(pattern, true).map_err(|Denied(reason)| {
            Rejection::Denied(format!("storing {pattern} needs the permission to subscribe to all of it: {reason}"))
        })?;
    }
    Ok(())
}

fn check_topic(permit: &Permit, verb: Verb, topic: &str) -> Result<(), Rejection> {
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

pub(super) fn filter_answer(permit: &Permit, request: &Request, answer: &mut Answer) -> Result<(), Rejection> {
    if permit.is_unrestricted() {
        return Ok(());
    }
    match (&mut answer.response, request) {
        (Response::Page(page), _) => {
            let (mut allowed, rest) = (BytesMut::new(), &mut answer.entries);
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
        }
        (Response::Streams(streams, _), Request::List(list)) if list.name.is_none() && list.pattern.is_none() => {
            streams.retain(|stream| may_see(permit, stream));
        }
        (Response::Streams(streams, _), _) => match streams.first() {
            Some(first) if !streams.iter().any(|stream| may_see(permit, stream)) => {
                check_patterns(permit, &first.config.topics, false)?
            }
            _ => streams.retain(|stream| may_see(permit, stream)),
        },
        (Response::Consumers(stream, ..), _) if !may_see(permit, stream) => {
            check_patterns(permit, &stream.config.topics, false)?
        }
        _ => {}
    }
    Ok(())
}

/// Whether the client may manage the stream, or use some of its topics.
fn may_see(permit: &Permit, stream: &StreamInfo) -> bool {
    let (permissions, topics) = (permit.permissions(), parse_patterns(&stream.config.topics).unwrap_or_default());
    let mut allowed = permissions.allowed(Verb::Subscribe).chain(permissions.allowed(Verb::Publish));
    permit.may(Verb::Manage, &stream.config.name)
        || allowed.any(|(_, pattern)| topics.iter().any(|topic| overlaps(pattern, topic)))
}
