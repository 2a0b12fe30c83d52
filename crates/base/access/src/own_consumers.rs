//! The entries of `consume` that allow only the consumers that a login, or any login of a role, has created.
//!
//! No stream's name starts with `$`. So a node that does not know these entries reads them, and finds that they allow
//! no consumer. The store records the entry itself as the owner of a new consumer.

use sinew_topic::Pattern;
use sinew_wire::stream::QUEUE_CONSUMER;

use crate::error::Error;
use crate::permissions::Permissions;
use crate::placeholder::NAME;
use crate::rules::{Rules, Verb};
use crate::text::Name;

const OF_LOGIN: &str = "$own.";
const OF_ROLE: &str = "$role.";

impl Rules {
    /// Narrows `consume` to the consumers that the login has created, or else any login of `role`. Queues whose jobs it
    /// may read and streams that it may manage stay open to it.
    pub fn with_own_consumers(self, role: Option<&Name>) -> Result<Self, Error> {
        let owner = role.map_or_else(|| format!("{OF_LOGIN}{NAME}"), |role| format!("{OF_ROLE}{role}"));
        self.allow(Verb::Consume, &owner)
    }
}

/// Whether an entry of `consume` names an owner instead of a consumer.
pub fn is_consumer_owner(entry: &str) -> bool {
    entry.starts_with(OF_LOGIN) || entry.starts_with(OF_ROLE)
}

impl Permissions {
    /// The owners whose consumers the client may use. Its new consumers belong to the first.
    pub fn consumer_owners(&self) -> impl Iterator<Item = &str> {
        self.allowed(Verb::Consume).map(|(_, entry)| entry.as_str()).filter(|entry| is_consumer_owner(entry))
    }

    /// Whether a client with [owners](Self::consumer_owners) may use this consumer, whoever has created it.
    pub(crate) fn shares_consumer(&self, stream: &str, consumer: &str, topics: &[Pattern]) -> bool {
        let is_job = |topic: &Pattern| topic.tokens().take(2).eq(["$queue", stream]);
        let is_queue = consumer == QUEUE_CONSUMER && topics.iter().all(is_job);

        is_queue || !self.check(Verb::Manage, stream).reason.is_refusal()
    }
}
