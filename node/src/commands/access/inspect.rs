//! `sinew acl show`, `check` and `log`.

use anyhow::Result;
use serde_json::{Value, json};
use sinew_access::{Claims, List, Need, Operation, Target, Verb, Who};
use sinew_topic::{Pattern, validate_topic};
use sinew_wire::stream::{DEAD_LETTERS, QUEUE_CONSUMER};

use super::role::own_name;
use crate::cli::AclCheck;
use crate::exit::{Code, usage};
use crate::operator::clock;
use crate::operator::session::Session;
use crate::output::Output;

pub(super) fn show(session: &Session, output: Output) -> Result<Code> {
    let list = session.access().draft()?;
    let text = list.to_string();
    let result = json!({ "realm": list.realm(), "version": list.version(), "list": text });
    output.result(&result, text.strip_suffix('\n').unwrap_or(&text))?;
    Ok(Code::Ok)
}

pub(super) fn check(asked: &AclCheck, session: &Session, output: Output) -> Result<Code> {
    let (allowed, reason) = explain(&session.access().draft()?, asked)?;
    let (answer, code) = if allowed { ("yes", Code::Ok) } else { ("no", Code::Denied) };
    output.result(&json!({ "allowed": allowed, "reason": reason }), format_args!("{answer}: {reason}"))?;
    if !allowed && session.access().is_open(clock::now()) {
        output.say("the list is open, so this is not enforced until: sinew realm close");
    }
    Ok(code)
}

fn explain(list: &List, asked: &AclCheck) -> Result<(bool, String)> {
    let mut claims = String::new();
    for (path, value) in &asked.claim {
        Claims::encode(path, value, &mut claims);
    }
    let who = Who { name: &asked.name, claims: (!claims.is_empty()).then(|| Claims::new(&claims)) };

    let operation = asked.operation;
    let needs = operation.needs();
    if matches!(needs, [Need::Store | Need::Admin] | [Need::Backup, Need::ReadAll]) {
        return Ok(list.explain_operation(who, operation, Target::REALM));
    }

    let has_consumer = needs.contains(&Need::Consume) || operation == Operation::RemoveConsumer;
    let has_stream = has_consumer || needs.contains(&Need::Manage);
    let subject = asked.subject.as_deref().ok_or_else(|| usage(format!("to check {operation}, give its subject")))?;
    let subject = if has_stream { own_name(subject).to_owned() } else { own_topic(subject) };
    if !matches!(needs, [Need::Subscribe | Need::Read(_) | Need::PublishAll | Need::PublishAllOrStore])
        && validate_topic(&subject).is_err()
    {
        return Err(usage(format!("to check {operation}, give one name without wildcards")));
    }

    // For a single verb there is more to say: inboxes, client identifiers, and what is allowed instead.
    if let Some(verb) = operation.as_str().parse().ok().filter(|verb| !matches!(verb, Verb::Read | Verb::Consume)) {
        return Ok(list.explain(who, verb, &Pattern::parse(&subject)?));
    }

    let mut target = match subject.split_once('.') {
        Some((stream, consumer)) if has_consumer => Target { consumer, ..Target::stream(stream) },
        None if has_consumer => return Err(usage(format!("to check {operation}, give STREAM.CONSUMER"))),
        _ if has_stream => Target::stream(&subject),
        _ if operation == Operation::Requeue => Target { stream: DEAD_LETTERS, ..Target::name(&subject) },
        _ => Target::name(&subject),
    };

    let mut topics: Vec<_> = asked.topic.iter().map(|topic| own_topic(topic)).collect();
    if topics.is_empty() && target.consumer == QUEUE_CONSUMER {
        topics.push(format!("$queue.{}.>", target.stream));
    }
    if topics.is_empty() && (needs.contains(&Need::Consume) || operation == Operation::Requeue) {
        return Err(usage(format!("{operation} depends on the topics of the consumer or letter: add --topic PATTERN")));
    }
    if !has_stream {
        topics.push(subject.clone());
        target.stream = asked.stream.as_deref().map_or(target.stream, own_name);
    }

    let topics = topics.iter().map(|topic| Pattern::parse(topic)).collect::<Result<Vec<_>, _>>()?;
    let is_own = operation == Operation::AddConsumer;
    let (allowed, mut reason) = list.explain_operation(who, operation, Target { topics: &topics, is_own, ..target });
    if allowed && topics.is_empty() && matches!(operation, Operation::Create | Operation::Update) {
        reason += "; that is enough for a bucket or queue. For a stream, add --topic PATTERN";
    }
    Ok((allowed, reason))
}

/// NATS clients say `$KV.` for `$kv.`.
fn own_topic(topic: &str) -> String {
    topic.strip_prefix("$KV.").map_or_else(|| topic.to_owned(), |key| format!("$kv.{key}"))
}

pub(super) async fn log(mut session: Session, output: Output) -> Result<Code> {
    let log = session.client().log().await?;
    let lines: Vec<_> = log.lines().collect();
    for entry in lines.chunk_by(|_, next| !next.starts_with("version ")) {
        output.result(&parse_entry(entry).unwrap_or_else(|| json!({ "lines": entry })), entry.join("\n"))?;
    }
    Ok(Code::Ok)
}

/// An entry is `version N at DATE by AUTHOR: ACTION`, followed by the changed lines.
fn parse_entry(entry: &[&str]) -> Option<Value> {
    let (title, lines) = entry.split_first()?;
    let (version, rest) = title.strip_prefix("version ")?.split_once(" at ")?;
    let (at, rest) = rest.split_once(" by ")?;
    let (author, action) = rest.split_once(": ")?;
    Some(
        json!({ "version": version.parse::<u64>().ok()?, "at": at, "author": author, "action": action, "lines": lines }),
    )
}
