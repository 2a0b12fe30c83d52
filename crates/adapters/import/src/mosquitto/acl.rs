//! Reads Mosquitto's `acl_file`.

use std::collections::BTreeMap;

use sinew_access::{Rules, Verb};
use sinew_mqtt::names::{DOLLAR, Filter};
use sinew_topic::{Pattern, overlaps};

use crate::files::{File, check_encoding, first_word};
use crate::place::{Error, Place};
use crate::plan::{Impact, Plan};

const BOTH: &[Verb] = &[Verb::Publish, Verb::Subscribe];

/// Further denies are listed without a search for the lines that they override, which takes quadratic time.
const MAX_COMPARED: usize = 64;

/// One `topic` or `pattern` line.
#[derive(Debug, Clone)]
pub(super) struct Line {
    at: Place,
    is_deny: bool,
    verbs: &'static [Verb],
    /// In Sinew's form.
    pattern: String,
}

#[derive(Debug, Default)]
pub(super) struct Acl {
    /// The `topic` lines before the first `user`.
    pub(super) anonymous: Vec<Line>,
    /// With the place of each user's first `user` line.
    pub(super) users: BTreeMap<String, (Place, Vec<Line>)>,
    /// The `pattern` lines, which apply to everybody.
    pub(super) patterns: Vec<Line>,
}

impl Acl {
    /// With `id_is_user`, the broker replaces each client identifier by the login.
    pub(super) fn read(file: &File, id_is_user: bool, plan: &mut Plan) -> Result<Self, Error> {
        let (mut acl, mut user) = (Self::default(), None);
        for (at, key, value) in file.lines() {
            check_encoding(value, &at)?;
            let lines = match (key, user) {
                ("user" | "topic" | "pattern", _) if value.is_empty() => {
                    return Err(at.error(format_args!("{key} needs a value")));
                }
                ("user", _) => {
                    user = Some((value, at.line));
                    continue;
                }
                ("topic", None) => &mut acl.anonymous,
                ("topic", Some((user, line))) => {
                    &mut acl.users.entry(user.to_owned()).or_insert_with(|| (file.at(line), Vec::new())).1
                }
                ("pattern", _) => &mut acl.patterns,
                _ => return Err(at.error("a line starts with user, topic or pattern")),
            };
            let client = (key == "pattern").then_some(if id_is_user { "{user}" } else { "{client}" });
            lines.extend(Line::read(value, client, at, plan)?);
        }

        acl.name_stronger_denies(plan);
        Ok(acl)
    }

    /// In Sinew a deny always wins. Mosquitto asks the `topic` lines first, and its wildcards skip a leading `$`.
    fn name_stronger_denies(&self, plan: &mut Plan) {
        let sections = || self.users.values().map(|(_, lines)| lines).chain([&self.anonymous]);
        for (index, deny) in self.patterns.iter().filter(|line| line.is_deny).enumerate() {
            if index >= MAX_COMPARED {
                plan.differs(&deny.at, "this deny also overrides topic lines");
            } else if let Some(allow) = sections().flatten().find(|allow| !allow.is_deny && allow.overlaps(deny)) {
                plan.differs(&deny.at, format_args!("this deny also overrides topic lines, such as {}", allow.at));
            }
        }

        let has_dollar = |lines: &[Line]| lines.iter().any(|line| !line.is_deny && line.pattern.starts_with(DOLLAR));
        let all_have_dollar = has_dollar(&self.patterns);
        let lines = sections().chain([&self.patterns]).filter(|lines| all_have_dollar || has_dollar(lines)).flatten();
        for deny in lines.filter(|line| line.is_deny && line.pattern.starts_with(['*', '>'])) {
            plan.differs(&deny.at, "this deny also applies to topics that start with $");
        }
    }

    /// The lines for clients without a login.
    pub(super) fn without_login(&self) -> impl Iterator<Item = &Line> {
        self.anonymous.iter().chain(self.patterns.iter().filter(|line| !line.pattern.contains("{user}")))
    }
}

impl Line {
    /// `client` is the placeholder for `%c` in a `pattern` line, and `None` in a `topic` line.
    fn read(value: &str, client: Option<&str>, at: Place, plan: &mut Plan) -> Result<Option<Self>, Error> {
        let (is_deny, verbs, topic) = match first_word(value) {
            (topic, "") => (false, BOTH, topic),
            ("read", topic) => (false, &[Verb::Subscribe][..], topic),
            ("write", topic) => (false, &[Verb::Publish][..], topic),
            ("readwrite", topic) => (false, BOTH, topic),
            ("deny", topic) => (true, BOTH, topic),
            _ => return Err(at.error("the access is read, write, readwrite or deny")),
        };
        if topic.starts_with("$share") {
            plan.remark(Impact::Unneeded, &at, "a shared subscription needs only the permission for its topics");
            return Ok(None);
        }
        let filter = Filter::parse(topic).map_err(|refusal| at.error(refusal))?;
        if filter.pattern.starts_with('$') || !filter.every.is_zero() || topic.contains(['{', '}']) {
            let problem = "the access list cannot name a topic with braces or one that Sinew reserves";
            return if is_deny { Err(at.error(problem)) } else { Ok(leave_out(problem, &at, plan)) };
        }
        let mut tokens = Vec::new();
        for token in filter.pattern.split('.') {
            tokens.push(match (token, client) {
                ("%u", Some(_)) => "{user}",
                ("%c", Some(client)) => client,
                (_, Some(_)) if token.contains("%u") || token.contains("%c") => {
                    if !is_deny {
                        return Ok(leave_out("%u and %c must be a whole level", &at, plan));
                    }
                    plan.differs(&at, "%u and %c must be a whole level, so this denies every value of that level");
                    "*"
                }
                _ => token,
            });
        }
        Ok(Some(Self { at, is_deny, verbs, pattern: tokens.join(".") }))
    }

    /// `a/#` also matches `a`.
    fn patterns(&self) -> impl Iterator<Item = &str> {
        [self.pattern.as_str()].into_iter().chain(self.pattern.strip_suffix(".>"))
    }

    fn overlaps(&self, other: &Self) -> bool {
        let parse = |pattern: &str| Pattern::parse(&pattern.replace("{user}", "*").replace("{client}", "*")).ok();
        self.patterns().filter_map(parse).any(|a| other.patterns().filter_map(parse).any(|b| overlaps(&a, &b)))
    }
}

fn leave_out(problem: &str, at: &Place, plan: &mut Plan) -> Option<Line> {
    plan.differs(at, format_args!("{problem}, so this line allows nothing"));
    None
}

pub(super) fn rules<'a>(lines: impl IntoIterator<Item = &'a Line>) -> Result<Rules, Error> {
    let mut rules = Rules::default().explicit();
    for line @ Line { at, is_deny, verbs, .. } in lines {
        for pattern in line.patterns() {
            for &verb in *verbs {
                let added = if *is_deny { rules.deny(verb, pattern) } else { rules.allow(verb, pattern) };
                rules = added.map_err(|error| at.error(error))?;
            }
        }
    }
    Ok(rules)
}

/// What a client may do if there is no `acl_file`.
pub(super) fn everything() -> Rules {
    BOTH.iter().try_fold(Rules::default(), |rules, verb| rules.allow(*verb, ">")).expect("> is a pattern")
}
