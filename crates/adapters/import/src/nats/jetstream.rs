//! Translates what a NATS user may do with JetStream.
//!
//! nats-server refuses the requests whose subjects are not allowed. In Sinew they need no allow, so each kind of request
//! that is not allowed as a whole gets a deny.

use sinew_access::{Rules, Verb};
use sinew_topic::{Pattern, covers, overlaps};

use super::value::{Kind, Map};
use crate::place::Place;
use crate::plan::Plan;

pub(super) const ALL: &str = "$JS.>";

/// The kinds of requests that Sinew serves.
const REQUESTS: [&str; 22] = [
    "$JS.API.INFO",
    "$JS.API.STREAM.NAMES",
    "$JS.API.STREAM.LIST",
    "$JS.API.STREAM.CREATE.*",
    "$JS.API.STREAM.UPDATE.*",
    "$JS.API.STREAM.INFO.*",
    "$JS.API.STREAM.DELETE.*",
    "$JS.API.STREAM.PURGE.*",
    "$JS.API.STREAM.MSG.GET.*",
    "$JS.API.STREAM.MSG.DELETE.*",
    "$JS.API.DIRECT.GET.*",
    "$JS.API.DIRECT.GET.*.>",
    "$JS.API.CONSUMER.NAMES.*",
    "$JS.API.CONSUMER.LIST.*",
    "$JS.API.CONSUMER.CREATE.*",
    "$JS.API.CONSUMER.CREATE.*.*",
    "$JS.API.CONSUMER.CREATE.*.*.>",
    "$JS.API.CONSUMER.DURABLE.CREATE.*.*",
    "$JS.API.CONSUMER.INFO.*.*",
    "$JS.API.CONSUMER.DELETE.*.*",
    "$JS.API.CONSUMER.MSG.NEXT.*.*",
    "$JS.ACK.*.*.>",
];

const CONSTANT: &str = "the constants are patterns";

/// Whether the block of a server or an account turns JetStream on.
pub(super) fn is_enabled(block: &Map) -> bool {
    let is_on = |kind: &Kind| matches!(kind, Kind::Text(text) if ["true", "yes", "on", "enable", "enabled"].contains(&text.to_lowercase().as_str()));
    let Some((_, value)) = block.0.iter().find(|(key, _)| key.eq_ignore_ascii_case("jetstream")) else { return false };

    match &value.kind {
        Kind::Map(settings) => settings.clone().take("enable enabled").is_none_or(|value| is_on(&value.kind)),
        other => is_on(other),
    }
}

/// The subjects under `$JS.` in a user's permission to publish.
#[derive(Default)]
pub(super) struct Requests {
    /// The user has no list of allowed subjects.
    pub(super) allows_all: bool,
    pub(super) allowed: Vec<(Pattern, Place)>,
    /// These are among the user's rules already.
    pub(super) denied: Vec<(Pattern, Place)>,
}

impl Requests {
    /// Denies the requests that are not allowed. A user of the whole API of a server with JetStream may manage streams.
    pub(super) fn add_to(&self, mut rules: Rules, is_enabled: bool, plan: &mut Plan) -> Rules {
        let kinds = REQUESTS.map(|kind| Pattern::parse(kind).expect(CONSTANT));
        let is_allowed = |kind: &Pattern| self.allows_all || self.allowed.iter().any(|(allow, _)| covers(allow, kind));
        let refused: Vec<_> = kinds.iter().filter(|kind| !is_allowed(kind)).collect();
        for (allow, at) in self.allowed.iter().filter(|(allow, _)| refused.iter().any(|kind| overlaps(allow, kind))) {
            plan.differs(
                at,
                format_args!("{allow} is refused: a request can only be allowed for all streams and consumers"),
            );
        }

        if refused.len() == kinds.len() {
            return rules.deny(Verb::Publish, ALL).expect(CONSTANT);
        }
        for kind in &refused {
            rules = rules.deny(Verb::Publish, kind.as_str()).expect(CONSTANT);
        }

        // A node of 0.1.2 ignores the denies, so they must not be all that limits `manage`.
        let api = Pattern::parse("$JS.API.>").expect(CONSTANT);
        let deny = self.denied.iter().find(|(deny, _)| overlaps(deny, &api));
        if is_enabled && deny.is_none() && !refused.iter().any(|kind| overlaps(kind, &api)) {
            return rules.allow(Verb::Manage, ">").expect(CONSTANT);
        }

        // Without JetStream in the file, `>` alone does not show that the user has streams.
        let named = deny.into_iter().chain(&self.allowed).find(|(pattern, _)| pattern.as_str() != ALL);
        if let Some((_, at)) = named {
            plan.differs(at, "this user cannot create, change or remove streams until it is granted manage");
        }

        rules
    }
}
