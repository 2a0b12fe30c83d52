//! Translates the `permissions` of a NATS user.

use sinew_access::{Rules, Verb};
use sinew_topic::{Pattern, overlaps};

use super::jetstream::{self, Requests};
use super::value::{Kind, Map, Value};
use crate::listeners::Given;
use crate::place::{Error, Place};
use crate::plan::{Impact, Plan};

const INBOXES: &str = "_INBOX.>";

/// The reserved subjects that mean the same in Sinew.
const SERVED: [&str; 4] = ["$SRV.", "$KV.", "$O.", "$JS."];

/// An empty block allows everything.
pub(super) fn translate(mut permissions: Map, has_jetstream: bool, plan: &mut Plan) -> Result<Rules, Error> {
    let mut may_respond = false;
    if let Some(value) = permissions.take("allow_responses publish_allow_responses") {
        let at = value.at.clone();
        may_respond = matches!(value.kind, Kind::Map(_)) || value.flag()?;
        if may_respond {
            plan.differs(&at, "allow_responses: any number of replies under _INBOX. is allowed, and none elsewhere");
        }
    }
    let publish = Subjects::read(permissions.take("publish pub import"))?;
    let subscribe = Subjects::read(permissions.take("subscribe sub export"))?;
    permissions.finish()?;

    let (rules, requests) = publish.add_to(Rules::default(), Verb::Publish, may_respond, plan)?;
    let (rules, _) = subscribe.add_to(rules, Verb::Subscribe, false, plan)?;

    let uses_streams = has_jetstream && (requests.allows_all || !requests.allowed.is_empty());
    let limit = subscribe.allow.iter().chain(&subscribe.deny).find(|(subject, _)| subject != ">");
    if let Some((_, at)) = limit.filter(|_| uses_streams) {
        plan.differs(at, "this user can only use the streams and buckets whose subjects it may subscribe to");
    }

    Ok(requests.add_to(rules, has_jetstream, plan))
}

#[derive(Default)]
struct Subjects {
    allow: Vec<Given>,
    deny: Vec<Given>,
}

impl Subjects {
    fn read(value: Option<Value>) -> Result<Self, Error> {
        let texts = |value: Value| value.list().into_iter().map(Value::text).collect::<Result<Vec<_>, _>>();
        match value {
            Some(Value { kind: Kind::Map(mut map), .. }) => {
                let (allow, deny) = (map.read("allow", texts)?, map.read("deny", texts)?);
                map.finish().map(|()| Self { allow: allow.unwrap_or_default(), deny: deny.unwrap_or_default() })
            }
            Some(value) => Ok(Self { allow: texts(value)?, deny: Vec::new() }),
            None => Ok(Self::default()),
        }
    }

    /// `only_replies` says that an empty list allows replies instead of everything.
    fn add_to(
        &self,
        mut rules: Rules,
        verb: Verb,
        only_replies: bool,
        plan: &mut Plan,
    ) -> Result<(Rules, Requests), Error> {
        let constant = "the constants are patterns";
        let mut allowed = parse(&self.allow, verb, false, plan)?;
        let mut denied = parse(&self.deny, verb, true, plan)?;

        // Replies need no allow in Sinew, but a deny of everything would apply to them.
        let denies_all = self.deny.iter().any(|(subject, _)| subject == ">");
        if denies_all {
            allowed.clear();
            denied.clear();
        }

        let allows_all = self.allow.is_empty() && !only_replies && !denies_all;
        let mut requests = Requests { allows_all, ..Requests::default() };
        let is_request = |pattern: &str| verb == Verb::Publish && pattern.starts_with("$JS.");
        for pattern in everything(verb).into_iter().filter(|pattern| allows_all && !is_request(pattern)) {
            rules = rules.allow(verb, pattern).expect(constant);
        }

        let inboxes = Pattern::parse(INBOXES).expect(constant);
        let allows_inboxes = only_replies || allows_all || allowed.iter().any(|(allow, _)| overlaps(allow, &inboxes));
        for (pattern, at) in denied {
            // The line of a user is short, so it gets no deny for reserved names that nothing allows.
            let is_needed = allows_all
                || !pattern.as_str().starts_with('$')
                || allowed.iter().any(|(allow, _)| overlaps(allow, &pattern));
            if is_needed {
                rules = rules.deny(verb, pattern.as_str()).map_err(|error| at.error(error))?;
            }
            if is_request(pattern.as_str()) {
                requests.denied.push((pattern, at));
            }
        }

        for (pattern, at) in allowed {
            if is_request(pattern.as_str()) {
                requests.allowed.push((pattern, at));
            } else {
                rules = rules.allow(verb, pattern.as_str()).map_err(|error| at.error(error))?;
            }
        }

        if !allows_inboxes {
            rules = rules.deny(verb, INBOXES).expect(constant);
        }
        Ok((rules, requests))
    }
}

/// In NATS `>` also matches the subjects that start with `$`. In Sinew they need patterns of their own.
fn everything(verb: Verb) -> [&'static str; 5] {
    [">", "$SRV.>", "$kv.>", "$O.>", if verb == Verb::Publish { jetstream::ALL } else { "$JS.EVENT.>" }]
}

fn parse(subjects: &[Given], verb: Verb, is_deny: bool, plan: &mut Plan) -> Result<Vec<(Pattern, Place)>, Error> {
    let mut parsed = Vec::new();
    for given @ (_, at) in subjects {
        for text in patterns(given, verb, is_deny, plan) {
            let pattern =
                Pattern::parse(&text).map_err(|error| at.error(format_args!("{verb} pattern {text:?}: {error}")))?;
            parsed.push((pattern, at.clone()));
        }
    }

    Ok(parsed)
}

/// The patterns for a subject, which may be followed by the name of a queue group.
fn patterns((text, at): &Given, verb: Verb, is_deny: bool, plan: &mut Plan) -> Vec<String> {
    let (subject, group) = crate::files::first_word(text.trim());
    if !group.is_empty() {
        let effect = if is_deny { "denied altogether" } else { "not allowed; add it to allow it with any group" };
        plan.differs(at, format_args!("permissions cannot name a queue group, so {subject} is {effect}"));
    }

    let mut pattern = sinew_nats::escape_subject(subject, true);
    if pattern.starts_with('$') && !SERVED.iter().any(|prefix| subject.starts_with(prefix)) {
        plan.remark(Impact::Unneeded, at, format_args!("{subject}: Sinew does not serve these subjects"));
        return Vec::new();
    }

    let has_braces = pattern.contains(['{', '}']);
    if has_braces {
        plan.differs(at, format_args!("{subject}: the access list cannot name a subject with braces"));
        let widened = pattern.split('.').map(|token| if token.contains(['{', '}']) { "*" } else { token });
        pattern = widened.collect::<Vec<_>>().join(".");
    }

    if !is_deny && (has_braces || !group.is_empty()) {
        Vec::new()
    } else if pattern == ">" {
        everything(verb).map(str::to_owned).to_vec()
    } else if is_deny && subject.starts_with("*.") {
        // In NATS this wildcard also matches a token that starts with `$`.
        let reserved = SERVED.map(|prefix| pattern.replacen("*.", &prefix.replace("$KV", "$kv"), 1));
        reserved.into_iter().chain([pattern]).collect()
    } else {
        vec![pattern]
    }
}
