//! Moves messages from a member of a queue group that has left or is silent to the other members.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use hashbrown::HashSet;
use sinew_observe::DropReason;
use sinew_topic::Topic;

use crate::client::ClientState;
use crate::group::GroupNode;
use crate::hub::{Hub, PubSub};
use crate::node::Remote;
use crate::node_queue::Forwarded;
use crate::route::Route;
use crate::run::Slice;
use crate::subscriber::Load;
use crate::subscription::Subscription;

/// The key of a subscription in [`Hub::group_members`]. The subscription keeps its client alive, so the address is
/// unique.
pub(crate) fn member_key(client: &Arc<ClientState>, subscription: u64) -> (usize, u64) {
    (Arc::as_ptr(client).addr(), subscription)
}

impl PubSub {
    /// Marks a client as silent (not responding), or clears the mark. Idempotent. For a dead client, call it before
    /// [`PubSub::end`].
    ///
    /// Queue groups on all nodes skip the members of a silent client. Their queued messages and their unconfirmed
    /// messages of level acked go to other members, if there are any.
    pub fn set_silent(&self, client: &Arc<ClientState>, silent: bool) {
        if client.silent.swap(silent, Ordering::Relaxed) == silent {
            return;
        }
        let members = self.0.members_of(client);
        for member in &members {
            self.0.interest.set_silent(member, silent);
            member.set_silent(silent);
        }
        // Redistribute only after all are marked, because one client may have several members of the same group.
        members.iter().filter(|_| silent).for_each(|member| self.0.redistribute(member));
    }

    /// Records a frame from a client with members of queue groups. From the first call on, the client is pinged before
    /// it gets a share after a second of silence. If it is dead, the share is then still there for another member.
    pub fn heard(&self, client: &Arc<ClientState>, now: Instant) {
        if client.heard(now) {
            self.0.members_of(client).iter().for_each(Subscription::answered);
        }
    }
}

impl Hub {
    fn members_of(&self, client: &Arc<ClientState>) -> Vec<Arc<Subscription>> {
        let keys = member_key(client, 0)..=member_key(client, u64::MAX);
        self.group_members.lock().range(keys).map(|(_, member)| Arc::clone(member)).collect()
    }

    /// Moves the messages of a silent member to the rest of its group, on the topics that have a responsive member.
    fn redistribute(&self, silent: &Subscription) {
        let topics: HashSet<Topic> =
            silent.topics().into_iter().filter(|topic| self.has_responsive_heir(silent, topic)).collect();
        if !topics.is_empty() {
            for share in silent.release_shares(&topics) {
                self.hand_over(silent, share);
            }
        }
    }

    /// Whether the queue group of `member` has a responsive member for a topic.
    pub(crate) fn has_responsive_heir(&self, member: &Subscription, topic: &Topic) -> bool {
        let Some(name) = member.group() else { return false };
        self.siblings.sample(member, topic.as_str()).iter().any(|sibling| sibling.load() < Load::SILENT)
            || self.route(topic).group(name).is_some_and(|group| group.is_responsive())
    }

    /// Whether the queue group of a member that has left has a member for any topic of a slice.
    pub(crate) fn has_heir(&self, left: &Subscription, slice: &Slice) -> bool {
        let Some(name) = left.group() else { return false };
        slice.clone().split_topics().any(|part| {
            !self.siblings.sample(left, part.first_topic()).is_empty()
                || self.route(&part.to_topic()).group(name).is_some()
        })
    }

    /// Hands a slice of a closed or silent subscription to another member of its queue group, if there is one.
    pub(crate) fn hand_over(&self, from: &Subscription, slice: Slice) {
        let Some(name) = from.group() else { return self.reassign(None, slice) };
        for part in slice.split_topics() {
            let siblings = self.siblings.sample(from, part.first_topic());
            let mut with_room = siblings.iter().filter(|sibling| sibling.load() < Load::FULL);
            if let Some(rest) = with_room.try_fold(part, |rest, sibling| sibling.fill(rest)) {
                self.give_on_topic(name, rest, DropReason::SubscriberGone);
            }
        }
    }

    /// As [`Self::hand_over`], if only the subscription's group is known.
    pub(crate) fn reassign(&self, group: Option<&Arc<str>>, slice: Slice) {
        match group {
            Some(name) => self.give_to_group(name, slice, DropReason::SubscriberGone),
            None => self.shared.drop_slice(&slice, 1, DropReason::SubscriberGone),
        }
    }

    /// Drops a node's backlog on the topics whose last subscriber there has left. Shares go to other members.
    pub(crate) fn drop_unwanted(&self, remote: &Arc<Remote>, now: Instant) {
        let mut topics = remote.deserted_topics(now);

        // A newer subscription may want the same messages under another pattern.
        topics.retain(|name| {
            let is_unwanted = |topic| !self.route(&topic).remotes.iter().any(|to| Arc::ptr_eq(&to.remote, remote));
            Topic::parse(name).is_ok_and(is_unwanted)
        });
        if topics.is_empty() {
            return;
        }

        for item in remote.remove_topics(&topics, now) {
            for group in item.to.groups.as_groups().iter() {
                self.give_to_group(group, item.slice.clone(), DropReason::SubscriberGone);
            }
        }
    }

    /// Handles a run queued for a lost node: group shares go to other members, and direct deliveries are dropped.
    pub(crate) fn reassign_from_node(&self, gone: &Remote, item: &Forwarded) {
        if item.to.direct > 0 {
            gone.lost_with_node(item);
        }
        for group in item.to.groups.as_groups().iter() {
            self.give_to_group(group, item.slice.clone(), DropReason::NodeGone);
        }
    }

    /// Queues a share with members that have room. If all are full, one member's policy applies. If the group has no
    /// members, the share is dropped for `reason`.
    fn give_to_group(&self, name: &str, share: Slice, reason: DropReason) {
        // Its topics may no longer have the same members.
        share.split_topics().for_each(|part| self.give_on_topic(name, part, reason));
    }

    fn give_on_topic(&self, name: &str, share: Slice, reason: DropReason) {
        let route = self.route(&share.to_topic());
        let Some(group) = route.group(name) else { return self.drop_share(&route, name, &share, reason) };
        let Some(rest) = group.fill(share, GroupNode::fill) else { return };
        match group.choose(&rest) {
            Some(member) => member.push(rest),
            None => self.drop_share(&route, name, &rest, reason),
        }
    }

    /// Drops a share whose group has no reachable member. A member on a node that is away gets the missed count later.
    pub(crate) fn drop_share(&self, route: &Route, name: &str, share: &Slice, reason: DropReason) {
        match route.away_group(name) {
            Some((remote, to)) => remote.miss(&Forwarded::new(share.clone(), to), DropReason::NodeAway),
            None => self.shared.drop_slice(share, 1, reason),
        }
    }
}
