//! What a run may have to wait for.

use std::sync::Arc;

use crate::node::Remote;
use crate::node_queue::Forwarded;
use crate::route::{Audience, Route};
use crate::run::Slice;
use crate::stored::intake::Account;
use crate::subscription::Subscription;
use crate::workers::Job;

/// A part of a run that cannot be queued yet.
#[derive(Debug)]
pub(super) enum Blocked {
    /// The subscription's queue is full.
    Queue(Arc<Subscription>, Slice),
    /// The node's queue is full, or the node has put this publisher on hold.
    Remote(Arc<Remote>, Forwarded),
    /// The worker's job queue is full.
    Worker(usize, Job),
    /// No member of the queue group has room.
    Share(Arc<str>, Slice),
    /// The workers have not finished this publisher's earlier runs.
    BehindWorkers(Arc<Route>, Slice, Audience),
    /// The run is queued for the store, which is far behind this publisher.
    Store(Arc<Account>),
}

impl Blocked {
    pub(super) const fn slice(&self) -> Option<&Slice> {
        match self {
            Self::Queue(_, slice) | Self::Share(_, slice) | Self::BehindWorkers(_, slice, _) => Some(slice),
            Self::Remote(_, item) => Some(&item.slice),
            Self::Worker(_, job) => Some(&job.slice),
            Self::Store(_) => None,
        }
    }

    /// Other messages for the same destination.
    pub(super) fn with_slice(&self, slice: Slice) -> Self {
        match self {
            Self::Queue(subscription, _) => Self::Queue(Arc::clone(subscription), slice),
            Self::Remote(remote, item) => Self::Remote(Arc::clone(remote), Forwarded::new(slice, Arc::clone(&item.to))),
            Self::Worker(worker, job) => Self::Worker(*worker, Job { slice, route: Arc::clone(&job.route) }),
            Self::Share(name, _) => Self::Share(Arc::clone(name), slice),
            Self::BehindWorkers(route, _, audience) => Self::BehindWorkers(Arc::clone(route), slice, audience.clone()),
            Self::Store(account) => Self::Store(Arc::clone(account)),
        }
    }
}

/// The destination of a blocked part.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) enum Target {
    /// A subscription, by its key.
    Queue(u64),
    /// Another node, by its number.
    Remote(u64),
    Group(Arc<str>),
    Worker(usize),
    /// Any delivery worker.
    Workers,
}
