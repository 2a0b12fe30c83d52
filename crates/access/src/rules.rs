//! The allow and deny patterns of a role or a client's line.

use std::fmt;
use std::str::FromStr;

use sinew_topic::Pattern;

use crate::error::{Error, ensure, invalid};
use crate::text::Name;

const PLACEHOLDER: &str = "{name}";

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
    /// Whether the pattern was written with `{name}`.
    pub(crate) personal: bool,
}

impl Rule {
    /// The rule with `{name}` filled in.
    pub(crate) fn for_client(&self, name: &Name) -> Self {
        let mut rule = self.clone();
        if self.personal {
            let text = self.pattern.as_str().replace(PLACEHOLDER, name.as_str());
            rule.pattern = Pattern::parse(&text).expect("`Rules::with` checked the pattern with the longest name");
        }
        rule
    }
}

/// Allow and deny patterns. An action needs a matching allow and no matching deny.
///
/// The token `{name}` stands for the name of the client's line or certificate. Any other use of braces is an error,
/// because a misspelt placeholder would silently disable a deny.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules(pub(crate) Vec<Rule>);

impl Rules {
    /// Adds an allow. Fails if the pattern is invalid.
    pub fn allow(self, verb: Verb, pattern: &str) -> Result<Self, Error> {
        self.with(Effect::Allow, verb, pattern)
    }

    /// Adds a deny. Fails if the pattern is invalid.
    pub fn deny(self, verb: Verb, pattern: &str) -> Result<Self, Error> {
        self.with(Effect::Deny, verb, pattern)
    }

    pub(crate) fn with(mut self, effect: Effect, verb: Verb, text: &str) -> Result<Self, Error> {
        let pattern = Pattern::parse(text).map_err(|error| invalid!("{verb} pattern {text:?}: {error}"))?;
        ensure!(
            pattern.tokens().all(|token| token == PLACEHOLDER || !token.contains(['{', '}'])),
            "{verb} pattern {text:?}: the only placeholder is {PLACEHOLDER}, as a whole token"
        );
        Pattern::parse(&text.replace(PLACEHOLDER, &"n".repeat(Name::MAX_BYTES)))
            .map_err(|error| invalid!("{verb} pattern {text:?}, with the longest name: {error}"))?;
        self.0.push(Rule { effect, verb, pattern, personal: text.contains(PLACEHOLDER) });
        Ok(self)
    }

    /// The rules as fields of an inline TOML table.
    pub(crate) fn fields(&self) -> Vec<String> {
        let field = |effect, verb| {
            let rules = self.0.iter().filter(|rule| rule.effect == effect && rule.verb == verb);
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
}
