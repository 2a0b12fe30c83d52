//! The facts that a node announces among its patterns, because the announcement of a pattern has no room for them.
//!
//! Only this module knows their names. No client can use such a name, so a node that does not know a fact forwards
//! nothing for it.

use sinew_topic::{MAX_NAME_BYTES, MAX_TOKENS, Pattern};

use crate::subscription::spec::Owner;

/// A fact about a node's subscriptions to one pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fact {
    /// They are all *watchers*: subscribers that answer no request.
    Watched,
    /// All direct ones have the policy `latest`.
    Latest,
    /// Some are [roamers](crate::interest::roamers). The value has their names.
    Roamers,
    /// One is a [capture](crate::stored::capture).
    Stored,
    /// The pattern is an [inbox](crate::inbox) of this owner. It is announced in place of the pattern.
    Claim(Owner),
}

impl Fact {
    /// The name under which it is announced, if that is not too long.
    pub(crate) fn name(self, pattern: &Pattern) -> Option<Pattern> {
        let name = match self {
            Self::Watched => format!("$watched.{pattern}"),
            Self::Latest => format!("$latest.{pattern}"),
            Self::Roamers => format!("$roamers.{pattern}"),
            Self::Stored => format!("$stored.{pattern}"),
            Self::Claim(owner) => format!("$inbox.{:x}.{}", owner.0, pattern.as_str().split_once('.')?.1),
        };
        Pattern::parse(&name).ok()
    }

    /// Whether the claim of an inbox has a name, whoever owns it. The owner is a further token of up to 16 digits.
    pub(crate) fn can_claim(inbox: &Pattern) -> bool {
        inbox.as_str().len() + 17 <= MAX_NAME_BYTES && inbox.as_str().split('.').count() < MAX_TOKENS
    }

    /// The fact that has this name, and its pattern.
    pub(crate) fn read(announced: &Pattern) -> Option<(Self, Pattern)> {
        let (fact, pattern) = match announced.as_str().split_once('.')? {
            ("$watched", pattern) => (Self::Watched, Pattern::parse(pattern)),
            ("$latest", pattern) => (Self::Latest, Pattern::parse(pattern)),
            ("$roamers", pattern) => (Self::Roamers, Pattern::parse(pattern)),
            ("$stored", pattern) => (Self::Stored, Pattern::parse(pattern)),
            ("$inbox", claim) => {
                let (owner, rest) = claim.split_once('.')?;
                (Self::Claim(Owner(u64::from_str_radix(owner, 16).ok()?)), Pattern::parse(&format!("_INBOX.{rest}")))
            }
            _ => return None,
        };
        Some((fact, pattern.ok()?))
    }
}

#[test]
fn each_fact_keeps_its_name() {
    for (fact, pattern, name) in [
        (Fact::Watched, "a.*", "$watched.a.*"),
        (Fact::Latest, ">", "$latest.>"),
        (Fact::Roamers, "a.>", "$roamers.a.>"),
        (Fact::Stored, "$kv.a.>", "$stored.$kv.a.>"),
        (Fact::Claim(Owner(0xab)), "_INBOX.x.*", "$inbox.ab.x.*"),
    ] {
        let [pattern, name] = [pattern, name].map(|text| Pattern::parse(text).unwrap());
        assert_eq!(Fact::read(&pattern), None);
        assert_eq!(fact.name(&pattern).as_ref(), Some(&name));
        assert_eq!(Fact::read(&name), Some((fact, pattern)));
    }
}
