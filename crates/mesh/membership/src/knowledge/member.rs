//! The state of one member that is up, or lost.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_wire::PeerId;

use crate::record::Record;

/// Whether a node keeps its identity when it restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum KeyStorage {
    /// It does.
    Saved,
    /// Its key ends with its process.
    Unsaved,
    /// Nobody has said. It may return, so it is awaited like a node with a saved key.
    #[default]
    Unknown,
}

/// What a member's record and its place say about it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Traits {
    /// Its name for people. May be empty.
    pub name: String,
    /// Whether it can return after a restart.
    pub key: KeyStorage,
    /// It is embedded, and has served only its own program. Any other node may get a client with any name.
    pub has_only_own_clients: bool,
    /// It says that it has lost half of its realm.
    pub is_cut_off: bool,
    /// It runs on this host, so this node can see when its process has ended.
    pub is_local: bool,
    /// It runs the release before this one.
    pub is_older: bool,
}

/// What one run of a node passes on to the next about a member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Memory {
    /// Only the name and the storage of the key are kept.
    pub traits: Traits,
    /// Whether it counts towards half of the realm.
    pub counts: bool,
    /// It had left or been given up, and is remembered only for its addresses.
    pub is_gone: bool,
    /// How long ago that run ended. Zero if that is not known.
    pub age: Duration,
}

/// The patterns that a node's clients have subscribed to, each with its queue group.
pub type Subscriptions = BTreeSet<(String, Option<String>)>;

/// An unreachable node, as one member tells another that has just joined.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AbsentMember {
    /// Its identity.
    pub node: PeerId,
    /// The services that it had, or `None` if it counts for all.
    pub services: Option<BTreeSet<String>>,
    /// The subscriptions that it had, or `None` if it counts for all topics.
    pub subscriptions: Option<Subscriptions>,
    /// Whether clients with other names may have come to it since.
    pub may_have_any_name: bool,
    /// For how long it has been unreachable.
    pub age: Duration,
}

/// A member that is up.
#[derive(Debug)]
pub(super) struct Contact {
    pub(super) traits: Traits,
    pub(super) since: Instant,
    pub(super) heard: Option<Instant>,
    pub(super) suspected: Option<Instant>,
    pub(super) has_ended: bool,
    /// Whether it counts towards half of the realm. A script that starts beside a node that is cut off does not.
    pub(super) counts: bool,
    /// It has been cut off ever since this node joined it, so this node has met no more of the realm than it has.
    pub(super) passes_doubt_on: bool,
    /// The subscriptions for which it was missing before it came up. They count until its state has arrived.
    pub(super) former_subscriptions: Option<Subscriptions>,
}

/// How this node knows of a lost member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// It has failed in this run.
    Failure,
    /// It was a member in the last run.
    Memory,
    /// It had left before the last run ended, and may have come back since.
    Goodbye,
    /// Another member has said what it provided.
    Report,
    /// It is running, but is refused as too old.
    Refusal,
}

/// A member that cannot be reached, but may be running.
#[derive(Debug)]
pub(super) struct Loss {
    pub(super) source: Source,
    pub(super) traits: Traits,
    /// Its record, while the membership has it as failed.
    pub(super) record: Option<Arc<Record>>,
    /// When this node learned of the loss.
    pub(super) since: Instant,
    /// For how long the member had been lost by then.
    pub(super) age: Duration,
    /// The last failure among the members that were up at `since`.
    pub(super) last_failure: Instant,
    /// Until when results name it as missing.
    pub(super) missing_until: Instant,
    /// The services that it is known to have had. `None` if nobody has said.
    pub(super) services: Option<BTreeSet<String>>,
    /// The same for its subscriptions.
    pub(super) subscriptions: Option<Subscriptions>,
    /// Until when it counts for all services. Set if its own are not all known.
    pub(super) unknown_until: Option<Instant>,
    pub(super) has_ended: bool,
    /// Whether it counts towards half of the realm.
    pub(super) counts: bool,
}

impl Loss {
    pub(super) const fn new(source: Source, traits: Traits, since: Instant, missing_until: Instant) -> Self {
        Self {
            source,
            record: None,
            traits,
            since,
            age: Duration::ZERO,
            last_failure: since,
            missing_until,
            services: None,
            subscriptions: None,
            unknown_until: None,
            has_ended: false,
            counts: false,
        }
    }

    /// Its process has ended. A node with a saved key may have started again, out of reach.
    pub(super) fn end(&mut self) {
        self.has_ended = true;
        self.counts &= self.traits.key != KeyStorage::Unsaved;
    }

    pub(super) fn is_missing(&self, now: Instant) -> bool {
        now < self.missing_until
    }

    pub(super) fn has_known_services(&self) -> bool {
        self.services.as_ref().is_some_and(|services| !services.is_empty() || self.unknown_until.is_none())
    }

    pub(super) fn had(&self, matters: impl Fn(&str) -> bool) -> bool {
        self.services.iter().flatten().any(|name| matters(name))
    }

    pub(super) fn counts_for_all(&self, now: Instant) -> bool {
        self.unknown_until.is_some_and(|until| now < until)
    }

    /// Whether clients with any name may have come to it since it was lost.
    pub(super) const fn may_have_any_name(&self) -> bool {
        !self.traits.has_only_own_clients && !self.has_ended
    }
}
