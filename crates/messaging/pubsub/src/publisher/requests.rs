//! Requests and replies: messages with a reply address, and messages to one. See [`crate::reply`].

use std::sync::Arc;

use sinew_core::request::{ROUTE_PREFIX, node_tag};
use sinew_topic::Topic;

use super::{Publisher, Sender};
use crate::route::{Interested, Matched, Responders, Route};
use crate::run::Slice;
use crate::{inbox, reply};

impl Publisher {
    /// Whether a message of this publisher on the topic would have a subscriber anywhere in the realm.
    pub fn has_subscribers(&mut self, topic: &Topic) -> bool {
        self.own_route(topic).matched() > 0
    }

    /// Whether one of those subscribers could answer a request. Streams and watchers do not count.
    pub fn has_responders(&mut self, topic: &Topic) -> bool {
        self.own_route(topic).responders != Responders::Nobody
    }

    fn own_route(&mut self, topic: &Topic) -> &Arc<Route> {
        let route = match reply::parse(topic) {
            Some((node, address)) => {
                self.reply_route(node, &address).unwrap_or_else(|| self.find_route(&address, None))
            }
            None => self.find_route(topic, None),
        };
        let route = self.without_echo(route);
        self.last_route.insert(route)
    }

    /// Whether a name is a reply address on another node, which counts as a subscriber although none is known there.
    pub fn presumes_subscriber(&self, name: &str) -> bool {
        let routed = name.starts_with(ROUTE_PREFIX).then(|| reply::parse(&Topic::parse(name).ok()?)).flatten();
        routed.is_some_and(|(node, address)| {
            let is_other = self.hub.nodes.read().contains_key(&node);
            is_other && self.matching(&address).remote.iter().all(|known| node_tag(known.remote.node()) != node)
        })
    }

    /// The route of a reply to another node. `None` if the usual route of the address reaches that node.
    pub(super) fn reply_route(&self, node: u64, address: &Topic) -> Option<Arc<Route>> {
        if self.hub.shared.node.get().is_some_and(|this| node_tag(*this) == node) {
            return None;
        }
        let remote = self.hub.nodes.read().get(&node).cloned();
        let is_addressed =
            |known: &Interested| remote.as_ref().is_some_and(|remote| Arc::ptr_eq(remote, &known.remote));
        let mut others = Matched::default();
        if let Some(inbox) = sinew_topic::inbox(address.as_str()) {
            if self.hub.inboxes.is_shared(inbox)
                && let Some(all) = inbox::shared_with(self.matching(address), is_addressed)
            {
                return Some(Arc::new(Route::to_node(address.clone(), None, all, self.hub.workers.len())));
            }
        } else {
            others = self.matching(address);
            if others.remote.iter().any(|known| known.interest.direct > 0 && is_addressed(known)) {
                return None;
            }
        }
        Some(Arc::new(Route::to_node(address.clone(), remote, others, self.hub.workers.len())))
    }

    /// Whether a request on this topic reaches only other nodes, which get its reply address with this node's name.
    pub fn is_only_forwarded(&mut self, topic: &Topic) -> bool {
        let route = self.find_route(topic, None);
        let route = self.last_route.insert(route);
        reply::parse(topic).is_none() && route.matched_here() == 0 && route.stored.is_none()
    }

    pub(super) fn matching(&self, address: &Topic) -> Matched {
        self.hub.shards[self.hub.shard_index(address.as_str())].matching(address)
    }

    /// Marks the requests whose replies this client waits for. Returns `None` for a client of Sinew's own protocol,
    /// whose headers are never changed.
    pub(super) fn mark_requests<'a>(&self, slices: &'a [Slice]) -> Option<Vec<Slice>> {
        let Sender::Client(client) = &self.sender else { return None };
        client.queue.as_ref()?;
        let is_subscribed = |topic: Topic| self.hub.route(&topic).direct.iter().any(|s| Arc::ptr_eq(&s.client, client));
        let is_here =
            |topic: Topic| self.matching(&topic).local.iter().any(|local| inbox::is_inbox_subscription(local));

        // The requests of a client mostly name one inbox.
        let mut local_inbox = None;
        let mut is_own = |address: &'a str| match sinew_topic::inbox(address) {
            Some(inbox) if local_inbox == Some(inbox) || !self.hub.inboxes.is_elsewhere(inbox) => {
                local_inbox = Some(inbox);
                true
            }
            // A client may have the reply sent to the inbox of a third one.
            Some(_) => Topic::parse(address).is_ok_and(is_here),
            None => !address.starts_with(ROUTE_PREFIX) && Topic::parse(address).is_ok_and(is_subscribed),
        };

        let mut marked = Vec::with_capacity(slices.len());
        for slice in slices {
            let parts = slice.split_by(|entry| reply::address(entry).is_some_and(&mut is_own));
            marked.extend(parts.into_iter().map(|(part, is_own)| if is_own { part.into_requests() } else { part }));
        }
        Some(marked)
    }
}
