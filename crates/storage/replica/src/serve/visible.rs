//! Removes from responses what a client may not see.

use bytes::BytesMut;
use sinew_access::{Operation as Row, Permit, Target, Verb};
use sinew_stream::parse_patterns;
use sinew_topic::overlaps;
use sinew_wire::stream::{
    List, Rejection, Request, Response, SchedulePage, StreamConfig, StreamKind, TopicQuery, Which,
};

use super::errand::Answer;
use super::failure_texts::{append_concealed, conceal_jobs};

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

    let permissions = permit.permissions();
    let is_worker = matches!(request, Request::Pull(pull) if !permissions.takes_as_reader(&pull.consumer.stream, &pull.consumer.name));
    let may_get = |topic: &str| if is_worker { permissions.may_take(topic) } else { permissions.may_read(topic) };
    match (&mut answer.response, request) {
        (Response::Page(page) | Response::Counted(page, _), _) => {
            let (mut allowed, rest) = (BytesMut::new(), &mut answer.entries);
            let found = page.runs.first().map(|run| run.first_seq);
            page.runs.retain_mut(|run| {
                let entries = rest.split_to(rest.len().min(run.bytes as usize));
                // A dead letter has the content of its original, so it needs the permission for both topics.
                let mut topics = run.label.source.iter().map(|source| &source.0).chain([&run.label.topic]);
                if !topics.all(|topic| may_get(topic)) {
                    return false;
                }

                let start = allowed.len();
                append_concealed(permit, &run.label, &entries, &mut allowed);
                run.bytes = (allowed.len() - start) as u32;
                true
            });
            answer.entries = allowed.freeze();
            let is_search = matches!(request, Request::Select(_, Which::Last(_)));
            if let Some(hidden) = found.filter(|_| is_search && page.at_end && page.runs.is_empty()) {
                (page.next, page.at_end) = (hidden.saturating_sub(1), hidden <= 1);
            }
        }
        (Response::Topics(rows, next), Request::Topics(scope, _) | Request::Keys(scope, _)) => {
            rows.retain(|row| may_get(&row.topic));
            if let Some(hidden) = next.take_if(|(topic, _)| !may_get(topic)) {
                let Some(last) = rows.last() else {
                    let (scope, after) = (scope.clone(), Some(hidden));
                    return Ok(Some(match request {
                        Request::Topics(_, query) => Request::Topics(scope, TopicQuery { after, ..*query }),
                        _ => Request::Keys(scope, after),
                    }));
                };
                *next = Some((last.topic.clone(), u64::MAX));
            }
        }
        (Response::Jobs(page), Request::Jobs(query)) => conceal_jobs(permit, &query.consumer, page),
        (Response::Streams(streams, _), Request::List(list)) => {
            filter_streams(permit, list, streams, |stream| &stream.config)?
        }
        (Response::Copies(copies, _), Request::Copies(list)) => {
            filter_streams(permit, list, copies, |copy| &copy.stream.config)?;
        }
        (Response::StreamDetails(streams, _), Request::StreamDetails { list, .. }) => {
            filter_streams(permit, list, streams, |stream| &stream.config)?;
        }
        (Response::History(info, _), _) if !may_see(permit, &info.stream.config) => {
            explain_hidden(permit, &info.stream.config)?
        }
        (Response::Schedules(page) | Response::OwnedSchedules(page), _) => filter_schedules(permit, page)?,
        (Response::Replies(config, _), _) if !may_see(permit, config) => explain_hidden(permit, config)?,
        (Response::Consumers(stream, ..), _) if !may_see(permit, &stream.config) => {
            explain_hidden(permit, &stream.config)?
        }
        (Response::ConsumerDetails(stream, ..), _) if !may_see(permit, &stream.config) => {
            explain_hidden(permit, &stream.config)?
        }
        _ => {}
    }
    Ok(None)
}

/// A client sees the schedules whose messages it may read. One that manages the stream also sees that the others exist.
fn filter_schedules(permit: &Permit, page: &mut SchedulePage) -> Result<(), Rejection> {
    let SchedulePage { config, schedules, .. } = page;
    let topics = parse_patterns(&config.topics)?;
    let target = Target { topics: &topics, ..Target::stream(&config.name) };
    let may_manage = permit.may(Verb::Manage, &config.name);
    if !may_manage {
        permit.authorize(Row::Read, target)?;
    }

    let permissions = permit.permissions();
    let may_read_stream = !permit.is_enforced() || permissions.grants(Row::Read, target);
    schedules.retain_mut(|schedule| {
        let may_read = may_read_stream
            && permissions.may_read(&schedule.topic)
            && (config.kind == StreamKind::Queue || permissions.may_read(&schedule.name));
        schedule.payload.take_if(|_| !may_read);
        may_read || may_manage
    });
    Ok(())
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
            explain_hidden(permit, config(first))
        }
        _ => {
            streams.retain(is_visible);
            Ok(())
        }
    }
}

/// Whether the client may manage the stream, or use some of its topics or consumers.
fn may_see(permit: &Permit, config: &StreamConfig) -> bool {
    let permissions = permit.permissions();
    let topics = parse_patterns(&config.topics).unwrap_or_default();
    let mut allowed =
        [Verb::Subscribe, Verb::Read, Verb::Publish].into_iter().flat_map(|verb| permissions.allowed(verb));
    let mut consumers = permissions.allowed(Verb::Consume);

    permit.may(Verb::Manage, &config.name)
        || allowed.any(|(_, pattern)| topics.iter().any(|topic| overlaps(pattern, topic)))
        || consumers.any(|(_, pattern)| pattern.first_token().is_none_or(|stream| stream == config.name))
}

/// Fails with a permission that would show the stream.
fn explain_hidden(permit: &Permit, config: &StreamConfig) -> Result<(), Rejection> {
    Ok(parse_patterns(&config.topics)?.iter().try_for_each(|topic| permit.check_subscription(topic, false))?)
}
