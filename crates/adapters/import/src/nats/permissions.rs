//! Translates the `permissions` of a NATS user.

use sinew_access::{Rules, Verb};
use sinew_topic::{Pattern, covers};

use super::value::{Kind, Map, Value};
use super::{jetstream, responses};
use crate::listeners::Given;
use crate::place::{Error, Place};
use crate::plan::{Impact, Plan};

/// An allow that a deny covers is left out, but the search for it must not take quadratic time.
const MAX_COMPARED: usize = 64;

/// The reserved subjects that mean the same in Sinew.
const SERVED: [&str; 4] = ["$SRV.", "$KV.", "$O.", "$JS."];

#[derive(Clone)]
pub(super) struct Permissions {
    pub(super) rules: Rules,
    /// Only the subjects of JetStream limit its rights on streams, so HTTP and the SDK must not accept the login.
    pub(super) needs_subjects: bool,
}

/// An empty block allows everything.
pub(super) fn translate(mut block: Map, has_jetstream: bool, plan: &mut Plan) -> Result<Permissions, Error> {
    let replies = block.take("allow_responses publish_allow_responses");
    let replies = replies.map(|value| responses::read(value, plan)).transpose()?.flatten();
    let publish = Subjects::read(block.take("publish pub import"), Verb::Publish, replies.is_none(), plan)?;
    let subscribe = Subjects::read(block.take("subscribe sub export"), Verb::Subscribe, true, plan)?;
    block.finish()?;

    let mut rules = subscribe.add_to(publish.add_to(Rules::default())?)?;
    if !publish.is_everything() || !subscribe.is_everything() {
        rules = rules.explicit();
    }
    if let Some(replies) = replies {
        rules = rules.with_replies(replies);
        for (subject, at) in &publish.named_denies {
            plan.differs(at, format_args!("the deny of {subject} also applies to replies"));
        }
    }

    let is_request = |pattern: &&Pattern| pattern.as_str().starts_with("$JS.");
    let requests: Vec<_> = publish.allow.iter().filter(is_request).collect();
    let uses_streams = has_jetstream && !requests.is_empty();
    if uses_streams {
        rules = jetstream::add_rights(rules, &requests, subscribe.is_everything());
    }
    for (subject, at) in &subscribe.named_denies {
        let streams = if uses_streams { "stored messages, and the streams, consumers and " } else { "" };
        plan.differs(at, format_args!("the deny of {subject} also refuses {streams}queue groups that overlap it"));
    }

    let has_all_requests = requests.iter().any(|request| request.as_str() == jetstream::ALL)
        && !publish.deny.iter().any(|deny| is_request(&deny));
    Ok(Permissions { rules, needs_subjects: uses_streams && !has_all_requests })
}

/// The permission to publish, or to subscribe.
struct Subjects {
    verb: Verb,
    allow: Vec<Pattern>,
    deny: Vec<Pattern>,
    /// As the file has them.
    named_denies: Vec<Given>,
    at: Option<Place>,
}

impl Subjects {
    /// `is_open` says that an empty list allows everything.
    fn read(value: Option<Value>, verb: Verb, is_open: bool, plan: &mut Plan) -> Result<Self, Error> {
        let at = value.as_ref().map(|value| value.at.clone());
        let mut subjects = Self { verb, allow: Vec::new(), deny: Vec::new(), named_denies: Vec::new(), at };
        let (allow, deny) = lists(value)?;

        // Allowing nothing says the same, and leaves the replies of `allow_responses` alone.
        if deny.iter().any(|(subject, _)| subject == ">") {
            return Ok(subjects);
        }

        subjects.allow = if allow.is_empty() && is_open {
            everything(verb).map(|all| Pattern::parse(all).expect("the constants are patterns")).to_vec()
        } else {
            parse(&allow, verb, false, plan)?
        };
        subjects.deny = parse(&deny, verb, true, plan)?;
        subjects.allow.retain(|allow| !subjects.deny.iter().take(MAX_COMPARED).any(|deny| covers(deny, allow)));
        subjects.named_denies = deny;
        Ok(subjects)
    }

    fn is_everything(&self) -> bool {
        self.named_denies.is_empty() && self.allow.iter().any(|allow| allow.as_str() == ">")
    }

    fn add_to(&self, rules: Rules) -> Result<Rules, Error> {
        let allowed = self.allow.iter().try_fold(rules, |rules, allow| rules.allow(self.verb, allow.as_str()));
        let all = allowed
            .and_then(|rules| self.deny.iter().try_fold(rules, |rules, deny| rules.deny(self.verb, deny.as_str())));
        all.map_err(|error| self.at.as_ref().expect("without a value the patterns are constants").error(error))
    }
}

/// The allowed and the denied subjects.
fn lists(value: Option<Value>) -> Result<(Vec<Given>, Vec<Given>), Error> {
    let texts = |value: Value| value.list().into_iter().map(Value::text).collect::<Result<Vec<_>, _>>();
    match value {
        Some(Value { kind: Kind::Map(mut map), .. }) => {
            let allow = map.read("allow", texts)?.unwrap_or_default();
            let deny = map.read("deny", texts)?.unwrap_or_default();
            map.finish().map(|()| (allow, deny))
        }
        Some(value) => Ok((texts(value)?, Vec::new())),
        None => Ok(Default::default()),
    }
}

/// In NATS `>` also matches the subjects that start with `$`. In Sinew they need patterns of their own.
fn everything(verb: Verb) -> [&'static str; 5] {
    [">", "$SRV.>", "$kv.>", "$O.>", if verb == Verb::Publish { jetstream::ALL } else { "$JS.EVENT.>" }]
}

fn parse(subjects: &[Given], verb: Verb, is_deny: bool, plan: &mut Plan) -> Result<Vec<Pattern>, Error> {
    let mut parsed = Vec::new();
    for given @ (_, at) in subjects {
        for text in patterns(given, verb, is_deny, plan) {
            let pattern =
                Pattern::parse(&text).map_err(|error| at.error(format_args!("{verb} pattern {text:?}: {error}")))?;
            parsed.push(pattern);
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
        let impact = if is_deny { Impact::Unneeded } else { Impact::Differs };
        plan.remark(impact, at, format_args!("{subject}: Sinew does not serve these subjects"));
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
    } else if subject.starts_with("*.") {
        // In NATS this wildcard also matches a token that starts with `$`.
        let reserved = SERVED.map(|prefix| pattern.replacen("*.", &prefix.replace("$KV", "$kv"), 1));
        reserved.into_iter().chain([pattern]).collect()
    } else {
        vec![pattern]
    }
}
