//! The allow and deny patterns of a role or a client's line.

use std::fmt;
use std::str::FromStr;

use sinew_topic::Pattern;

use crate::error::{Error, ensure, invalid};
use crate::placeholder::{CLIENT, ClientId, NAME, USER, Values, token};
use crate::spelling;
use crate::text::Name;

/// An action that needs permission.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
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
}

impl Verb {
    /// Every verb.
    pub const ALL: [Self; 5] = [Self::Publish, Self::Subscribe, Self::Call, Self::Serve, Self::Manage];

    /// The verb's field name in the list.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Publish => "publish",
            Self::Subscribe => "subscribe",
            Self::Call => "call",
            Self::Serve => "serve",
            Self::Manage => "manage",
        }
    }
}

impl FromStr for Verb {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let verb = Self::ALL.into_iter().find(|verb| verb.as_str() == text);
        verb.ok_or_else(|| invalid!("{text:?} is not one of publish, subscribe, call, serve and manage"))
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
}

impl Rule {
    pub(crate) fn has(&self, placeholder: &str) -> bool {
        self.pattern.tokens().any(|token| token == placeholder)
    }

    /// Whether the rule is written in the field `personal`. A node that does not know these placeholders would refuse
    /// the whole list, with its revocations. An unknown field costs only one line.
    pub(crate) fn needs_own_field(&self) -> bool {
        self.has(USER) || self.has(CLIENT)
    }

    /// The rule with its placeholders filled in. For a value that is missing or fits in no name, an allow grants
    /// nothing, and a deny applies to every value.
    pub(crate) fn for_client(&self, values: Values<'_>) -> Option<Self> {
        if !self.personal {
            return Some(self.clone());
        }
        if self.effect == Effect::Deny && self.has(CLIENT) && matches!(values.client, ClientId::Any) {
            return None;
        }
        let filled = self.fill(|placeholder, is_first| match (placeholder, values.client) {
            (NAME, _) => Some(values.name.to_owned()),
            (USER, _) => token(values.user, is_first),
            (_, ClientId::Of(id)) => token(id?, is_first),
            (_, ClientId::Any) => Some("*".to_owned()),
        });
        filled.or_else(|| self.fill(|_, _| Some("*".to_owned())).filter(|_| self.effect == Effect::Deny))
    }

    /// The same deny in Sinew's spelling. An allow has none, so that no signed list grants more than it did.
    pub(crate) fn respelled(&self) -> Option<Self> {
        let pattern = match (self.effect, self.verb) {
            (Effect::Allow, _) => None,
            (Effect::Deny, Verb::Manage) => spelling::bucket(self.pattern.as_str()),
            (Effect::Deny, _) => spelling::keys(self.pattern.as_str()),
        };
        Some(Self { pattern: pattern?, ..*self })
    }

    /// `value` gets a placeholder, and whether it is the first token.
    fn fill(&self, value: impl Fn(&str, bool) -> Option<String>) -> Option<Self> {
        let tokens = self.pattern.tokens().enumerate().map(|(index, token)| match token {
            NAME | USER | CLIENT => value(token, index == 0),
            literal => Some(literal.to_owned()),
        });
        let pattern = Pattern::parse(&tokens.collect::<Option<Vec<_>>>()?.join(".")).ok()?;
        Some(Self { pattern, ..*self })
    }
}

/// Allow and deny patterns. An action needs a matching allow and no matching deny.
///
/// The token `{name}` stands for the name of the client's line or certificate, `{user}` for its login, and `{client}`
/// for its MQTT client identifier. Any other use of braces is an error, because a misspelt placeholder would silently
/// disable a deny.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules(pub(crate) Vec<Rule>);

impl Rules {
    /// Adds an allow. Fails if the pattern is invalid.
    pub fn allow(self, verb: Verb, pattern: &str) -> Result<Self, Error> {
        self.add(Effect::Allow, verb, pattern)
    }

    /// Adds a deny. Fails if the pattern is invalid.
    pub fn deny(self, verb: Verb, pattern: &str) -> Result<Self, Error> {
        self.add(Effect::Deny, verb, pattern)
    }

    /// A new rule is written in Sinew's spelling, which the nodes of every release enforce.
    fn add(self, effect: Effect, verb: Verb, text: &str) -> Result<Self, Error> {
        let respelled = spelling::keys(text);
        self.with(effect, verb, respelled.as_ref().map_or(text, Pattern::as_str))
    }

    pub(crate) fn with(mut self, effect: Effect, verb: Verb, text: &str) -> Result<Self, Error> {
        let pattern = Pattern::parse(text).map_err(|error| invalid!("{verb} pattern {text:?}: {error}"))?;
        ensure!(
            pattern.tokens().all(|token| matches!(token, NAME | USER | CLIENT) || !token.contains(['{', '}'])),
            "{verb} pattern {text:?}: the only placeholders are {NAME}, {USER} and {CLIENT}, each as a whole token"
        );
        Pattern::parse(&text.replace(NAME, &"n".repeat(Name::MAX_BYTES)))
            .map_err(|error| invalid!("{verb} pattern {text:?}, with the longest name: {error}"))?;
        self.0.push(Rule { effect, verb, pattern, personal: text.contains('{') });
        Ok(self)
    }

    /// Whether any pattern is allowed. A client without one is not admitted.
    pub fn allows_any(&self) -> bool {
        self.0.iter().any(|rule| rule.effect == Effect::Allow)
    }

    /// Repeats each pattern with `{name}` for a login that is not a valid name. Its client knows only the login.
    #[must_use]
    pub fn also_for_login(mut self, login: &str) -> Self {
        let fill = |placeholder: &str, is_first| match placeholder {
            NAME => token(login, is_first).filter(|token| !token.contains(['{', '}'])),
            other => Some(other.to_owned()),
        };
        let copies: Vec<_> = self.0.iter().filter(|rule| rule.has(NAME)).filter_map(|rule| rule.fill(fill)).collect();
        self.0.extend(copies.into_iter().map(|rule| Rule { personal: rule.needs_own_field(), ..rule }));
        self
    }

    /// Whether a pattern has `{name}`.
    pub fn uses_name(&self) -> bool {
        self.0.iter().any(|rule| rule.has(NAME))
    }

    /// The rules as fields of an inline TOML table.
    pub(crate) fn fields(&self) -> Vec<String> {
        let (personal, common): (Vec<_>, Vec<_>) = self.0.iter().partition(|rule| rule.needs_own_field());
        let mut all = fields(&common);
        if !personal.is_empty() {
            all.push(format!("personal = {{ {} }}", fields(&personal).join(", ")));
        }
        all
    }
}

fn fields(rules: &[&Rule]) -> Vec<String> {
    let field = |effect, verb| {
        let rules = rules.iter().filter(|rule| rule.effect == effect && rule.verb == verb);
        let patterns: Vec<_> = rules.map(|rule| rule.pattern.as_str()).collect();
        (!patterns.is_empty()).then(|| format!("{verb} = {}", toml::Value::from(patterns)))
    };
    let [mut fields, denied] = [Effect::Allow, Effect::Deny]
        .map(|effect| Verb::ALL.into_iter().filter_map(|verb| field(effect, verb)).collect::<Vec<_>>());
    if !denied.is_empty() {
        fields.push(format!("deny = {{ {} }}", denied.join(", ")));
    }
    fields
}
