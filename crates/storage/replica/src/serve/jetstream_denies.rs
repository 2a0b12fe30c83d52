//! Holds the clients of other protocols to a `deny` for JetStream's subjects.
//!
//! A login works with every protocol. So a request is refused if a JetStream request that does the same is denied.

use sinew_access::{Denied, Permit, Verb};
use sinew_topic::Pattern;
use sinew_wire::stream::{ConsumerRef, DEAD_LETTERS, Operation, Rejection, Request};

/// Subjects under `$JS.`, in which `S` stands for the stream and `C` for the consumer.
type Subjects = &'static [&'static str];

const READ: Subjects = &["API.STREAM.MSG.GET.S", "API.DIRECT.GET.S", "API.DIRECT.GET.S.>"];
const CREATE: Subjects = &["API.STREAM.CREATE.S"];
const UPDATE: Subjects = &["API.STREAM.UPDATE.S"];
const PURGE: Subjects = &["API.STREAM.PURGE.S", "API.STREAM.MSG.DELETE.S"];
const CREATE_CONSUMER: Subjects =
    &["API.CONSUMER.CREATE.S.C", "API.CONSUMER.CREATE.S.C.>", "API.CONSUMER.DURABLE.CREATE.S.C"];
const DELETE_CONSUMER: Subjects = &["API.CONSUMER.DELETE.S.C"];

pub(super) fn check_request(permit: &Permit, request: &Request) -> Result<(), Rejection> {
    let on_stream = |stream: &str, subjects: Subjects| check(permit, stream, "*", subjects);
    match request {
        Request::Write(_, operation) => check_operation(permit, operation),
        Request::Fetch(fetch) | Request::FetchPages(fetch, _) => on_stream(&fetch.stream, READ),
        Request::Select(scope, _) => on_stream(&scope.stream, READ),
        Request::Jobs(query) => on_stream(&query.consumer.stream, &["API.STREAM.INFO.S"]),
        Request::Scan(scan) => on_stream(&scan.scope.stream, READ),
        Request::Get { topic, .. } => {
            let bucket = topic.strip_prefix("$kv.").and_then(|rest| rest.split('.').next());
            on_stream(bucket.unwrap_or("*"), READ)
        }
        Request::Topics(scope, _) => on_stream(&scope.stream, &["API.STREAM.INFO.S"]),
        Request::Pull(pull) => {
            check(permit, &pull.consumer.stream, &pull.consumer.name, &["API.CONSUMER.MSG.NEXT.S.C"])
        }
        // Publishers need the listings too, and they hold no messages.
        Request::List(_)
        | Request::StreamDetails { .. }
        | Request::Copies(_)
        | Request::Consumers { .. }
        | Request::ConsumerDetails { .. }
        | Request::Prepare { .. }
        | Request::Store => Ok(()),
    }
}

pub(super) fn check_operation(permit: &Permit, operation: &Operation) -> Result<(), Rejection> {
    let on_stream = |stream: &str, subjects: Subjects| check(permit, stream, "*", subjects);
    let on_consumer = |named: &ConsumerRef, subjects: Subjects| check(permit, &named.stream, &named.name, subjects);
    match operation {
        Operation::Append(_) | Operation::Put(..) | Operation::Import(_) => Ok(()),
        Operation::Create(config) => on_stream(&config.name, CREATE),
        Operation::Update(config) => on_stream(&config.name, UPDATE),
        Operation::Define(stream) => on_stream(&stream.config.name, if stream.exists { UPDATE } else { CREATE }),
        Operation::SetCopy { stream, .. } => on_stream(stream, UPDATE),
        Operation::Remove(stream) => on_stream(stream, &["API.STREAM.DELETE.S"]),
        Operation::Purge(purge) | Operation::Clear(purge) => on_stream(&purge.scope.stream, PURGE),
        Operation::Consume { consumer, .. }
        | Operation::DefineConsumer(consumer, _)
        | Operation::Order(consumer, _) => on_consumer(consumer, CREATE_CONSUMER),
        Operation::Dismiss(consumer) => on_consumer(consumer, DELETE_CONSUMER),
        Operation::RemoveConsumer { stream, name } => check(permit, stream, name, DELETE_CONSUMER),
        Operation::Ack { consumer, .. }
        | Operation::Fail { consumer, .. }
        | Operation::Release { consumer, .. }
        | Operation::Return { consumer, .. } => on_consumer(consumer, &["ACK.S.C.>"]),
    }
}

fn check(permit: &Permit, stream: &str, consumer: &str, subjects: Subjects) -> Result<(), Rejection> {
    if permit.is_unrestricted()
        || !permit.permissions().denied(Verb::Publish).any(|deny| deny.as_str().starts_with("$JS."))
    {
        return Ok(());
    }

    for alias in aliases(stream) {
        for subject in subjects {
            let pattern = fill(subject, &alias, consumer);
            permit.check_denies(Verb::Publish, &pattern).map_err(|Denied(reason)| Rejection::Denied(reason))?;
        }
    }

    Ok(())
}

/// The names that NATS clients may have for a stream. A request does not say whether it is for a bucket.
fn aliases(stream: &str) -> Vec<String> {
    // Dead letters have the content of any stream's messages.
    if stream == "*" || stream == DEAD_LETTERS {
        return vec!["*".to_owned()];
    }

    let mut aliases = vec![stream.to_owned(), format!("KV_{stream}")];
    aliases.extend(stream.strip_prefix("JS_").map(str::to_owned));
    aliases
}

/// Names that do not fit a pattern count as any name.
fn fill(subject: &str, stream: &str, consumer: &str) -> Pattern {
    let parse = |stream: &str, consumer: &str| {
        let tokens = subject.split('.').map(|token| match token {
            "S" => stream,
            "C" => consumer,
            literal => literal,
        });
        Pattern::parse(&format!("$JS.{}", tokens.collect::<Vec<_>>().join(".")))
    };
    parse(stream, consumer).or_else(|_| parse("*", "*")).expect("the subjects are constants")
}
