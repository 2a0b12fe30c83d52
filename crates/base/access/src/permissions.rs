//! What an admitted client may do.

use std::fmt;

use sinew_topic::{Pattern, covers, overlaps, validate_topic};
use sinew_wire::{PeerId, Quota};

use crate::claim::Claim;
use crate::entry::ANONYMOUS_ROLE;
use crate::list::LOCAL_ROLE;
use crate::login::{ORIGINS, Origin};
use crate::refusal::Refusal;
use crate::rules::{Effect, Replies, Rule, Terms, Verb};
use crate::text::{Name, Timestamp};

/// What one client may do under one version of the list. Only [`Access::admit`](crate::Access::admit) creates it, so a
/// function that takes it cannot be reached without admission.
///
/// [Readmit](crate::Access::readmit) the client when the list changes and when the permissions [expire](Self::expires).
#[derive(Debug)]
pub struct Permissions {
    pub(crate) grant: Grant,
    pub(crate) id: Option<PeerId>,
    pub(crate) open: bool,
    pub(crate) misses_claims: bool,
    pub(crate) expires: Option<Timestamp>,
    pub(crate) claim: Claim,
    pub(crate) origin: Origin,
    pub(crate) client_id: Option<Box<str>>,
    pub(crate) listener: Option<(&'static str, u16)>,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Grant {
    Everything,
    /// `line` admitted the client. Each rule comes with the number of its own line, and has its placeholders filled in.
    Rules {
        name: Name,
        line: usize,
        rules: Vec<(usize, Rule)>,
        terms: Terms,
    },
    /// The client is refused, or admitted only because the list is open.
    Nothing(Refusal),
}

/// How much of a pattern a client must be allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// An allow overlaps it. The caller hides the rest.
    Part,
    /// An allow covers it. The caller hides what is denied.
    Covered,
    /// An allow covers it, and no deny overlaps it.
    Whole,
}

/// The result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub struct Decision<'a> {
    /// Whether the action may proceed. Always true while the list is open.
    pub allowed: bool,
    /// What the list says, whether it is open or not.
    pub reason: Reason<'a>,
}

/// Which line allows or refuses an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason<'a> {
    /// No rules apply to this client.
    Unrestricted,
    /// This line allows it with this pattern.
    Allowed(usize, &'a Pattern),
    /// This line allows the names that start like this.
    AllowedPrefix(usize, &'a str),
    /// This line denies the names that start like this.
    DeniedPrefix(usize, &'a str),
    /// Like an inbox, it needs no allow, and no line denies it.
    Inbox,
    /// This line denies it with this pattern.
    Denied(usize, &'a Pattern),
    /// Neither the client's line, which has this number, nor its role allows it.
    NotAllowed(usize),
    /// A closed list would not admit the client.
    NotAdmitted(Refusal),
}

impl Reason<'_> {
    /// Whether a closed list refuses the action. Count these refusals while the list is open, too.
    pub fn is_refusal(&self) -> bool {
        !matches!(self, Self::Unrestricted | Self::Allowed(..) | Self::AllowedPrefix(..) | Self::Inbox)
    }
}

impl fmt::Display for Reason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unrestricted => f.write_str("no rules apply to this client"),
            Self::Allowed(line, pattern) => write!(f, "line {line} allows {pattern}"),
            Self::AllowedPrefix(line, prefix) => write!(f, "line {line} allows {prefix}*"),
            Self::DeniedPrefix(line, prefix) => write!(f, "line {line} denies {prefix}*"),
            Self::Inbox => f.write_str("an inbox needs no permission"),
            Self::Denied(line, pattern) => write!(f, "line {line} denies {pattern}"),
            Self::NotAllowed(line) => write!(f, "line {line} does not allow it"),
            Self::NotAdmitted(refusal) => refusal.fmt(f),
        }
    }
}

impl Permissions {
    /// Whether the client may use one topic or service. Does not allocate.
    #[must_use]
    pub fn may(&self, verb: Verb, name: &str) -> bool {
        self.check(verb, name).allowed
    }

    /// Like [`may`](Self::may), with the reason. No rule allows a `name` with wildcards: for those, use
    /// [`check_subscription`](Self::check_subscription).
    pub fn check(&self, verb: Verb, name: &str) -> Decision<'_> {
        let matches = |rule: &Rule| {
            if rule.is_prefix { name.starts_with(rule.pattern.as_str()) } else { rule.pattern.matches(name) }
        };
        self.decide(verb, matches, |allow| matches(allow) && self.reaches(allow, name) && validate_topic(name).is_ok())
    }

    /// Checks a subscription: one allow must cover `pattern`, and no deny may cover it. In a queue group no deny may
    /// even overlap it, because the client could be chosen for a message that it must not receive.
    ///
    /// An allowed subscription may still [need a filter](Self::needs_filter).
    pub fn check_subscription(&self, pattern: &Pattern, queue_group: bool) -> Decision<'_> {
        self.check_pattern(Verb::Subscribe, pattern, if queue_group { Extent::Whole } else { Extent::Covered })
    }

    /// Checks one verb for the names that a pattern matches.
    pub fn check_pattern(&self, verb: Verb, pattern: &Pattern, extent: Extent) -> Decision<'_> {
        let conflicts = if extent == Extent::Whole { overlaps } else { covers };
        let suffices = if extent == Extent::Part { overlaps } else { covers };
        self.decide(
            verb,
            |deny| conflicts(&deny.pattern, pattern),
            |allow| suffices(&allow.pattern, pattern) && self.reaches(allow, pattern.as_str()),
        )
    }

    /// Checks sending or receiving one reply. An inbox needs no allow, but a deny applies to it.
    pub fn check_reply(&self, verb: Verb, name: &str) -> Decision<'_> {
        self.unless_denied(self.check(verb, name))
    }

    /// Checks a subscription to an inbox. Each reply must still pass [`check_reply`](Self::check_reply).
    pub fn check_inbox(&self, pattern: &Pattern) -> Decision<'_> {
        self.unless_denied(self.check_subscription(pattern, false))
    }

    /// Checks an action that needs no allow, and stands for all of `pattern`. No deny may overlap that.
    pub fn check_denies(&self, verb: Verb, pattern: &Pattern) -> Decision<'_> {
        self.unless_denied(self.check_pattern(verb, pattern, Extent::Whole))
    }

    fn unless_denied<'a>(&self, decision: Decision<'a>) -> Decision<'a> {
        if self.is_explicit() { decision } else { self.waive_allow(decision) }
    }

    /// In MQTT, `#` does not match a topic that starts with `$`, which is `/24` in a name.
    fn reaches(&self, allow: &Rule, name: &str) -> bool {
        !(name.starts_with("/24") && self.is_explicit() && allow.pattern.first_token().is_none())
    }

    pub(crate) fn waive_allow<'a>(&self, decision: Decision<'a>) -> Decision<'a> {
        match decision.reason {
            Reason::NotAdmitted(_) if !self.open => decision,
            Reason::NotAllowed(_) | Reason::NotAdmitted(_) => Decision { allowed: true, reason: Reason::Inbox },
            _ => decision,
        }
    }

    /// Whether the client is held to rules: there is a list, it is closed, and the client is not the node's owner.
    pub fn is_enforced(&self) -> bool {
        !self.open && !self.is_unrestricted()
    }

    /// Whether each topic delivered to this subscription, live or retained, must be checked with [`may`](Self::may).
    pub fn needs_filter(&self, pattern: &Pattern) -> bool {
        self.check_subscription(pattern, true).reason.is_refusal()
    }

    /// The allowed patterns with their line numbers, for error messages.
    pub fn allowed(&self, verb: Verb) -> impl Iterator<Item = (usize, &Pattern)> {
        self.rules(Effect::Allow, verb).filter(|(_, rule)| !rule.is_prefix).map(|(line, rule)| (*line, &rule.pattern))
    }

    /// The allowed patterns and prefixes, as an operator types them.
    pub fn allowed_texts(&self, verb: Verb) -> Vec<String> {
        let text = |rule: &Rule| format!("{}{}", rule.pattern, if rule.is_prefix { "*" } else { "" });
        self.rules(Effect::Allow, verb).map(|(_, rule)| text(rule)).collect()
    }

    /// Whether the verb needs an allow of its own. `read` and `consume` do only if a line of the client has them.
    pub fn lists(&self, verb: Verb) -> bool {
        !verb.is_optional() || self.terms().is_some_and(|terms| terms.listed.contains(&verb))
    }

    /// Whether reading these topics is enough to use their consumer.
    pub(crate) fn consumes_by_reading(&self, topics: &[Pattern]) -> bool {
        let is_covered = |topic: &Pattern| {
            self.terms().is_some_and(|terms| terms.consumable.iter().any(|allow| covers(allow, topic)))
        };
        !self.lists(Verb::Consume) || (!topics.is_empty() && topics.iter().all(is_covered))
    }

    /// The value of a quota. `None` without one, and while the list is open.
    pub fn quota(&self, quota: Quota) -> Option<u64> {
        self.terms().filter(|_| !self.open)?.quotas.get(&quota).copied()
    }

    /// The field `replies` of the client's line or role.
    pub fn replies(&self) -> Option<Replies> {
        self.terms()?.replies
    }

    /// Whether inboxes and JetStream's subjects need an allow like any other name.
    pub fn is_explicit(&self) -> bool {
        self.terms().is_some_and(|terms| terms.is_explicit)
    }

    /// Whether the client may connect to a listener.
    pub fn may_enter(&self, protocol: &str, port: u16) -> bool {
        let matches = |listener: &String| listener == protocol || *listener == format!("{protocol}:{port}");
        self.open || self.terms().is_none_or(|terms| terms.via.iter().all(|line| line.iter().any(matches)))
    }

    /// Refuses a client that may not use its listener.
    pub(crate) fn on(mut self, listener: Option<(&'static str, u16)>) -> Self {
        if let Grant::Rules { line, .. } = self.grant
            && listener.is_some_and(|(protocol, port)| !self.may_enter(protocol, port))
        {
            self.grant = Grant::Nothing(Refusal::WrongListener(line));
        }

        Self { listener, ..self }
    }

    fn terms(&self) -> Option<&Terms> {
        if let Grant::Rules { terms, .. } = &self.grant { Some(terms) } else { None }
    }

    /// The patterns that the client is kept from.
    pub fn denied(&self, verb: Verb) -> impl Iterator<Item = &Pattern> {
        self.rules(Effect::Deny, verb)
            .filter(|(_, rule)| self.is_enforced() && !rule.is_prefix)
            .map(|(_, rule)| &rule.pattern)
    }

    /// The name of the client's line or certificate, or `local`.
    pub fn name(&self) -> Option<&Name> {
        if let Grant::Rules { name, .. } = &self.grant { Some(name) } else { None }
    }

    /// The [name](Self::name), unless it is one that the clients without a login share.
    pub fn login(&self) -> Option<&str> {
        self.name().map(Name::as_str).filter(|name| ![LOCAL_ROLE, ANONYMOUS_ROLE].contains(name))
    }

    /// The name in the client's certificate, or a user name that matches no line. It is not verified.
    pub fn claimed_name(&self) -> Option<&str> {
        match &self.claim {
            Claim::Certified { certificate, .. } => Some(certificate.name.as_str()),
            Claim::Unmatched(user, _) | Claim::Issued { login: user, .. } | Claim::Tls(user) => Some(user),
            _ => None,
        }
    }

    /// The id to publish under. `None` for a client of another protocol without a valid login.
    pub fn id(&self) -> Option<PeerId> {
        self.id
    }

    /// What a node needs to admit a client of another protocol again while it is away: its origin and its id. It holds
    /// no secret, so a password that matches no line is saved as no login.
    pub fn saved_login(&self) -> Vec<u8> {
        let origin = ORIGINS.iter().position(|origin| *origin == self.origin).unwrap_or(0) as u8;
        std::iter::once(origin)
            .chain(self.id.iter().flat_map(|id| *id.public_key()))
            .chain(self.claim.saved_name())
            .collect()
    }

    /// Whether it is a saved session that has yet to meet a new `require`. It keeps its messages, but must not act.
    pub fn awaits_token(&self) -> bool {
        self.misses_claims && !self.open
    }

    /// When the certificate, its invite or the open period ends, whichever is first.
    pub fn expires(&self) -> Option<Timestamp> {
        self.expires
    }

    /// The refusal that the client would get if the list were not open.
    pub fn tolerated(&self) -> Option<Refusal> {
        if let Grant::Nothing(refusal) = self.grant { Some(refusal) } else { None }
    }

    /// Why the client must be disconnected. Only [`Access::readmit`](crate::Access::readmit) returns such permissions.
    pub fn refusal(&self) -> Option<Refusal> {
        self.tolerated().filter(|_| !self.open)
    }

    /// Whether no rules apply to the client.
    pub fn is_unrestricted(&self) -> bool {
        self.grant == Grant::Everything
    }

    /// Whether both give the same decisions, with the same reasons, for the same time.
    pub fn is_equivalent(&self, other: &Self) -> bool {
        (&self.grant, self.id, self.open, self.expires) == (&other.grant, other.id, other.open, other.expires)
            && self.misses_claims == other.misses_claims
    }

    /// Whether they are the same client's, and allow all that `earlier` allowed.
    pub fn includes(&self, earlier: &Self) -> bool {
        // A login gets its first `consume` together with its first `subscribe`. Before, it could take no messages.
        let read_nothing = [Verb::Subscribe, Verb::Read].into_iter().all(|verb| earlier.allowed(verb).next().is_none());
        let keeps = |verb| {
            (self.lists(verb) == earlier.lists(verb) || (verb == Verb::Consume && read_nothing && self.lists(verb)))
                && earlier.allowed(verb).all(|(_, old)| self.allowed(verb).any(|(_, new)| covers(new, old)))
                && self.denied(verb).all(|new| earlier.denied(verb).any(|old| covers(old, new)))
        };
        let is_same_client = (self.id, self.name()) == (earlier.id, earlier.name())
            && (earlier.is_explicit() || !self.is_explicit())
            && self.refusal().is_none();
        is_same_client && (!self.is_enforced() || (earlier.is_enforced() && Verb::ALL.into_iter().all(keeps)))
    }

    fn rules(&self, effect: Effect, verb: Verb) -> impl Iterator<Item = &(usize, Rule)> {
        let rules = if let Grant::Rules { rules, .. } = &self.grant { rules.as_slice() } else { &[] };
        rules.iter().filter(move |(_, rule)| rule.effect == effect && rule.verb == verb)
    }

    fn decide(&self, verb: Verb, denies: impl Fn(&Rule) -> bool, allows: impl Fn(&Rule) -> bool) -> Decision<'_> {
        let reason = match self.grant {
            Grant::Everything => Reason::Unrestricted,
            Grant::Nothing(refusal) => Reason::NotAdmitted(refusal),
            Grant::Rules { line, .. } => {
                if let Some((line, rule)) = self.rules(Effect::Deny, verb).find(|(_, rule)| denies(rule)) {
                    match rule.is_prefix {
                        true => Reason::DeniedPrefix(*line, rule.pattern.as_str()),
                        false => Reason::Denied(*line, &rule.pattern),
                    }
                } else if let Some((line, rule)) = self.rules(Effect::Allow, verb).find(|(_, rule)| allows(rule)) {
                    match rule.is_prefix {
                        true => Reason::AllowedPrefix(*line, rule.pattern.as_str()),
                        false => Reason::Allowed(*line, &rule.pattern),
                    }
                } else if !self.lists(verb) {
                    Reason::Inbox
                } else {
                    Reason::NotAllowed(line)
                }
            }
        };
        Decision { allowed: self.open || !reason.is_refusal(), reason }
    }
}
