//! Translates the `permissions` of a NATS user.

use sinew_access::{Rules, Verb};
use sinew_topic::{Pattern, overlaps};

use super::value::{Kind, Map, Value};
use crate::listeners::Given;
use crate::place::Error;
use crate::plan::{Impact, Plan};

const INBOXES: &str = "_INBOX.>";

/// In NATS `>` matches the subjects of service discovery. In Sinew they need a pattern of their own.
const EVERYTHING: [&str; 2] = [">", "$SRV.>"];

/// An empty block allows everything.
pub(super) fn translate(mut permissions: Map, plan: &mut Plan) -> Result<Rules, Error> {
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
    let rules = publish.add_to(Rules::default(), Verb::Publish, may_respond, plan)?;
    subscribe.add_to(rules, Verb::Subscribe, false, plan)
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

    fn add_to(&self, mut rules: Rules, verb: Verb, may_respond: bool, plan: &mut Plan) -> Result<Rules, Error> {
        let constant = "the constants are patterns";
        let mut allows_inboxes = may_respond;
        // Replies need no allow in Sinew, but a deny of everything would apply to them.
        let denies_all = self.deny.iter().any(|(subject, _)| subject == ">");
        if self.allow.is_empty() && !may_respond && !denies_all {
            rules = EVERYTHING.iter().try_fold(rules, |rules, pattern| rules.allow(verb, pattern)).expect(constant);
            allows_inboxes = true;
        }
        for (given, is_deny) in
            self.allow.iter().map(|given| (given, false)).chain(self.deny.iter().map(|given| (given, true)))
        {
            for pattern in patterns(given, is_deny, plan).into_iter().filter(|_| !denies_all) {
                let added = if is_deny { rules.deny(verb, &pattern) } else { rules.allow(verb, &pattern) };
                rules = added.map_err(|error| given.1.error(error))?;
                let both = Pattern::parse(&pattern).ok().zip(Pattern::parse(INBOXES).ok());
                allows_inboxes |= !is_deny && both.is_some_and(|(pattern, inboxes)| overlaps(&pattern, &inboxes));
            }
        }
        Ok(if allows_inboxes { rules } else { rules.deny(verb, INBOXES).expect(constant) })
    }
}

/// The patterns for a subject, which may be followed by the name of a queue group.
fn patterns((text, at): &Given, is_deny: bool, plan: &mut Plan) -> Vec<String> {
    let (subject, group) = crate::files::first_word(text.trim());
    if !group.is_empty() {
        let effect = if is_deny { "denied altogether" } else { "not allowed; add it to allow it with any group" };
        plan.differs(at, format_args!("permissions cannot name a queue group, so {subject} is {effect}"));
    }
    let pattern = sinew_nats::escape_subject(subject, true);
    if pattern.starts_with('$') && !pattern.starts_with("$SRV.") {
        plan.remark(Impact::Unneeded, at, format_args!("{subject}: Sinew does not serve these subjects"));
        Vec::new()
    } else if !group.is_empty() && !is_deny {
        Vec::new()
    } else if pattern == ">" {
        EVERYTHING.map(str::to_owned).to_vec()
    } else if pattern.contains(['{', '}']) {
        plan.differs(at, format_args!("{subject}: the access list cannot name a subject with braces"));
        let widened = pattern.split('.').map(|token| if token.contains(['{', '}']) { "*" } else { token });
        Vec::from_iter(is_deny.then(|| widened.collect::<Vec<_>>().join(".")))
    } else {
        vec![pattern]
    }
}
