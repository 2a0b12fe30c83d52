//! Keeps a login that only reads some topics from stopping their publishers with a stream that refuses messages.
//!
//! The log knows no permissions, so the client's node reads the stream before it proposes the operation.

use bytes::Bytes;
use sinew_access::{Operation as Row, Target};
use sinew_wire::MAX_PAYLOAD;
use sinew_wire::stream::{
    List, Operation, Rejection, Request, Response, StreamConfig, StreamKind, StreamRules, WhenFull,
};

use super::authorize::Gate;
use super::errand::{Errand, accepted};
use super::open_changes::Seen;
use super::route::Router;

/// What a stream takes before it refuses a publisher.
#[derive(Debug, Clone, Copy)]
struct Room {
    messages: u64,
    bytes: u64,
    message_bytes: u64,
}

impl Room {
    const ENOUGH: Self = Self { messages: u64::MAX, bytes: u64::MAX, message_bytes: MAX_PAYLOAD as u64 };

    fn of(config: &StreamConfig, rules: Option<&StreamRules>) -> Self {
        if rules.is_some_and(|rules| rules.no_ack) {
            return Self::ENOUGH;
        }

        let is_closed = rules.is_some_and(|rules| rules.sealed || rules.importing);
        let total = |limit: Option<u64>| limit.filter(|_| config.full == WhenFull::Refuse).unwrap_or(u64::MAX);

        // Dropping older messages makes no room for one that is larger than the whole stream.
        let largest = [config.keep_bytes, rules.and_then(|rules| rules.max_message_bytes).map(u64::from)];
        Self {
            messages: if is_closed { 0 } else { total(config.keep_count) },
            bytes: total(config.keep_bytes),
            message_bytes: largest.into_iter().flatten().fold(Self::ENOUGH.message_bytes, u64::min),
        }
    }

    const fn is_less_than(self, other: Self) -> bool {
        self.messages < other.messages || self.bytes < other.bytes || self.message_bytes < other.message_bytes
    }
}

/// Whether the stream's present settings decide if the operation is allowed.
pub(super) fn needs_lookup(gate: Gate<'_>, operation: &Operation) -> bool {
    let Some((config, rules)) = settings(operation) else { return false };

    // An update keeps the stream's rules, which it does not name.
    let may_refuse = matches!(operation, Operation::Update(_)) || Room::of(config, rules).is_less_than(Room::ENOUGH);
    config.kind == StreamKind::Stream && may_refuse && !gate.permit.permissions().grants(Row::Store, Target::REALM)
}

/// Checks each topic on which the stream would refuse more than it does, and returns what the result depends on.
/// Records a refusal. Cancel safe.
pub(super) async fn check(gate: Gate<'_>, operation: &Operation, router: &Router) -> Result<Option<Seen>, Rejection> {
    let Some((config, rules)) = settings(operation) else { return Ok(None) };
    let old = present(&config.name, router).await?;
    let old_rules = old.as_ref().and_then(|(_, rules)| rules.as_ref());
    let room = Room::of(config, rules.or(old_rules));

    // Only a declaration replaces the subjects of a stream with a transform, and they differ from its topics.
    let kept = old.iter().filter(|_| !matches!(operation, Operation::Declare(..))).flat_map(|(old, _)| &old.topics);

    // Objects, advisories and dead letters have no publishers to stop.
    for topic in config.topics.iter().chain(kept).filter(|topic| !topic.starts_with('$')) {
        let before = match &old {
            Some((old, _)) if old.topics.contains(topic) => Room::of(old, old_rules),
            _ => Room::ENOUGH,
        };
        if !room.is_less_than(before) {
            continue;
        }

        gate.on_topics(Row::Refuse, Target::stream(&config.name), std::slice::from_ref(topic)).map_err(with_hint)?;
    }

    Ok(Some(Seen { name: config.name.clone(), settings: old }))
}

fn with_hint(rejection: Rejection) -> Rejection {
    let Rejection::Denied(reason) = rejection else { return rejection };
    Rejection::Denied(format!(
        "with these limits the stream can refuse publishers, which needs publish for its topics or manage for $store: \
         {reason}; with --no-ack (no_ack in JetStream) it holds nobody up"
    ))
}

fn settings(operation: &Operation) -> Option<(&StreamConfig, Option<&StreamRules>)> {
    match operation {
        Operation::Create(config) | Operation::Update(config) => Some((config, None)),
        Operation::Define(new) | Operation::Declare(new, _) => Some((&new.config, Some(&new.rules))),
        _ => None,
    }
}

/// The stream with the topics that are published to it.
async fn present(name: &str, router: &Router) -> Result<Option<(StreamConfig, Option<StreamRules>)>, Rejection> {
    let list = || List { name: Some(name.to_owned()), ..List::default() };

    // A leader that does not know one of these has no streams for which the next would say too little.
    let errands = [
        Errand::Subjects(list()),
        Errand::Read(Request::StreamDetails { list: list(), gaps: false }),
        Errand::Read(Request::List(list())),
    ];

    let mut failure = Rejection::Unavailable("the leader was lost".to_owned());
    for errand in errands {
        match accepted(router.ask(errand, Bytes::new()).await.response) {
            Ok(Response::StreamDetails(mut found, _)) => return Ok(found.pop().map(|old| (old.config, old.rules))),
            Ok(Response::Streams(mut found, _)) => return Ok(found.pop().map(|old| (old.config, None))),
            Ok(_) => break,
            Err(Rejection::NoSuchStream(_) | Rejection::NoLog) => return Ok(None),
            Err(rejection @ Rejection::Unavailable(_)) => return Err(rejection),
            Err(rejection) => failure = rejection,
        }
    }
    Err(failure)
}
