//! Puts this node's addresses, subscriptions and services into its record.

use std::time::Instant;

use sinew_membership::{Interest, Key, MAX_GROUPS, ServiceSummary, Value};
use sinew_pubsub::NodeInterest;
use tracing::warn;

use super::Driver;
use crate::realm::partners::REPLICA;
use crate::realm::tags;

impl Driver {
    pub(super) fn set_addresses(&mut self) {
        // A node that does not know of a replica may conclude that the realm has no store.
        if self.context.tags.borrow().contains_key(REPLICA) {
            self.context.arrival.hurry();
        }

        let data = tags::append((self.data)(&self.mesh), &self.context.tags.borrow());
        self.membership.set_addresses(data, self.mesh.clone(), Instant::now());
    }

    /// Publishes all changes of subscriptions and services so far.
    pub(super) fn take_changes(&mut self) {
        self.pubsub.interest().hurry();
        self.take_interest(usize::MAX);
        self.take_services(usize::MAX);
    }

    pub(super) fn take_interest(&mut self, max: usize) {
        for (pattern, mut interest) in self.pubsub.interest().take(max) {
            if let Some(NodeInterest { groups, .. }) = &mut interest
                && groups.len() > MAX_GROUPS
            {
                self.context.counters.unpublished.inc();
                warn!(
                    pattern = pattern.as_str(),
                    "only {MAX_GROUPS} queue groups of this pattern are published to other nodes"
                );
                groups.truncate(MAX_GROUPS);
            }
            self.publish(Key::Interest(pattern.as_str().to_owned()), interest.map(published));
        }
    }

    pub(super) fn take_services(&mut self, max: usize) {
        for (name, instances) in self.changes.take(max) {
            let value = instances.map(|instances| Value::Service(ServiceSummary { instances }));
            self.publish(Key::Service(name), value);
        }
    }

    fn publish(&mut self, key: Key, value: Option<Value>) {
        match self.membership.set(key, value, Instant::now()) {
            Ok(version) => self.pubsub.interest().published(version),
            Err(error) => {
                self.context.counters.unpublished.inc();
                warn!(%error, "a subscription or service could not be published to other nodes");
            }
        }
    }
}

fn published(interest: NodeInterest) -> Value {
    let NodeInterest { direct, blocking, groups } = interest;
    let groups = groups.into_iter().map(|(name, members)| (name.as_ref().to_owned(), members)).collect();
    Value::Interest(Interest { direct, blocking, groups })
}
