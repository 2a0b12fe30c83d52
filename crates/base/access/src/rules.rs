//! The allow and deny patterns of a role or a client's line.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use sinew_topic::Pattern;
use sinew_wire::Quota;
use sinew_wire::stream::check_name;

use crate::MAX_LINE_BYTES;
use crate::error::{Error, ensure, invalid};
use crate::placeholder::{CLIENT, NAME, USER, claim_name, is_placeholder, token};
use crate::spelling;
use crate::text::Name;

/// The field for `manage` by the start of a name. In `manage` itself, `team-*` is no valid pattern.
pub(crate) const MANAGE_PREFIX: &str = "manage_prefix";

const PERSONAL: &str = "personal";
const CLAIMED: &str = "claimed";

/// The fields for patterns with newer placeholders, oldest first.
pub(crate) const OWN_FIELDS: [&str; 2] = [PERSONAL, CLAIMED];

/// What a part of [`Rules::split`] leaves of a line for its name and the names of its fields.
const LINE_RESERVE: usize = 768;

/// A kind of permission. [`Operation::needs`](crate::Operation::needs) says which ones an operation takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Verb {
    /// Publish on a topic.
    Publish,
    /// Receive the messages of a topic.
    Subscribe,
    /// Call, look up, list or watch a service.
    Call,
    /// Serve or announce a service.
    Serve,
    /// Create, change or delete a stream, or administer the store.
    Manage,
    /// Read the stored messages of a topic. Without this field, `subscribe` decides.
    Read,
    /// Use a consumer, named `STREAM.CONSUMER`. Without this field, the permission to read its topics decides.
    Consume,
}

impl Verb {
    /// Every verb.
    pub const ALL: [Self; 7] =
        [Self::Publish, Self::Subscribe, Self::Call, Self::Serve, Self::Manage, Self::Read, Self::Consume];

    /// Whether another verb decides for a client whose lines lack this one.
    pub(crate) fn is_optional(self) -> bool {
        matches!(self, Self::Read | Self::Consume)
    }

    /// The verb's field name in the list.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Publish => "publish",
            Self::Subscribe => "subscribe",
            Self::Call => "call",
            Self::Serve => "serve",
            Self::Manage => "manage",
            Self::Read => "read",
            Self::Consume => "consume",
        }
    }
}

impl FromStr for Verb {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let verb = Self::ALL.into_iter().find(|verb| verb.as_str() == text);
        verb.ok_or_else(|| invalid!("{text:?} is not one of publish, subscribe, call, serve, manage, read and consume"))
    }
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Allow,
    Deny,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rule {
    pub(crate) effect: Effect,
    pub(crate) verb: Verb,
    pub(crate) pattern: Pattern,
    /// Whether the pattern was written with a placeholder.
    pub(crate) personal: bool,
    /// Whether the pattern is the start of the names of streams.
    pub(crate) is_prefix: bool,
}

impl Rule {
    pub(crate) fn has(&self, placeholder: &str) -> bool {
        self.pattern.tokens().any(|token| token == placeholder)
    }

    /// The names in its placeholders `{claim:NAME}`.
    pub(crate) fn claims(&self) -> BTreeSet<&str> {
        self.pattern.tokens().filter_map(claim_name).collect()
    }

    /// The one of [`OWN_FIELDS`] that the rule is written in. A node that does not know its placeholders would refuse
    /// the whole list, with its revocations. An unknown field costs only one line.
    fn own_field(&self) -> Option<&'static str> {
        if !self.claims().is_empty() {
            return Some(CLAIMED);
        }
        (self.has(USER) || self.has(CLIENT)).then_some(PERSONAL)
    }

    /// The same deny in Sinew's spelling. An allow has none, so that no signed list grants more than it did.
    pub(crate) fn respelled(&self) -> impl Iterator<Item = Self> {
        let text = self.pattern.as_str();
        let patterns: Vec<_> = match (self.effect, self.verb) {
            (Effect::Allow, _) => Vec::new(),
            (Effect::Deny, Verb::Manage | Verb::Consume) => spelling::bucket(text).into_iter().collect(),
            (Effect::Deny, _) => spelling::keys(text).into_iter().chain(spelling::escaped(text)).collect(),
        };
        patterns.into_iter().map(|pattern| Self { pattern, ..*self })
    }

    /// `value` gets a placeholder, and the index of its token.
    pub(crate) fn fill(&self, value: impl Fn(&str, usize) -> Option<String>) -> Option<Self> {
        let tokens = self.pattern.tokens().enumerate().map(|(index, token)| match is_placeholder(token) {
            true => value(token, index),
            false => Some(token.to_owned()),
        });
        let pattern = Pattern::parse(&tokens.collect::<Option<Vec<_>>>()?.join(".")).ok()?;
        Some(Self { pattern, ..*self })
    }
}

/// Allow and deny patterns. An action needs a matching allow and no matching deny.
///
/// The token `{name}` stands for the name of the client's line or certificate, `{user}` for its login, `{client}` for
/// its MQTT client identifier, and `{claim:NAME}` for each value of a claim in its token. Any other use of braces is an
/// error, because a misspelt placeholder would silently disable a deny.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules {
    pub(crate) patterns: Vec<Rule>,
    /// Further roles whose rules apply.
    pub(crate) included: Vec<Name>,
    pub(crate) terms: Terms,
}

/// What a line says besides patterns.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Terms {
    /// The optional verbs that it has, even without a pattern.
    pub(crate) listed: BTreeSet<Verb>,
    pub(crate) quotas: BTreeMap<Quota, u64>,
    pub(crate) replies: Option<Replies>,
    pub(crate) is_explicit: bool,
    /// The listeners that each line with `via` names.
    pub(crate) via: Vec<Vec<String>>,
    /// The topics whose consumers one role allows by reading, while another has `consume`.
    pub(crate) consumable: Vec<Pattern>,
}

impl Terms {
    /// Adds the terms of a role, where these have none.
    pub(crate) fn inherit(mut self, role: &Self) -> Self {
        self.listed.extend(&role.listed);
        self.is_explicit |= role.is_explicit;
        self.via.extend_from_slice(&role.via);
        self.replies = self.replies.or(role.replies);
        for (quota, allowed) in &role.quotas {
            self.quotas.entry(*quota).or_insert(*allowed);
        }
        self
    }
}

/// Lets a client answer the requests that it has received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replies {
    /// The most answers to one request.
    pub max: u64,
    /// For how long after the request.
    pub seconds: u64,
}

impl Rules {
    /// Adds an allow. For `manage`, `team-*` stands for the names that start with `team-`. Fails if the pattern is invalid.
    pub fn allow(self, verb: Verb, pattern: &str) -> Result<Self, Error> {
        self.add(Effect::Allow, verb, pattern)
    }

    /// Adds a deny. Fails if the pattern is invalid.
    pub fn deny(self, verb: Verb, pattern: &str) -> Result<Self, Error> {
        self.add(Effect::Deny, verb, pattern)
    }

    /// Allows `read` or `consume` only for its own patterns, even if there are none.
    #[must_use]
    pub fn only_listed(mut self, verb: Verb) -> Self {
        self.terms.listed.extend(verb.is_optional().then_some(verb));
        self
    }

    /// Sets a quota. Fails for a rate of 0, and for a number that TOML cannot hold.
    pub fn with_quota(mut self, quota: Quota, allowed: u64) -> Result<Self, Error> {
        ensure!(quota != Quota::Rate || allowed > 0, "quota rate must be at least 1 byte a second");
        ensure!(i64::try_from(allowed).is_ok(), "quota {quota} is too large: leave it out for no limit");

        self.terms.quotas.insert(quota, allowed);
        Ok(self)
    }

    /// Sets the field `replies`.
    #[must_use]
    pub fn with_replies(mut self, replies: Replies) -> Self {
        self.terms.replies = Some(replies);
        self
    }

    /// Makes inboxes and JetStream's subjects need an allow like any other name.
    #[must_use]
    pub fn explicit(mut self) -> Self {
        self.terms.is_explicit = true;
        self
    }

    /// Adds `PROTOCOL` or `PROTOCOL:PORT` to the only listeners that accept the login.
    pub fn via(mut self, listener: &str) -> Result<Self, Error> {
        let mut parts = listener.splitn(2, ':');
        let is_valid = matches!(parts.next(), Some("mqtt" | "nats" | "http"))
            && parts.all(|text| text.parse::<u16>().is_ok_and(|port| port.to_string() == text));
        ensure!(
            is_valid || listener == "sinew",
            "via {listener:?}: write sinew, or mqtt, nats or http with an optional port, like mqtt:1883"
        );

        let mut listeners = self.terms.via.pop().unwrap_or_default();
        listeners.push(listener.to_owned());
        self.terms.via.push(listeners);
        Ok(self)
    }

    /// Takes over `via`, `explicit` and `replies` from the terms of a line that these rules replace.
    pub(crate) fn keep_terms(&mut self, old: &Terms) {
        self.terms.is_explicit |= old.is_explicit;
        self.terms.replies = self.terms.replies.or(old.replies);

        // A line has room for one `via`, so it gets the listeners that all the old ones accept.
        let accepts = |line: &[String], listener: &str| {
            line.iter().any(|own| own == listener || listener.split(':').next() == Some(own.as_str()))
        };
        let mut common: Vec<String> = Vec::new();
        for listener in old.via.iter().flatten() {
            if !common.contains(listener) && old.via.iter().all(|line| accepts(line, listener)) {
                common.push(listener.clone());
            }
        }
        if self.terms.via.is_empty() && !old.via.is_empty() {
            self.terms.via.push(common);
        }
    }

    /// Adds the rules of a role, which must not include others.
    #[must_use]
    pub fn include(mut self, role: Name) -> Self {
        self.included.push(role);
        self
    }

    /// Divides the patterns among parts that each fit the line of a role. The first part has all other fields.
    pub fn split(mut self) -> Vec<Self> {
        let mut parts = Vec::new();
        let mut used = 0;
        for rule in std::mem::take(&mut self.patterns) {
            let bytes = toml::Value::from(rule.pattern.as_str()).to_string().len() + ", ".len();
            if used + bytes > MAX_LINE_BYTES - LINE_RESERVE {
                parts.push(std::mem::take(&mut self));
                used = 0;
            }

            used += bytes;
            self = self.push(rule);
        }

        parts.push(self);
        parts
    }

    fn push(mut self, rule: Rule) -> Self {
        if rule.effect == Effect::Allow {
            self = self.only_listed(rule.verb);
        }
        self.patterns.push(rule);
        self
    }

    pub(crate) fn with_prefix(self, effect: Effect, prefix: &str) -> Result<Self, Error> {
        let pattern =
            Pattern::parse(prefix).ok().filter(|_| check_name(prefix).is_ok() && !prefix.contains(['{', '}']));
        let pattern = pattern.ok_or_else(|| {
            invalid!(
                "{MANAGE_PREFIX} {prefix:?} must be the start of a stream's name, without wildcards or placeholders"
            )
        })?;
        Ok(self.push(Rule { effect, verb: Verb::Manage, pattern, personal: false, is_prefix: true }))
    }

    /// A new rule is written in Sinew's spelling, which the nodes of every release enforce.
    fn add(self, effect: Effect, verb: Verb, text: &str) -> Result<Self, Error> {
        if let Some(prefix) = prefix_of(verb, text) {
            return self.with_prefix(effect, prefix);
        }

        let respelled = spelling::keys(text);
        self.with(effect, verb, respelled.as_ref().map_or(text, Pattern::as_str))
    }

    pub(crate) fn with(self, effect: Effect, verb: Verb, text: &str) -> Result<Self, Error> {
        if let Some(prefix) = prefix_of(verb, text) {
            return Err(invalid!("a prefix has its own field: write {MANAGE_PREFIX} = [{prefix:?}]"));
        }

        let pattern = Pattern::parse(text).map_err(|error| invalid!("{verb} pattern {text:?}: {error}"))?;
        ensure!(
            pattern.tokens().all(|token| is_placeholder(token) || !token.contains(['{', '}'])),
            "{verb} pattern {text:?}: the only placeholders are {NAME}, {USER}, {CLIENT} and {{claim:NAME}}, each as a whole token"
        );
        Pattern::parse(&text.replace(NAME, &"n".repeat(Name::MAX_BYTES)))
            .map_err(|error| invalid!("{verb} pattern {text:?}, with the longest name: {error}"))?;
        ensure!(
            verb != Verb::Consume || text == ">" || pattern.tokens().count() == 2,
            "consume pattern {text:?}: write STREAM.CONSUMER, STREAM.* or >. A queue's consumer is QUEUE.workers"
        );

        Ok(self.push(Rule { effect, verb, pattern, personal: text.contains('{'), is_prefix: false }))
    }

    /// Whether any pattern is allowed. A client without one is not admitted.
    pub fn allows_any(&self) -> bool {
        self.patterns.iter().any(|rule| rule.effect == Effect::Allow)
    }

    /// Repeats each pattern with `{name}` for a login that is not a valid name. Its client knows only the login.
    #[must_use]
    pub fn also_for_login(mut self, login: &str) -> Self {
        let fill = |placeholder: &str, index: usize| match placeholder {
            NAME => token(login, index == 0).filter(|token| !token.contains(['{', '}'])),
            other => Some(other.to_owned()),
        };
        let copies: Vec<_> =
            self.patterns.iter().filter(|rule| rule.has(NAME)).filter_map(|rule| rule.fill(fill)).collect();
        self.patterns.extend(copies.into_iter().map(|rule| Rule { personal: rule.own_field().is_some(), ..rule }));
        self
    }

    /// Whether a pattern has `{name}`.
    pub fn uses_name(&self) -> bool {
        self.patterns.iter().any(|rule| rule.has(NAME))
    }

    /// Fails for a pattern that belongs in this one of [`OWN_FIELDS`].
    pub(crate) fn check_not_in(&self, field: &str) -> Result<(), Error> {
        let misplaced = self.patterns.iter().find(|rule| rule.own_field() == Some(field));
        let Some(Rule { verb, pattern, effect, .. }) = misplaced else { return Ok(()) };

        let deny = if *effect == Effect::Deny { "deny." } else { "" };
        Err(invalid!(
            "patterns with this placeholder have their own field: write {field}.{deny}{verb} = [\"{pattern}\"]"
        ))
    }

    /// The rules as fields of an inline TOML table.
    pub(crate) fn fields(&self) -> Vec<String> {
        let part = |field| fields(&self.patterns.iter().filter(|rule| rule.own_field() == field).collect::<Vec<_>>());
        let mut all = part(None);
        for field in OWN_FIELDS {
            let inner = part(Some(field));
            if !inner.is_empty() {
                all.push(format!("{field} = {{ {} }}", inner.join(", ")));
            }
        }

        let allows = |verb| self.patterns.iter().any(|rule| rule.effect == Effect::Allow && rule.verb == verb);
        all.extend(self.terms.listed.iter().filter(|verb| !allows(**verb)).map(|verb| format!("{verb} = []")));

        all.extend(self.terms.is_explicit.then(|| "explicit = true".to_owned()));
        all.extend(self.terms.via.iter().map(|listeners| format!("via = {}", toml::Value::from(listeners.clone()))));
        if !self.included.is_empty() {
            let roles: Vec<_> = self.included.iter().map(Name::as_str).collect();
            all.push(format!("include = {}", toml::Value::from(roles)));
        }
        if let Some(Replies { max, seconds }) = self.terms.replies {
            all.push(format!("replies = {{ max = {max}, seconds = {seconds} }}"));
        }
        if !self.terms.quotas.is_empty() {
            let quotas: Vec<_> = self.terms.quotas.iter().map(|(quota, most)| format!("{quota} = {most}")).collect();
            all.push(format!("quota = {{ {} }}", quotas.join(", ")));
        }
        all
    }
}

/// `team-` for `team-*`.
fn prefix_of(verb: Verb, text: &str) -> Option<&str> {
    text.strip_suffix('*').filter(|start| verb == Verb::Manage && !start.is_empty() && !start.ends_with('.'))
}

fn fields(rules: &[&Rule]) -> Vec<String> {
    let field = |effect, name| {
        let name_of = |rule: &Rule| if rule.is_prefix { MANAGE_PREFIX } else { rule.verb.as_str() };
        let rules = rules.iter().filter(|rule| rule.effect == effect && name_of(rule) == name);
        let patterns: Vec<_> = rules.map(|rule| rule.pattern.as_str()).collect();
        (!patterns.is_empty()).then(|| format!("{name} = {}", toml::Value::from(patterns)))
    };
    let names = || Verb::ALL.map(Verb::as_str).into_iter().chain([MANAGE_PREFIX]);
    let mut fields: Vec<_> = names().filter_map(|name| field(Effect::Allow, name)).collect();
    let denied: Vec<_> = names().filter_map(|name| field(Effect::Deny, name)).collect();
    if !denied.is_empty() {
        fields.push(format!("deny = {{ {} }}", denied.join(", ")));
    }
    fields
}
