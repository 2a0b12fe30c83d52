//! Adds other nodes and their patterns to the routes, and removes them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hashbrown::{HashMap, HashSet};
use sinew_core::request::node_tag;
use sinew_topic::Pattern;
use sinew_wire::PeerId;

use crate::facts::Fact;
use crate::hub::PubSub;
use crate::inbox::Place;
use crate::node::Remote;
use crate::overlooked::{Overlooked, is_of_clients};
use crate::reach::NodeInterest;
use crate::realm_interest::{EarlyMessages, LostNode};
use crate::route::Interested;
use crate::shard::Shard;
use crate::shortfall::RealmInterest;
use crate::stored::capture::{Acknowledge, Mark};
use crate::stored::intake::Intake;
use crate::stored::topics::StoredTopics;
use crate::subscription::spec::Owner;

impl PubSub {
    /// Sets this node's id, which reply addresses and demand messages carry. Only the first call counts.
    pub fn set_node(&self, node: PeerId) {
        self.0.shared.node.get_or_init(|| node);
    }

    /// Adds another node. It gets no messages until its interest is set.
    pub fn add_remote(&self, node: PeerId) -> Arc<Remote> {
        let number = self.0.next_node.fetch_add(1, Ordering::Relaxed);
        let remote = Arc::new(Remote::new(node, number, self.0.random_start(), Arc::clone(&self.0.shared)));
        self.0.nodes.write().insert(node_tag(node), Arc::clone(&remote));
        remote
    }

    /// Says how much this node knows of its realm. Applies to the reports of all later messages.
    pub fn set_realm_interest(&self, interest: RealmInterest) {
        self.0.realm.set_interest(interest);
        self.0.spread.lock().wake();
    }

    /// Sets the lost nodes that no [`Remote`] stands for. Applies to the reports of all later messages.
    pub fn set_lost_nodes(&self, nodes: Vec<LostNode>) {
        self.0.realm.set_lost(nodes);
    }

    /// How many messages of clients have reached nobody before this node had met its realm.
    pub fn unheard_while_joining(&self) -> u64 {
        self.early_messages().unheard
    }

    /// What clients have published before this node had met its realm.
    pub fn early_messages(&self) -> EarlyMessages {
        self.0.realm.early()
    }

    /// The other nodes, including those that are away.
    pub fn remotes(&self) -> Vec<Arc<Remote>> {
        self.0.nodes.read().values().cloned().collect()
    }

    /// Reports a gap of unknown size to the clients' subscriptions whose patterns are `concerned`. One member of each
    /// queue group is told.
    pub fn report_gap(&self, concerned: impl Fn(&Pattern) -> bool) {
        let mut told = HashSet::new();
        let mut groups = HashSet::new();

        // A pattern that starts with a wildcard is in every shard.
        for subscription in self.0.shards.iter().flat_map(Shard::subscriptions) {
            let pattern = subscription.pattern();
            if is_of_clients(pattern)
                && concerned(pattern)
                && told.insert(Arc::as_ptr(&subscription))
                && subscription.group().is_none_or(|group| groups.insert((pattern.clone(), Arc::clone(group))))
            {
                subscription.missed_some();
            }
        }
    }

    /// Sets another node's interest in a pattern, or removes it with `None`. Applies to all later messages.
    ///
    /// Returns `false` if the node has too many patterns or was removed.
    pub fn set_remote_interest(&self, remote: &Arc<Remote>, pattern: &Pattern, interest: Option<NodeInterest>) -> bool {
        if interest.as_ref().is_none_or(|interest| interest.direct == 0) {
            remote.flush_throttle(pattern);
        }
        match Fact::read(pattern) {
            Some((Fact::Latest, marked)) => return remote.set_latest(marked, interest.is_some()),
            Some((Fact::Watched, marked)) => return self.set_watched(remote, pattern, &marked, interest.is_some()),
            Some((Fact::Roamers, marked)) => {
                self.0.interest.awaited.set_mark(remote.number, &marked, interest.as_ref());
                return true;
            }
            _ => {}
        }

        let applied = self.apply_interest(remote, pattern, interest);
        self.0.followers.touch(pattern);
        applied
    }

    fn set_watched(&self, remote: &Remote, mark: &Pattern, pattern: &Pattern, is_watched: bool) -> bool {
        let mut interests = remote.interests.lock();
        let Some(known) = interests.as_mut() else { return false };
        if !is_watched {
            known.remove(mark);
        } else if known.len() < self.0.shared.forwarding.max_patterns {
            known.insert(mark.clone(), self.0.next_key.fetch_add(1, Ordering::Relaxed));
        } else {
            return false;
        }

        if let Some(&key) = known.get(pattern) {
            self.0.shards_of(pattern).iter().for_each(|shard| shard.set_watched(key, is_watched));
        }
        drop(interests);

        self.0.followers.touch(pattern);
        true
    }

    fn apply_interest(&self, remote: &Arc<Remote>, announced: &Pattern, interest: Option<NodeInterest>) -> bool {
        // Held to the end, so that two changes of one pattern reach the shards in their order.
        let mut interests = remote.interests.lock();
        let Some(known) = interests.as_mut() else { return false };
        let notify_if = |blocking_changed| {
            if blocking_changed {
                self.0.blocking_changed.notify_one();
            }
        };
        let Some(interest) = interest.filter(|interest| !interest.is_empty()) else {
            remote.has_lost_interest.store(true, Ordering::Relaxed);
            notify_if(known.remove(announced).is_some_and(|key| self.remove_interest(key, announced)));
            return true;
        };
        let (pattern, owner) = from_announced(announced);
        let key = match known.get(announced) {
            Some(key) => *key,
            None if known.len() >= self.0.shared.forwarding.max_patterns => return false,
            None => {
                let key = self.0.next_key.fetch_add(1, Ordering::Relaxed);
                known.insert(announced.clone(), key);
                if let Some((inbox, owner)) = sinew_topic::inbox(pattern.as_str()).zip(owner) {
                    self.0.inboxes.add(inbox, owner, Place::Elsewhere);
                }
                key
            }
        };
        let mark = matches!(Fact::read(announced), Some((Fact::Stored, _))).then(|| Mark::decode(&interest));
        let is_watched = Fact::Watched.name(announced).is_some_and(|name| known.contains_key(&name));
        let interested =
            Interested { remote: Arc::clone(remote), pattern, interest: Arc::new(interest), owner, mark, is_watched };
        if mark.is_some() {
            self.0.marks.lock().insert(key, interested.clone());
        }
        self.0.shards_of(&interested.pattern).iter().for_each(|shard| notify_if(shard.set_interest(key, &interested)));
        true
    }

    /// Returns whether the interest included a subscription with policy `block`.
    fn remove_interest(&self, key: u64, announced: &Pattern) -> bool {
        self.0.marks.lock().remove(&key);

        let (pattern, owner) = from_announced(announced);
        if let Some((inbox, owner)) = sinew_topic::inbox(pattern.as_str()).zip(owner) {
            self.0.inboxes.release(inbox, owner, Place::Elsewhere);
        }
        self.0.shards_of(&pattern).iter().fold(false, |blocked, shard| shard.remove_interest(key, &pattern) | blocked)
    }

    /// Waits until another node has added or removed a subscription with policy `block`, as the log's leader does when
    /// the streams change. Only one task may wait. Cancel safe.
    pub async fn remote_blocking_changed(&self) {
        self.0.blocking_changed.notified().await;
    }

    /// The patterns that other nodes have marked as stored. A node that is away counts until another is the `leader`.
    pub fn marked_patterns(&self, leader: Option<PeerId>) -> Vec<(Pattern, Acknowledge)> {
        let counts = |remote: &Remote| !remote.is_away() || leader.is_none_or(|leader| leader == remote.node());
        let marks = self.0.marks.lock();
        let wanted = marks.values().filter(|marked| counts(&marked.remote));
        wanted.filter_map(|marked| Some((marked.pattern.clone(), marked.mark?.acknowledge))).collect()
    }

    /// Replaces the topics that streams store. Applies to all later messages.
    pub fn set_stored_topics(&self, topics: StoredTopics) {
        self.use_stored_topics(Arc::new(topics));
    }

    /// Removes some stored topics and adds others, in a time that does not depend on the rest. Applies to all later
    /// messages. Only the task that [sets them](Self::set_stored_topics) may call it.
    pub fn change_stored_topics(
        &self,
        removed: impl IntoIterator<Item = (Pattern, Acknowledge)>,
        added: impl IntoIterator<Item = (Pattern, Acknowledge)>,
    ) {
        let topics = self.0.intake.topics();
        topics.change(removed, added);
        self.use_stored_topics(topics);
    }

    fn use_stored_topics(&self, topics: Arc<StoredTopics>) {
        self.0.shards.iter().for_each(|shard| shard.set_stored(Arc::clone(&topics)));
        self.0.intake.set_topics(topics);
        self.0.followers.touch_all();
    }

    /// The messages on those topics that wait to be stored.
    pub fn intake(&self) -> &Intake {
        &self.0.intake
    }

    /// Removes a node that has left or restarted. Its queued runs count as dropped, and those in flight as lost or
    /// unknown. Unsent shares of queue groups go to other members.
    pub fn remove_remote(&self, remote: &Arc<Remote>) {
        let Some(interests) = remote.interests.lock().take() else { return };
        for (pattern, key) in interests {
            self.remove_interest(key, &pattern);
        }
        self.0.interest.awaited.forget(remote.number);
        self.0.nodes.write().retain(|_, known| !Arc::ptr_eq(known, remote));
        self.0.has_removed_nodes.store(true, Ordering::Release);
        self.0.followers.touch_all();
        for item in remote.close() {
            self.0.reassign_from_node(remote, &item);
        }
    }

    /// Marks an unreachable node as away, until [`PubSub::remote_back`] or [`PubSub::remove_remote`]. Its messages are
    /// dropped and counted, so that its subscribers can learn how many they missed. Queue groups choose other members.
    pub fn remote_away(&self, remote: &Arc<Remote>) {
        let queued = remote.set_away();
        self.invalidate_routes(remote);
        for item in queued {
            self.0.reassign_from_node(remote, &item);
        }
    }

    /// Resumes forwarding to a node that was away and has not restarted.
    pub fn remote_back(&self, remote: &Arc<Remote>) {
        remote.set_back();
        self.doubt_retained_of(remote.node());
        self.invalidate_routes(remote);
        Overlooked::while_away(&self.0, remote).report(self);
    }

    /// Waits until the other nodes have acknowledged the intervals requested so far, at most for `limit`. Returns how
    /// many have not. Those may still thin the messages for a new subscription that wants all of them. Cancel safe.
    pub async fn settle_intervals(&self, limit: Duration) -> u32 {
        let nodes = self.remotes();
        let (until, mut missing) = (tokio::time::Instant::now() + limit, 0);
        for node in nodes {
            missing += u32::from(tokio::time::timeout_at(until, node.intervals_acknowledged()).await.is_err());
        }
        missing
    }

    /// Queues the messages that are held back for other nodes. A drain would otherwise lose each topic's last value.
    pub fn stop_thinning_for_nodes(&self) {
        self.remotes().iter().for_each(|node| node.reset_throttles());
    }

    /// Invalidates the routes of all shards in which the node has patterns.
    fn invalidate_routes(&self, remote: &Remote) {
        let interests = remote.interests.lock();
        let mut shards = vec![false; self.0.shards.len()];
        for pattern in interests.iter().flat_map(HashMap::keys) {
            match from_announced(pattern).0.first_token() {
                Some(first) => shards[self.0.shard_index(first)] = true,
                None => shards.fill(true),
            }
        }
        drop(interests);
        let concerned = self.0.shards.iter().zip(shards).filter(|(_, concerned)| *concerned);
        concerned.for_each(|(shard, _)| shard.invalidate_routes());
        self.0.followers.touch_all();
    }
}

/// The pattern that an announcement stands for, and its owner if it is the claim of an inbox.
fn from_announced(announced: &Pattern) -> (Pattern, Option<Owner>) {
    match Fact::read(announced) {
        Some((Fact::Stored, pattern)) => (pattern, None),
        Some((Fact::Claim(owner), pattern)) => (pattern, Some(owner)),
        _ => (announced.clone(), None),
    }
}
