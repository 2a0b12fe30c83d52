use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_wire::{PeerId, Procedure, ProviderHealth};

/// Key-value pairs that describe an instance, in the order announced.
pub type Metadata = Arc<[(String, String)]>;

/// The holder of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Owner {
    /// The node's number for the session. Never reused.
    pub session: u64,
    /// The client's authenticated identity. Several clients may share it.
    pub peer: PeerId,
    /// A number that the client chooses for itself and keeps across reconnects.
    pub instance: u64,
}

/// Identifies a lease on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct LeaseId {
    /// The session that holds it.
    pub session: u64,
    /// The client's number for it.
    pub lease: u32,
}

/// What a client says about the state that it announces. A client before release 0.1.7 says nothing, which is the default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Stamp {
    /// Grows with each announcement and update of the client, over all its connections. It is 0 if unknown.
    pub version: u64,
    /// How long the client has had this state. An announcement that is repeated after a reconnect keeps its age.
    pub age: Duration,
}

/// A request for a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer<'a> {
    /// The client's number for the lease.
    pub lease: u32,
    /// Name of the service: [`check_name`](crate::leases::check_name).
    pub name: &'a str,
    /// Time to live without a renewal; zero for [`Limits::default_ttl`](crate::leases::Limits::default_ttl).
    pub ttl: Duration,
    /// Key-value pairs that describe the instance.
    pub metadata: Vec<(String, String)>,
    /// Call settings, if the instance accepts calls.
    pub procedure: Option<Procedure>,
}

/// An immutable record of one instance. A change replaces the record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    /// The node's number for it. Never reused. A lease that moves to another session gets a new number.
    pub number: u64,
    /// The holder of the lease.
    pub owner: Owner,
    /// The client's number for the lease.
    pub lease: u32,
    /// Key-value pairs that describe it.
    pub metadata: Metadata,
    /// The client's login, if the client has asked to show it.
    pub login: Option<Arc<str>>,
    /// When it was last announced. A renewal does not count.
    pub announced: Instant,
    /// Its version, and its age at that time.
    pub stamp: Stamp,
    /// Call settings, if it accepts calls.
    pub procedure: Option<Arc<Procedure>>,
    /// The health that it reports.
    pub health: ProviderHealth,
    /// Time to live without a renewal.
    pub ttl: Duration,
    /// When the lease ends unless it is renewed.
    pub expires: Instant,
}

impl Instance {
    /// The lease.
    pub const fn id(&self) -> LeaseId {
        LeaseId { session: self.owner.session, lease: self.lease }
    }

    /// The time since the application has announced or updated it.
    pub fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.announced).saturating_add(self.stamp.age)
    }
}

/// A lease that was granted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Announced {
    /// The name, shared with the registry.
    pub name: Arc<str>,
    /// The instance: [`Instance::number`].
    pub number: u64,
    /// Time to live without a renewal.
    pub ttl: Duration,
    /// The service's instance count, including this one.
    pub instances: u32,
    /// The lease that this one replaces, if the client reconnected before the node noticed the old session's end.
    pub ended: Option<Ended>,
}

/// A lease that has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ended {
    /// The lease.
    pub id: LeaseId,
    /// The instance: [`Instance::number`].
    pub number: u64,
    /// Its name.
    pub name: Arc<str>,
    /// The service's remaining instance count.
    pub instances: u32,
}
