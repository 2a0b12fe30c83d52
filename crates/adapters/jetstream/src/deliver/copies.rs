//! Gives a copy of each delivery to the other NATS subscriptions that match its address, on all nodes.
//!
//! A copy has the subject of the stored message and needs the permission for that, so it cannot travel as an ordinary
//! message on the address. Each node with NATS clients has a reserved topic instead, and checks its own subscribers.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Instant;

use parking_lot::{Mutex, RwLock};
use sinew_access::{Operation, Permit, Target};
use sinew_core::Limits;
use sinew_core::request::node_tag;
use sinew_pubsub::{Announcer, NodeMatch, PubSub, Queued, Subscription};
use sinew_topic::{Pattern, Topic};
use sinew_wire::PeerId;
use sinew_wire::entry::Entries;
use tracing::warn;

use crate::format::parcel::{Copied, Parcel, Parts};
use crate::port::{MAX_COPIED_BYTES, Outgoing, Port};

/// A push waits while this much is on its way to the node of another exact subscriber.
const MAX_BACKLOG: u64 = 4 << 20;

/// Beyond this many nodes with an unfinished parcel, one of these parcels is dropped.
const MAX_UNFINISHED: usize = 64;

#[derive(Debug)]
pub(crate) struct Copies {
    pub(super) pubsub: PubSub,
    /// By the key of their session's queue.
    ports: RwLock<HashMap<u64, Weak<Port>>>,
    /// With the number of the last parcel. The lock keeps the parts of one together.
    sender: Mutex<Option<(Announcer, u64)>>,
}

type Local = (Arc<Port>, Arc<Subscription>);

/// Those who get copies of the deliveries to one address.
#[derive(Debug)]
pub(super) struct Others {
    local: Vec<Local>,
    /// Each with the queue groups that it serves.
    nodes: HashMap<PeerId, Vec<String>>,
}

fn topic_of(node: PeerId) -> Topic {
    Topic::parse(&format!("$node.deliveries.{:x}", node_tag(node))).expect("a number is a valid token")
}

impl Copies {
    pub(crate) fn new(pubsub: PubSub) -> Self {
        Self { pubsub, ports: RwLock::default(), sender: Mutex::default() }
    }

    pub(crate) fn add(&self, port: &Arc<Port>) {
        self.ports.write().extend(port.key.map(|key| (key, Arc::downgrade(port))));
    }

    pub(crate) fn remove(&self, port: &Port) {
        if let Some(key) = port.key {
            self.ports.write().remove(&key);
        }
    }

    /// Finds all but the subscriptions `served` of `port` and the queue group `workers`, if there are any.
    pub(super) fn others(&self, address: &Topic, port: &Port, served: &[u32], workers: Option<&str>) -> Option<Others> {
        let mut matches = self.pubsub.matches(address);
        let is_served =
            |(key, local): &mut (u64, Arc<Subscription>)| Some(*key) == port.key && served.contains(&local.number());
        let mut groups: Vec<Arc<str>> =
            matches.sessions.extract_if(.., is_served).filter_map(|(_, local)| local.group().cloned()).collect();
        groups.extend(workers.map(Arc::from));

        let local = self.local(matches.sessions, |group| groups.iter().all(|served| **served != *group));
        groups.extend(local.iter().filter_map(|(_, local)| local.group().cloned()));

        let mut nodes = HashMap::<_, Vec<_>>::new();
        for NodeMatch { node, interest, .. } in matches.nodes {
            if interest.direct > 0 {
                nodes.entry(node).or_default();
            }
            for (group, _) in &interest.groups {
                if !groups.contains(group) {
                    groups.push(Arc::clone(group));
                    nodes.entry(node).or_default().push(group.to_string());
                }
            }
        }
        nodes.retain(|node, _| self.pubsub.is_wanted_by_name(&topic_of(*node)));

        (!local.is_empty() || !nodes.is_empty()).then_some(Others { local, nodes })
    }

    fn local(&self, mut sessions: Vec<(u64, Arc<Subscription>)>, serves: impl Fn(&str) -> bool) -> Vec<Local> {
        sessions.retain(|(_, local)| local.group().is_none_or(|group| serves(group)));
        sessions.into_iter().filter_map(|(key, local)| Some((self.ports.read().get(&key)?.upgrade()?, local))).collect()
    }

    /// Whether further copies could overflow the link to an exact subscriber.
    pub(super) fn is_backed_up(&self, address: &Topic) -> bool {
        let nodes = self.pubsub.matches(address).nodes;
        nodes.iter().any(|node| node.is_exact && node.interest.direct > 0 && node.backlog > MAX_BACKLOG)
    }

    pub(super) fn send(&self, mut parcel: Parcel, to: Others) {
        self.hand_out(&parcel, to.local);

        for (node, groups) in to.nodes {
            parcel.groups = groups;
            let mut sender = self.sender.lock();
            let (announcer, number) = sender.get_or_insert_with(|| (self.pubsub.announcer(self.pubsub.node()), 0));
            *number += 1;

            let topic = topic_of(node);
            let parts = parcel.parts(*number, announcer.max_payload());
            if let Err(reason) = parts.iter().try_for_each(|part| announcer.publish(&topic, part, Instant::now())) {
                warn!(node = %node.short(), address = parcel.address, %reason, "dropped copies of JetStream deliveries");
            }
        }
    }

    fn hand_out(&self, parcel: &Parcel, mut local: Vec<Local>) {
        if local.is_empty() {
            return;
        }

        for copy in &parcel.copies {
            // A queue group's copy goes to its first member that may have it.
            let first = rand::random_range(0..local.len());
            local.rotate_left(first);
            let mut served = Vec::new();

            for (port, subscription) in &local {
                let is_exact = subscription.pattern().is_literal() && subscription.group().is_none();
                let is_served = subscription.group().is_some_and(|group| served.contains(&group));
                if is_served || port.closed.is_cancelled() || !may_get(port.log.store.permit(), is_exact, parcel, copy)
                {
                    continue;
                }
                served.extend(subscription.group());

                let message = Outgoing {
                    subscriptions: [subscription.number()].into(),
                    subject: Arc::clone(&copy.subject),
                    reply: copy.reply.clone(),
                    headers: copy.headers.clone(),
                    payload: copy.payload.clone(),
                };
                if !port.send_copy(subscription.number(), message) {
                    self.pubsub.count_overflow();
                }
            }
        }
    }

    /// Subscribes at once. The future hands out what other nodes send, and never ends.
    pub(crate) fn receive(self: Arc<Self>) -> impl Future<Output = ()> {
        let limits = Limits { messages: usize::MAX, bytes: MAX_COPIED_BYTES };
        let tap = self.pubsub.queued_tap(topic_of(self.pubsub.node()), limits, Instant::now());
        let mut unfinished = HashMap::new();

        async move {
            loop {
                match tap.queue.pop(usize::MAX, 256 << 10, Instant::now()) {
                    Some(Queued::Messages { slice, .. }) => {
                        for (_, part) in Entries::new(slice.block()) {
                            self.add_part(slice.run().origin.peer, part.payload, &mut unfinished);
                        }
                        tokio::task::yield_now().await;
                    }
                    Some(_) => warn!("copies of JetStream deliveries may have been lost on their way to this node"),
                    None => tap.queue.ready().await,
                }
            }
        }
    }

    fn add_part(&self, from: PeerId, part: &[u8], unfinished: &mut HashMap<PeerId, Parts>) {
        let mut parts = unfinished.remove(&from).unwrap_or_default();
        if let Some(parcel) = parts.add(part)
            && let Ok(address) = Topic::parse(&parcel.address)
        {
            let serves = |group: &str| parcel.groups.iter().any(|listed| listed == group);
            self.hand_out(&parcel, self.local(self.pubsub.matches(&address).sessions, serves));
        }

        if let Some(&node) = unfinished.keys().nth(MAX_UNFINISHED - 1) {
            warn!(node = %node.short(), "dropped copies of JetStream deliveries, whose rest has not arrived");
            unfinished.remove(&node);
        }
        if !parts.is_empty() {
            unfinished.insert(from, parts);
        }
    }
}

/// A copy tells a client nothing that it could not get by reading the stream, or as the only subscriber.
fn may_get(permit: &Permit, is_exact: bool, parcel: &Parcel, copy: &Copied) -> bool {
    // A wildcard's handler would take a heartbeat for a message on the address, where its cause may not publish.
    let is_heartbeat = copy.reply.is_none();
    if is_heartbeat && !is_exact {
        return false;
    }
    if !permit.is_enforced() {
        return true;
    }

    let Ok(topics) = copy.topics.iter().map(|topic| Pattern::parse(topic)).collect::<Result<Vec<_>, _>>() else {
        return false;
    };
    let permissions = permit.permissions();
    let target = Target {
        topics: &topics,
        consumer: &parcel.consumer,
        is_jetstream: is_exact,
        ..Target::stream(&parcel.stream)
    };

    let may_read = permissions.grants(Operation::Read, target)
        && (is_heartbeat || copy.topics.iter().all(|topic| permissions.may_read(topic)));
    may_read || (is_exact && permissions.grants(Operation::Consume, target))
}
