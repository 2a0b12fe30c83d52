//! Translates what a NATS user may do with JetStream.
//!
//! nats-server looks only at the subject of a request. An imported user keeps its permissions for these subjects, and
//! gets the rights on streams that the allowed requests need.

use sinew_access::{Rules, Verb};
use sinew_topic::{Pattern, overlaps};

use super::value::{Kind, Map};

pub(super) const ALL: &str = "$JS.>";

/// The topics that the streams of NATS clients can hold.
const STORED: [&str; 3] = [">", "$kv.>", "$O.>"];

/// The requests that can need `manage`.
const CHANGES: [&str; 6] = [
    "$JS.API.*.CREATE.>",
    "$JS.API.*.DELETE.>",
    "$JS.API.STREAM.UPDATE.*",
    "$JS.API.STREAM.PURGE.*",
    "$JS.API.STREAM.MSG.DELETE.*",
    "$JS.API.CONSUMER.DURABLE.CREATE.>",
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

/// `requests` are the subjects under `$JS.` that the user may publish to.
pub(super) fn add_rights(mut rules: Rules, requests: &[&Pattern], subscribes_to_all: bool) -> Rules {
    if !subscribes_to_all {
        rules = STORED.iter().try_fold(rules, |rules, topics| rules.allow(Verb::Read, topics)).expect(CONSTANT);
    }

    let changes = CHANGES.map(|change| Pattern::parse(change).expect(CONSTANT));
    if requests.iter().any(|request| changes.iter().any(|change| overlaps(request, change))) {
        rules = rules.allow(Verb::Manage, ">").expect(CONSTANT);
    }
    rules
}
