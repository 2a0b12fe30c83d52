//! Hands a run to the subscribers of its route.

mod blocked;
mod lanes;
mod parking;

use std::sync::Arc;
use std::time::Instant;

use hashbrown::HashSet;
use sinew_core::Batch;
use sinew_observe::DropReason;
use tokio::sync::Notify;

use self::blocked::{Blocked, Target};
use self::lanes::Lanes;
use crate::copies::NodeShares;
use crate::group::{Group, GroupMember, GroupNode};
use crate::hub::Hub;
use crate::node::Remote;
use crate::node_queue::Forwarded;
use crate::route::{Audience, Route};
use crate::run::Slice;
use crate::stored::intake::Account;
use crate::subscription::Subscription;
use crate::workers::Job;

/// Delivers the runs of one publisher, one at a time, and keeps the parts that can't be queued yet.
#[derive(Debug)]
pub(crate) struct Delivery {
    hub: Arc<Hub>,
    /// Notified when a blocked part is worth retrying.
    pub(crate) woken: Arc<Notify>,
    /// The blocked parts of the current run.
    blocked: Vec<Blocked>,
    /// The targets of the blocked parts. Later parts for the same target must wait too, to stay in order. The set is
    /// nearly always empty, and then a lookup hashes nothing.
    busy: HashSet<Target>,
    /// This publisher's newest job at each worker, which later runs must not overtake. Empty until it uses a worker.
    worker_jobs: Vec<u64>,
    /// Other nodes that got a copy of the current run.
    reached: usize,
    /// The parts that wait for subscribers with the policy `block`, without blocking the publisher.
    lanes: Lanes,
}

impl Delivery {
    pub(crate) fn new(hub: Arc<Hub>, woken: Arc<Notify>) -> Self {
        Self {
            hub,
            woken,
            blocked: Vec::new(),
            busy: HashSet::new(),
            worker_jobs: Vec::new(),
            reached: 0,
            lanes: Lanes::default(),
        }
    }

    pub(crate) const fn is_blocked(&self) -> bool {
        self.has_blocked_parts() || self.lanes.are_full()
    }

    pub(crate) const fn has_blocked_parts(&self) -> bool {
        !self.blocked.is_empty()
    }

    /// A part of the run that is blocked.
    pub(crate) fn blocked_slice(&self) -> Option<&Slice> {
        self.blocked.iter().find_map(Blocked::slice)
    }

    /// The messages of a blocked mixed run that the queue groups and the slowest other subscriber have yet to take.
    pub(crate) fn mixed_left(&self) -> usize {
        let left = |part: &Blocked| part.slice().filter(|slice| slice.is_mixed()).map_or(0, Slice::messages);
        let is_share = |part: &&Blocked| matches!(part, Blocked::Share(..));

        let shares: usize = self.blocked.iter().filter(is_share).map(left).sum();
        shares + self.blocked.iter().filter(|part| !is_share(part)).map(left).max().unwrap_or(0)
    }

    /// Blocks the publisher after the current run, if it is too far ahead of the store.
    pub(crate) fn wait_for_store(&mut self, account: Arc<Account>) {
        if self.hub.intake.blocks(&account, &self.woken) {
            self.blocked.push(Blocked::Store(account));
        }
    }

    /// Delivers the parts of a run and returns how many other nodes get a copy. No earlier run may be blocked.
    pub(crate) fn deliver_all(&mut self, route: &Arc<Route>, slices: &[Slice], audience: &Audience) -> usize {
        self.reached = 0;
        for slice in slices {
            self.deliver(route, slice, audience);
        }
        self.reached
    }

    fn deliver(&mut self, route: &Arc<Route>, slice: &Slice, audience: &Audience) {
        let acked = slice.is_acked();
        let behind_workers = self.workers_pending();
        if acked && behind_workers {
            // Group members are chosen later, so report all nodes that could get it.
            self.reached = route.remotes.len();
            self.block_on_target(
                Target::Workers,
                Blocked::BehindWorkers(Arc::clone(route), slice.clone(), audience.clone()),
            );
            return;
        }
        if audience.has_direct() {
            route.count_absent(slice);
            if !acked && (behind_workers || route.is_wide()) {
                for worker in 0..self.hub.workers.len() {
                    let job = Job { slice: slice.clone(), route: Arc::clone(route) };
                    self.push_to_worker(worker, job);
                }
                self.offer_all(route, route.blocking(), slice);
            } else {
                self.offer_all(route, &route.direct, slice);
            }
        }
        if let Some(capture) = route.capture_for(audience) {
            self.offer(capture, slice.clone());
        }
        let Audience::Here { groups, .. } = audience else {
            self.deliver_to_groups_and_nodes(route, slice);
            return route.count_away(slice);
        };
        for name in groups.as_groups().iter() {
            match route.group(name) {
                Some(group) => {
                    group.shares(slice.clone()).for_each(|share| self.assign(route, group, share, GroupNode::fill))
                }
                // The last member left while the run was on its way.
                None => self.hub.drop_share(route, name, slice, DropReason::SubscriberGone),
            }
        }
    }

    /// Queues a share with members that have room. If all are full, one member's policy applies. `forward` queues for
    /// another node and returns the part that does not fit.
    fn assign(
        &mut self,
        route: &Route,
        group: &Group,
        share: Slice,
        mut forward: impl FnMut(&GroupNode, Slice) -> Option<Slice>,
    ) {
        let is_busy = !self.busy.is_empty() && self.busy.contains(&Target::Group(Arc::clone(&group.name)));
        if is_busy || self.lanes.of_share(&group.name, &share).is_some() {
            return self.blocked.push(Blocked::Share(Arc::clone(&group.name), share));
        }
        let Some(rest) = group.fill(share, &mut forward) else { return };
        let Some(chosen) = group.choose(&rest) else {
            return self.hub.drop_share(route, &group.name, &rest, DropReason::SubscriberGone);
        };
        let rest = match chosen {
            GroupMember::Remote(remote) => forward(remote, rest),
            GroupMember::Local(_) => Some(rest),
        };
        if let Some(rest) = rest.and_then(|rest| chosen.offer(rest, &self.woken)) {
            group.await_room(&rest, &self.woken);
            self.block_on_target(Target::Group(Arc::clone(&group.name)), Blocked::Share(Arc::clone(&group.name), rest));
        }
    }

    /// Assigns the shares of all queue groups, then forwards the copies for other nodes.
    fn deliver_to_groups_and_nodes(&mut self, route: &Route, slice: &Slice) {
        if route.groups.is_empty() {
            for node in &route.remotes {
                if let Some(to) = &node.direct {
                    self.reached += 1;
                    if !route.count_thinned(slice, node.remote.thin(slice, to)) {
                        self.forward(&node.remote, Forwarded::new(slice.clone(), Arc::clone(to)));
                    }
                }
            }
            return;
        }
        let mut shares = NodeShares::default();
        for (index, group) in route.groups.iter().enumerate() {
            for share in group.shares(slice.clone()) {
                self.assign(route, group, share, |remote, share| {
                    shares.add(index, remote, share);
                    None
                });
            }
        }
        let mut last: Option<&Arc<Remote>> = None;
        for (remote, item) in shares.copies(route, slice) {
            // The copies for one node are adjacent.
            if last.replace(remote).is_none_or(|last| !Arc::ptr_eq(last, remote)) {
                self.reached += 1;
            }
            if !route.count_thinned(slice, remote.thin(&item.slice, &item.to)) {
                self.forward_copy(route, remote, item);
            }
        }
    }

    /// Forwards a copy. Shares that don't fit into the node's queue are offered to other members of their groups.
    fn forward_copy(&mut self, route: &Route, remote: &Arc<Remote>, item: Forwarded) {
        if item.to.groups.as_groups().is_empty() || self.busy.contains(&Target::Remote(remote.number)) {
            return self.forward(remote, item);
        }
        let Some(Forwarded { slice, to, .. }) = remote.offer(item, &self.woken) else { return };
        for group in to.groups.as_groups().iter().filter_map(|name| route.group(name)) {
            self.assign(route, group, slice.clone(), GroupNode::fill);
        }
        let direct =
            route.remotes.iter().find(|node| Arc::ptr_eq(&node.remote, remote)).and_then(|node| node.direct.as_ref());
        if let Some(direct) = direct.filter(|_| to.direct > 0) {
            self.forward(remote, Forwarded::new(slice, Arc::clone(direct)));
        }
    }

    fn forward(&mut self, remote: &Arc<Remote>, item: Forwarded) {
        let target = Target::Remote(remote.number);
        let rest = if self.busy.contains(&target) { Some(item) } else { remote.offer(item, &self.woken) };
        if let Some(rest) = rest {
            self.block_on_target(target, Blocked::Remote(Arc::clone(remote), rest));
        }
    }

    fn offer(&mut self, subscription: &Arc<Subscription>, slice: Slice) {
        let target = Target::Queue(subscription.key);
        let is_busy = self.busy.contains(&target) || self.lanes.has_queue(subscription);
        let rest = if is_busy { Some(slice) } else { subscription.offer(slice, &self.woken) };
        if let Some(rest) = rest {
            self.block_on_target(target, Blocked::Queue(Arc::clone(subscription), rest));
        }
    }

    fn offer_all(&mut self, route: &Route, subscriptions: &[Arc<Subscription>], slice: &Slice) {
        for subscription in subscriptions {
            if !route.count_thinned(slice, subscription.thin(slice)) {
                self.offer(subscription, slice.clone());
            }
        }
    }

    fn push_to_worker(&mut self, worker: usize, job: Job) {
        if job.route.worker(worker).is_empty() {
            return;
        }
        self.worker_jobs.resize(self.hub.workers.len(), 0);
        let target = Target::Worker(worker);
        let pushed =
            if self.busy.contains(&target) { Err(job) } else { self.hub.workers[worker].push(job, &self.woken) };
        match pushed {
            Ok(number) => self.worker_jobs[worker] = number,
            Err(job) => {
                self.busy.insert(Target::Workers);
                self.block_on_target(target, Blocked::Worker(worker, job));
            }
        }
    }

    fn block_on_target(&mut self, target: Target, part: Blocked) {
        self.busy.insert(target);
        self.blocked.push(part);
    }

    pub(crate) const fn has_used_workers(&self) -> bool {
        !self.worker_jobs.is_empty()
    }

    /// Whether runs of this publisher still wait for a worker. If so, the publisher is woken when the worker advances.
    pub(crate) fn workers_pending(&self) -> bool {
        if self.worker_jobs.is_empty() {
            return false;
        }
        let mut workers = self.hub.workers.iter().zip(&self.worker_jobs);
        self.busy.contains(&Target::Workers) || workers.any(|(worker, job)| !worker.is_done(*job, &self.woken))
    }

    /// The last sign of progress where a part is waiting: a subscriber has read, or a node has repeated its hold. An
    /// acked run has a deadline of its own.
    pub(crate) fn last_progress(&self) -> Option<Instant> {
        let renewed = |blocked: &Blocked| match blocked {
            Blocked::Queue(subscription, slice) if !slice.is_acked() => subscription.read_at(),
            Blocked::Remote(remote, item) if !item.slice.is_acked() => remote.hold_renewed(item),
            Blocked::Share(name, share) if !share.is_acked() => {
                let (first, _) = share.clone().split(share.on_first_topic());
                let route = self.hub.route(&first.to_topic());
                let group = route.group(name)?;
                let holds = group.remotes.iter().filter_map(|node| node.hold_renewed(&first));
                holds.chain(group.members.iter().filter_map(|member| member.read_at())).max()
            }
            _ => None,
        };
        self.blocked.iter().filter_map(renewed).max()
    }

    /// Retries the blocked parts. `give_up` means that their timeout has passed.
    pub(crate) fn retry(&mut self, give_up: bool) {
        self.busy.clear();
        for blocked in std::mem::take(&mut self.blocked) {
            match blocked {
                Blocked::Queue(subscription, slice) if subscription.is_closed() => {
                    self.hub.hand_over(&subscription, slice);
                }
                Blocked::Queue(subscription, slice) if give_up => subscription.give_up(slice),
                Blocked::Queue(subscription, slice) => self.offer(&subscription, slice),
                Blocked::Share(name, share) => self.retry_share(&name, share, give_up),
                Blocked::Remote(remote, item) if remote.is_closed() => self.hub.reassign_from_node(&remote, &item),
                Blocked::Remote(remote, item) if give_up => remote.give_up(item),
                Blocked::Remote(remote, item) => self.forward(&remote, item),
                Blocked::Worker(worker, job) => self.push_to_worker(worker, job),
                Blocked::BehindWorkers(route, slice, audience) => self.deliver(&route, &slice, &audience),
                Blocked::Store(_) if give_up => {}
                Blocked::Store(account) => self.wait_for_store(account),
            }
        }
    }

    /// Retries a share with the current route of each topic, because the group's members may have changed.
    fn retry_share(&mut self, name: &Arc<str>, share: Slice, give_up: bool) {
        let mut next = Some(share);
        while let Some(rest) = next {
            if rest.is_mixed() && self.busy.contains(&Target::Group(Arc::clone(name))) {
                return self.blocked.push(Blocked::Share(Arc::clone(name), rest));
            }

            let messages = rest.on_first_topic();
            let (part, after) = rest.split(messages);
            next = after;
            self.retry_on_topic(name, part, give_up);
        }
    }

    fn retry_on_topic(&mut self, name: &str, share: Slice, give_up: bool) {
        let route = self.hub.route(&share.to_topic());
        match route.group(name) {
            Some(group) if give_up => {
                let Some(rest) = group.fill(share, GroupNode::fill) else { return };
                match group.choose(&rest) {
                    Some(chosen) => chosen.give_up(rest),
                    None => self.hub.drop_share(&route, name, &rest, DropReason::SubscriberGone),
                }
            }
            Some(group) => self.assign(&route, group, share, GroupNode::fill),
            None => self.hub.drop_share(&route, name, &share, DropReason::SubscriberGone),
        }
    }

    /// Drops the messages of a blocked mixed run whose topic `is_denied`. Call [`Self::retry`] afterwards.
    #[cold]
    pub(crate) fn miss_denied(&mut self, is_denied: impl Fn(&str) -> bool) {
        let mut allowed = Vec::new();
        for blocked in std::mem::take(&mut self.blocked) {
            for part in blocked.slice().cloned().into_iter().flat_map(Slice::split_topics) {
                let parts = if is_denied(part.first_topic()) { &mut self.blocked } else { &mut allowed };
                parts.push(blocked.with_slice(part));
            }
        }

        self.miss_blocked(DropReason::Denied);
        self.blocked = allowed;
    }

    /// Drops the blocked parts and counts them as missed.
    pub(crate) fn miss_blocked(&mut self, reason: DropReason) {
        self.busy.clear();
        for blocked in std::mem::take(&mut self.blocked) {
            match blocked {
                Blocked::Queue(subscription, slice) => subscription.miss(&slice, reason),
                Blocked::Store(_) => {}
                Blocked::Remote(remote, item) => remote.miss(&item, reason),
                Blocked::Share(name, share) => {
                    for part in share.split_topics() {
                        miss_share(&self.hub, &self.hub.route(&part.to_topic()), &name, &part, reason);
                    }
                }
                Blocked::Worker(worker, job) => {
                    for subscription in job.route.worker(worker) {
                        subscription.miss(&job.slice, reason);
                    }
                }
                Blocked::BehindWorkers(route, slice, audience) => {
                    miss_all(&self.hub, &route, &slice, &audience, reason)
                }
            }
        }
    }
}

/// Counts a slice as missed by every subscriber that should have got it.
pub(crate) fn miss_all(hub: &Hub, route: &Route, slice: &Slice, audience: &Audience, reason: DropReason) {
    if audience.has_direct() {
        route.count_absent(slice);
        for subscription in route.direct.iter().chain(route.capture_for(audience)) {
            subscription.miss(slice, reason);
        }
    }
    match audience {
        Audience::Realm => {
            let mut shares = NodeShares::default();
            for (index, group) in route.groups.iter().enumerate() {
                match group.choose(slice) {
                    Some(GroupMember::Local(member)) => member.miss(slice, reason),
                    Some(GroupMember::Remote(remote)) => shares.add(index, remote, slice.clone()),
                    None => {}
                }
            }
            for (remote, item) in shares.copies(route, slice) {
                remote.miss(&item, reason);
            }
            route.count_away(slice);
        }
        Audience::Here { groups, .. } => {
            groups.as_groups().iter().for_each(|name| miss_share(hub, route, name, slice, reason));
        }
    }
}

/// Counts a share as dropped for one member of a queue group.
fn miss_share(hub: &Hub, route: &Route, group: &str, share: &Slice, reason: DropReason) {
    match route.group(group).and_then(|group| group.choose(share)) {
        Some(chosen) => chosen.miss(share, reason),
        None => hub.shared.drop_slice(share, 1, reason),
    }
}
