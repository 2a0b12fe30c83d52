//! Decides which consumers a line may use if its flags name none. Listening must take nobody's work.

use anyhow::Result;
use sinew_access::{Entry, List, Name, Permissions, Rules, Verb, overlaps};
use sinew_client::Pattern;
use sinew_wire::stream::QUEUE_CONSUMER;

use super::rights::readable;
use crate::cli::RuleFlags;

/// The rules for a client's line, which replaces the one in `before`, if there is one.
pub(super) fn of_client(
    rules: Rules,
    flags: &RuleFlags,
    before: &List,
    name: &Name,
    role: Option<&Name>,
) -> Result<Rules> {
    // `consume` applies to the whole login, so it must not change what the role says about consumers.
    let of_role = role.and_then(|role| before.permissions_on(&format!("roles.{role}")));
    if of_role.is_some_and(|role| role.lists(Verb::Consume) || !readable(&role).is_empty()) {
        return Ok(rules);
    }

    let old = before.permissions_on(&format!("clients.{name}"));
    narrowed(rules, flags, old.as_ref(), None)
}

/// The same for a role.
pub(super) fn of_role(rules: Rules, flags: &RuleFlags, before: &List, name: &Name) -> Result<Rules> {
    let old = before.permissions_on(&format!("roles.{name}"));
    let mut members = before.entries().filter_map(|(_, entry)| match entry {
        Entry::Client(member, client) if client.role.as_ref() == Some(name) => {
            before.permissions_on(&format!("clients.{member}"))
        }
        _ => None,
    });

    // Its `consume` would also narrow what the lines of its clients allow.
    if !old.as_ref().is_some_and(takes_any_work) && members.any(|member| takes_any_work(&member)) {
        return Ok(rules);
    }
    narrowed(rules, flags, old.as_ref(), Some(name))
}

fn narrowed(rules: Rules, flags: &RuleFlags, old: Option<&Permissions>, role: Option<&Name>) -> Result<Rules> {
    let topics = if flags.read.is_empty() { &flags.subscribe } else { &flags.read };
    let is_decided = flags.everything || flags.no_read || flags.no_consume || !flags.consume.is_empty();
    if is_decided || topics.is_empty() {
        return Ok(rules);
    }

    let others = [&flags.publish, &flags.subscribe, &flags.call, &flags.serve, &flags.manage];
    if others.iter().all(|patterns| patterns.is_empty()) && !old.is_some_and(|old| consumes_by_reading(old, topics)) {
        return Ok(rules.only_listed(Verb::Consume));
    }
    if old.is_some_and(takes_any_work) {
        return Ok(rules);
    }

    // Nodes of release 0.2.0 allow only the queues that are named. A name would also lift a deny of `read`.
    let is_denied = flags.deny.iter().any(|(verb, _)| *verb == Verb::Read);
    let mut queues = topics.iter().filter_map(|topic| queue_of(topic)).filter(|_| !is_denied);
    let allow = |rules: Rules, queue| rules.allow(Verb::Consume, &format!("{queue}.{QUEUE_CONSUMER}"));
    Ok(queues.try_fold(rules.with_own_consumers(role)?, allow)?)
}

/// `resize` for `$queue.resize.>`.
fn queue_of(pattern: &str) -> Option<&str> {
    pattern.strip_prefix("$queue.")?.strip_suffix(".>").filter(|name| !name.contains(['.', '*', '{']))
}

/// Whether a line may use every consumer whose topics it may read.
fn takes_any_work(line: &Permissions) -> bool {
    !line.lists(Verb::Consume) && !readable(line).is_empty()
}

/// Whether a line may use some consumers of these topics, without naming them.
fn consumes_by_reading(line: &Permissions, topics: &[String]) -> bool {
    if line.lists(Verb::Consume) && line.consumer_owners().next().is_none() {
        return false;
    }

    let readable: Vec<_> = readable(line).iter().filter_map(|text| Pattern::parse(text).ok()).collect();
    topics.iter().filter_map(|topic| for_anybody(topic)).any(|topic| readable.iter().any(|old| overlaps(old, &topic)))
}

/// A flag's pattern in the list's spelling, with a wildcard for each placeholder.
fn for_anybody(pattern: &str) -> Option<Pattern> {
    let tokens = pattern.split('.').map(|token| match token {
        "$KV" => "$kv",
        _ if token.starts_with('{') => "*",
        _ => token,
    });
    Pattern::parse(&tokens.collect::<Vec<_>>().join(".")).ok()
}
