//! Puts this node's addresses, subscriptions and services into its record.

use std::time::Instant;

use sinew_membership::{Interest, Key, MAX_GROUPS, ServiceSummary, Tag, Value};
use sinew_pubsub::{MAX_ANNOUNCED_GROUPS, NodeInterest};
use tracing::{info, warn};

use super::Driver;

const _: () = assert!(MAX_ANNOUNCED_GROUPS == MAX_GROUPS);

impl Driver {
    pub(super) fn set_addresses(&mut self) {
        let tags = self.context.tags.borrow().clone();
        // A node that does not know of a replica may conclude that the realm has no store.
        if tags.has(Tag::Replica) {
            self.context.arrival.hurry();
        }
        for tag in tags.invalid() {
            warn!(
                ?tag,
                "other nodes do not learn this fact about the node, because its value is too long or not printable"
            );
        }

        let addresses = (self.data)(&self.mesh);
        let data = tags.after(addresses.clone());
        let left_out: Vec<_> = addresses.into_iter().filter(|address| !data.contains(address)).collect();
        if left_out != self.left_out && !left_out.is_empty() {
            info!(?left_out, "the node's record has no room for these addresses; choose some with `mesh.advertise`");
        }
        self.left_out = left_out;

        self.membership.set_addresses(data, self.mesh.clone(), Instant::now());
    }

    /// Publishes all changes of subscriptions and services so far.
    pub(super) fn take_changes(&mut self) {
        self.pubsub.interest().hurry();
        self.changes.hurry();
        self.take_interest(usize::MAX);
        self.take_services(usize::MAX);
    }

    pub(super) fn take_interest(&mut self, max: usize) {
        for (pattern, mut interest) in self.pubsub.interest().take(max) {
            // Pub/sub refuses further groups, but two of them may have raced for the last place.
            if let Some(NodeInterest { groups, .. }) = &mut interest
                && groups.len() > MAX_GROUPS
            {
                groups.truncate(MAX_GROUPS);
                self.context.counters.unpublished.inc();
                self.pubsub.report_gap(|other| *other == pattern);
            }

            let has_room = self.publish(Key::Interest(pattern.as_str().to_owned()), interest.map(published));
            self.pubsub.note_announced(&pattern, has_room);
        }
    }

    pub(super) fn take_services(&mut self, max: usize) {
        for (name, instances) in self.changes.take(max) {
            let value = instances.map(|instances| Value::Service(ServiceSummary { instances }));
            self.publish(Key::Service(name), value);
        }
    }

    /// Returns whether the record has had room.
    fn publish(&mut self, key: Key, value: Option<Value>) -> bool {
        let result = self.membership.set(key, value, Instant::now());
        match result {
            Ok(version) => self.pubsub.interest().published(version),
            Err(error) => {
                self.context.counters.unpublished.inc();
                warn!(%error, "a subscription or service could not be published to other nodes");
            }
        }
        result.is_ok()
    }
}

fn published(interest: NodeInterest) -> Value {
    let NodeInterest { direct, blocking, groups } = interest;
    let groups = groups.into_iter().map(|(name, members)| (name.as_ref().to_owned(), members)).collect();
    Value::Interest(Interest { direct, blocking, groups })
}

#[cfg(test)]
mod tests {
    use sinew_link::Address;
    use sinew_membership::tags::split;
    use sinew_membership::{MAX_ADDRESSES, NodeInfo, Tag, Tags};
    use sinew_wire::PeerId;

    #[test]
    fn a_name_fits_into_any_record_and_is_never_an_address() {
        let peer = PeerId::from_public_key([1; 32]);
        for (count, name, kept) in [(0, "a", 0), (2, "", 2), (MAX_ADDRESSES, "quic://b:1", MAX_ADDRESSES - 3)] {
            let mut tags = Tags::default();
            tags.set(Tag::Name, Some(name.to_owned()).filter(|name| !name.is_empty()));
            let data = tags.after(vec!["quic://10.0.0.1:4400".to_owned(); count]);
            assert_eq!(data.iter().filter(|entry| entry.parse::<Address>().is_ok()).count(), kept);
            let (found, rest) =
                split(&NodeInfo { peer, epoch: 1, data, mesh: Vec::new(), region: String::new(), features: 0 });
            assert_eq!((found.as_deref(), rest.data.len()), (Some(name).filter(|name| !name.is_empty()), kept));
        }
    }
}
