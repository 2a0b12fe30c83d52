//! The subscribers of one topic.

mod special;
mod thinning;

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;
use sinew_core::{Batch, share};
use sinew_topic::{Pattern, Topic};
use sinew_wire::forward::{GroupList, MAX_GROUPS};

use crate::group::{Group, GroupNode};
use crate::last_published::LastPublished;
use crate::node::Remote;
use crate::reach::{Listener, NodeInterest, Recipients};
use crate::run::Slice;
use crate::stored::capture::{Acknowledge, Mark};
use crate::subscription::Subscription;
use crate::subscription::absence::RouteCounter;
use crate::subscription::merge::merge_shared;
use crate::subscription::spec::Owner;

/// A route with at least this many non-blocking direct subscriptions is served by the delivery workers.
const WIDE: usize = 128;

/// A topic and its subscribers. Immutable, and shared by all publishers.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) topic: Topic,
    pub(crate) counts: Arc<TopicCounts>,
    pub(crate) plan: Arc<Plan>,
}

impl Deref for Route {
    type Target = Plan;

    fn deref(&self) -> &Plan {
        &self.plan
    }
}

/// Everything about a topic that its plan depends on, within one generation of its shard.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct PlanKey {
    /// The keys of the subscriptions that may receive the topic, and of the matching patterns of other nodes.
    pub(crate) subscribers: Vec<u64>,
    /// If a stream stores the topic, whether publishers wait for that.
    pub(crate) waits: Option<bool>,
    pub(crate) is_guess: bool,
    pub(crate) is_inbox: bool,
}

/// Subscribers, arranged for delivery. Valid for one generation of their shard.
#[derive(Debug)]
pub(crate) struct Plan {
    /// Set if all topics with this key may share the plan.
    pub(crate) key: Option<PlanKey>,
    /// The generation counter of the shard, and its value when the plan was built.
    shard: Arc<AtomicU64>,
    generation: u64,
    /// Local direct subscriptions: first those with policy `block`, then the others sorted by worker.
    pub(crate) direct: Vec<Arc<Subscription>>,
    blocking: usize,
    /// Worker `i` serves the subscriptions `direct[starts[i]..starts[i + 1]]`.
    starts: Vec<usize>,
    pub(crate) groups: Vec<Group>,
    /// Other nodes with matching subscriptions.
    pub(crate) remotes: Vec<RouteNode>,
    /// Nodes that are away, with the recipients whose missed messages are counted.
    pub(crate) away: Vec<(Arc<Remote>, Recipients)>,
    /// Suspended subscriptions here, if there are any.
    pub(crate) absent: Option<SuspendedMatches>,
    /// Subscriptions outside of queue groups on other nodes.
    remote_direct: u64,
    pub(crate) responders: Responders,
    pub(crate) stored: Option<Stored>,
    /// The matches that it was built from. Kept only if a subscription has `no_local`: when that client
    /// publishes, it needs a separate route that omits its own subscription.
    with_echo: Option<Box<Matched>>,
    /// A local subscription has skipped a forwarded message because of its interval, so the sender could send fewer.
    has_surplus: AtomicBool,
    /// The numbers of the nodes that were asked to thin its topics.
    asked: Mutex<Vec<u64>>,
}

/// Another node in a route.
#[derive(Debug)]
pub(crate) struct RouteNode {
    pub(crate) remote: Arc<Remote>,
    /// Its subscriptions outside of queue groups; `None` when it has only members of groups.
    pub(crate) direct: Option<Arc<Recipients>>,
}

/// Messages published on a topic since its route entered the cache.
#[derive(Debug, Default)]
pub(crate) struct TopicCounts {
    pub(crate) published: AtomicU64,
    pub(crate) last: LastPublished,
    /// Published messages that had no subscriber.
    pub(crate) unheard: AtomicU64,
    /// Messages skipped because of an interval, summed over all subscriptions and nodes.
    pub(crate) thinned: AtomicU64,
}

impl TopicCounts {
    #[inline]
    pub(crate) fn add(&self, messages: u32, is_heard: bool) {
        self.published.fetch_add(messages.into(), Ordering::Relaxed);
        if !is_heard {
            self.unheard.fetch_add(messages.into(), Ordering::Relaxed);
        }
    }
}

/// The subscribers that the shard's trie has found for a topic.
#[derive(Debug, Default, Clone)]
pub(crate) struct Matched {
    pub(crate) local: Vec<Arc<Subscription>>,
    pub(crate) remote: Vec<Interested>,
    pub(crate) stored: Option<Stored>,
}

/// The stream of a topic. It counts as one subscriber.
#[derive(Debug, Clone)]
pub(crate) struct Stored {
    pub(crate) acknowledge: Acknowledge,
    /// On the leader, the subscription that takes what other nodes do not store themselves.
    pub(crate) capture: Option<Arc<Subscription>>,
    /// The node does not know yet whether there is a stream, so it counts as no subscriber.
    pub(crate) is_guess: bool,
}

/// Another node that is interested in a pattern.
#[derive(Debug, Clone)]
pub(crate) struct Interested {
    pub(crate) remote: Arc<Remote>,
    pub(crate) pattern: Pattern,
    pub(crate) interest: Arc<NodeInterest>,
    /// The login that has subscribed, if the pattern is an inbox.
    pub(crate) owner: Option<Owner>,
    /// Set if this is only the mark of a capture.
    pub(crate) mark: Option<Mark>,
    /// None of these subscriptions answers a request.
    pub(crate) is_watched: bool,
}

/// Who could answer a request on a topic. Its stream and its [watchers](crate::facts::Fact::Watched) do not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Responders {
    Nobody,
    /// Only the far side with this number.
    FarSide(u64),
    Others,
}

impl Responders {
    fn among(matched: &Matched) -> Self {
        let mut remote = matched.remote.iter().filter(|other| !other.is_watched && !other.remote.is_away());
        if remote.any(|other| other.interest.direct > 0 || !other.interest.groups.is_empty()) {
            return Self::Others;
        }

        let local = matched.local.iter().filter(|local| local.may_answer() && !local.is_suspended());
        let mut far_sides = local.map(|local| local.client.far_number());
        match far_sides.next() {
            None => Self::Nobody,
            Some(first @ 1..) if far_sides.all(|other| other == first) => Self::FarSide(first),
            Some(_) => Self::Others,
        }
    }
}

impl Plan {
    /// `topic` decides only which member of each queue group has the first turn.
    pub(crate) fn new(topic: &Topic, shard: Arc<AtomicU64>, matched: Matched, workers: usize) -> Self {
        let responders = Responders::among(&matched);
        let with_echo = matched.local.iter().any(|local| local.spec.no_local).then(|| Box::new(matched.clone()));
        let (mut direct, mut absent) = (Vec::with_capacity(matched.local.len()), Vec::new());
        let mut by_group = ByGroup::new();
        for subscription in matched.local {
            match subscription.group() {
                None if subscription.is_suspended() => absent.push(subscription),
                None => direct.push(subscription),
                Some(name) => by_group.entry(Arc::clone(name)).or_default().0.push(subscription),
            }
        }
        let (gone, there) = matched.remote.into_iter().partition(|interested: &Interested| interested.remote.is_away());
        let remotes = add_remotes(there, &mut by_group);
        if by_group.len() > 1 {
            join_shares(&mut by_group);
        }
        let away = add_away(gone, &by_group);
        let remote_direct = remotes.iter().filter_map(|r| r.direct.as_ref()).map(|to| u64::from(to.direct)).sum();
        merge_shared(&mut direct);
        direct.sort_unstable_by_key(|subscription| (subscription.worker, subscription.key));
        let starts =
            (0..=workers as u32).map(|worker| direct.partition_point(|s| s.worker < Some(worker))).collect::<Vec<_>>();
        let blocking = starts[0];
        let generation = shard.load(Ordering::Acquire);
        let group =
            |(name, (members, remotes))| Group::new(name, members, remotes).with_first_turn((topic, generation));
        let groups = by_group.into_iter().map(group).collect();
        let absent = (!absent.is_empty()).then(|| SuspendedMatches::new(absent));
        Self {
            key: None,
            shard,
            generation,
            direct,
            blocking,
            starts,
            groups,
            remotes,
            away,
            absent,
            remote_direct,
            responders,
            stored: matched.stored,
            with_echo,
            has_surplus: AtomicBool::new(false),
            asked: Mutex::default(),
        }
    }

    /// The number of subscribers that it refers to, as a measure of its size.
    pub(crate) fn targets(&self) -> usize {
        let grouped: usize = self.groups.iter().map(|group| group.members.len() + group.remotes.len()).sum();
        let absent = self.absent.as_ref().map_or(0, |absent| absent.subscriptions.len());
        self.direct.len() + self.remotes.len() + self.away.len() + absent + grouped
    }

    /// Expected deliveries per message in the whole realm.
    pub(crate) fn matched(&self) -> u64 {
        self.subscribers() + u64::from(self.stored.as_ref().is_some_and(|stored| !stored.is_guess))
    }

    /// The capture, if it gets a run for this audience.
    pub(crate) fn capture_for(&self, audience: &Audience) -> Option<&Arc<Subscription>> {
        let capture = self.stored.as_ref()?.capture.as_ref();
        capture.filter(|_| matches!(audience, Audience::Here { direct: true, stored: false, .. }))
    }

    /// As [`Self::matched`], without the stream.
    pub(crate) fn subscribers(&self) -> u64 {
        self.direct.len() as u64 + self.remote_direct + self.groups.len() as u64
    }

    /// Local direct subscriptions, plus the groups with a local member.
    pub(crate) fn matched_here(&self) -> u64 {
        let here = self.groups.iter().filter(|group| !group.members.is_empty()).count();
        (self.direct.len() + here) as u64
            + u64::from(self.stored.as_ref().is_some_and(|stored| stored.capture.is_some()))
    }

    /// Whether no subscription of its shard has changed since it was built.
    pub(crate) fn is_current(&self) -> bool {
        self.shard.load(Ordering::Acquire) == self.generation
    }

    /// Counts a slice as missed by the suspended subscriptions.
    pub(crate) fn count_absent(&self, slice: &Slice) {
        let Some(absent) = &self.absent else { return };
        absent.passed.messages.fetch_add(slice.messages() as u64, Ordering::AcqRel);
        // If the route is stale, a client may have resumed just now. Its `Lagged` report would then lack this slice,
        // so report again.
        if !self.is_current() {
            absent.subscriptions.iter().for_each(|subscription| subscription.report_missed());
        }
    }

    /// Counts a slice as missed by the subscribers on nodes that are away.
    pub(crate) fn count_away(&self, slice: &Slice) {
        self.away.iter().for_each(|(remote, to)| remote.miss_away(slice, to));
    }

    /// The direct subscriptions with policy `block`.
    pub(crate) fn blocking(&self) -> &[Arc<Subscription>] {
        &self.direct[..self.blocking]
    }

    /// The direct subscriptions that one worker serves.
    pub(crate) fn worker(&self, worker: usize) -> &[Arc<Subscription>] {
        &self.direct[self.starts[worker]..self.starts[worker + 1]]
    }

    /// Whether the delivery workers serve it.
    pub(crate) fn is_wide(&self) -> bool {
        self.direct.len() - self.blocking >= WIDE
    }

    /// The group of this name, or else the one that its members have [joined](join_shares) or left behind.
    pub(crate) fn group(&self, name: &str) -> Option<&Group> {
        let exact = self.groups.iter().find(|group| &*group.name == name);
        exact.or_else(|| self.groups.iter().find(|group| are_joined(&group.name, name)))
    }

    /// Decides where to count the missed messages of a group whose members are all on nodes that are away. Returns one
    /// of those nodes, and a [`Recipients`] that names only this group.
    pub(crate) fn away_group(&self, name: &str) -> Option<(&Arc<Remote>, Arc<Recipients>)> {
        let of_group = |listener: &&Listener| listener.group.as_deref() == Some(name);
        let find = |(remote, to): &'_ (Arc<Remote>, Recipients)| {
            let listeners = vec![to.listeners.iter().find(of_group)?.clone()];
            let groups = GroupList::new([name]).ok()?;
            Some(Arc::new(Recipients { groups, listeners, ..remote.no_recipients() }))
        };
        self.away.iter().find_map(|node| Some((&node.0, find(node)?)))
    }
}

/// For each queue group, its local members and the other nodes with members.
type ByGroup = HashMap<Arc<str>, (Vec<Arc<Subscription>>, Vec<GroupNode>)>;

/// Sums up each node's interest over its matching patterns, and adds the node to its groups in `by_group`.
fn add_remotes(matched: Vec<Interested>, by_group: &mut ByGroup) -> Vec<RouteNode> {
    if matched.is_empty() {
        return Vec::new();
    }
    let mut nodes: Vec<(Arc<Remote>, Recipients)> = Vec::new();
    let mut index: HashMap<u64, usize> = HashMap::new();
    for Interested { remote, pattern, interest, .. } in matched {
        let at = *index.entry(remote.number).or_insert_with(|| {
            nodes.push((Arc::clone(&remote), remote.no_recipients()));
            nodes.len() - 1
        });
        nodes[at].1.add_direct(&pattern, &interest);
        for (name, members) in &interest.groups {
            // Skip an invalid group name.
            let Ok(groups) = GroupList::new([&**name]) else { continue };
            let known = &mut by_group.entry(Arc::clone(name)).or_default().1;
            // A node appears once per group, even if several of its patterns match.
            let latest = known.len().saturating_sub(1);
            let before = (latest..known.len()).chain(0..latest).find(|index| known[*index].at == at);
            match before {
                Some(index) => known[index].responsive += *members as usize,
                None => {
                    let listeners = vec![Listener { pattern: pattern.clone(), group: Some(Arc::clone(name)) }];
                    let to = Arc::new(Recipients { groups, waits: true, listeners, ..remote.no_recipients() });
                    known.push(GroupNode { remote: Arc::clone(&remote), at, to, responsive: *members as usize });
                }
            }
        }
    }
    let route_remote = |(remote, to): (Arc<Remote>, Recipients)| {
        let direct = (to.direct > 0).then(|| Arc::new(to));
        RouteNode { remote, direct }
    };
    nodes.into_iter().map(route_remote).collect()
}

/// Makes shared subscriptions members of the queue group that has their share name, if there is one for the topic.
/// That is how MQTT clients share work with those of other protocols.
fn join_shares(by_group: &mut ByGroup) {
    let has_group = |group: &&Arc<str>| share::name(group).is_some_and(|name| by_group.contains_key(name));
    for shared in by_group.keys().filter(has_group).cloned().collect::<Vec<_>>() {
        let (members, nodes) = by_group.remove(&shared).unwrap_or_default();
        let Some(group) = share::name(&shared).and_then(|name| by_group.get_mut(name)) else { continue };
        group.0.extend(members);
        for node in nodes {
            match group.1.iter_mut().find(|known| known.at == node.at) {
                Some(known) => known.responsive += node.responsive,
                None => group.1.push(node),
            }
        }
    }
}

fn are_joined(one: &str, other: &str) -> bool {
    share::name(one) == Some(other) || share::name(other) == Some(one)
}

/// The recipients on nodes that are away. A queue group without reachable members is assigned to one of these nodes.
fn add_away(matched: Vec<Interested>, by_group: &ByGroup) -> Vec<(Arc<Remote>, Recipients)> {
    if matched.is_empty() {
        return Vec::new();
    }
    let mut nodes: Vec<(Arc<Remote>, Recipients)> = Vec::new();
    let mut groups: HashSet<Arc<str>> = HashSet::new();
    for Interested { remote, pattern, interest, .. } in matched {
        let at = nodes.iter().position(|(known, _)| Arc::ptr_eq(known, &remote)).unwrap_or_else(|| {
            nodes.push((Arc::clone(&remote), remote.no_recipients()));
            nodes.len() - 1
        });
        let to = &mut nodes[at].1;
        to.add_direct(&pattern, &interest);
        for (name, _) in &interest.groups {
            let is_reachable = by_group.contains_key(name) || by_group.keys().any(|group| are_joined(group, name));
            if !is_reachable && groups.insert(Arc::clone(name)) {
                to.listeners.push(Listener { pattern: pattern.clone(), group: Some(Arc::clone(name)) });
            }
        }
    }
    for (_, to) in &mut nodes {
        let groups = to.listeners.iter().filter_map(|listener| listener.group.as_deref());
        to.groups = GroupList::new(groups.take(MAX_GROUPS)).unwrap_or_default();
    }
    nodes.retain(|(_, to)| !to.listeners.is_empty());
    nodes
}

/// The suspended subscriptions that a route matches.
#[derive(Debug)]
pub(crate) struct SuspendedMatches {
    subscriptions: Vec<Arc<Subscription>>,
    passed: Arc<RouteCounter>,
}

impl SuspendedMatches {
    pub(crate) fn new(subscriptions: Vec<Arc<Subscription>>) -> Self {
        let passed = Arc::default();
        subscriptions.iter().for_each(|subscription| subscription.add_counter(&passed));
        Self { subscriptions, passed }
    }
}

impl Drop for SuspendedMatches {
    fn drop(&mut self) {
        self.passed.is_final.store(true, Ordering::Release);
    }
}

/// The subscribers that a run from another realm is for. It crosses once for each part.
#[derive(Debug, Clone)]
pub(crate) enum Part {
    /// Those outside of queue groups.
    Direct,
    Group(Arc<str>),
}

/// Which part of a route a run is for.
#[derive(Debug, Clone)]
pub(crate) enum Audience {
    /// All subscribers on all nodes. Used for runs published on this node.
    Realm,
    /// Local subscribers only. Used for forwarded runs, whose sender has chosen the `groups`.
    Here {
        /// Whether the direct subscriptions get it.
        direct: bool,
        groups: Arc<GroupList>,
        /// The share comes by way of an intermediate node, whose own group members had no room for it.
        passed_on: bool,
        /// The publisher's node writes it to its stream.
        stored: bool,
    },
}

impl Audience {
    /// Whether it is for local subscriptions outside of queue groups.
    pub(crate) const fn has_direct(&self) -> bool {
        match self {
            Self::Realm => true,
            Self::Here { direct, .. } => *direct,
        }
    }

    /// Whether the run has been forwarded twice.
    pub(crate) const fn is_passed_on(&self) -> bool {
        matches!(self, Self::Here { passed_on: true, .. })
    }

    /// Expected deliveries per message, without the intake. A group listed in `groups` counts even if its last local member has left.
    pub(crate) fn matched(&self, route: &Route) -> u64 {
        match self {
            Self::Realm => route.subscribers(),
            Self::Here { direct, groups, .. } => {
                let direct = if *direct { route.direct.len() } else { 0 };
                (direct + groups.as_groups().len()) as u64 + u64::from(route.capture_for(self).is_some())
            }
        }
    }
}
