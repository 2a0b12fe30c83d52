use std::sync::Arc;

use hashbrown::HashSet;
use sinew_core::Batch;
use sinew_observe::DropReason;
use tokio::sync::Notify;

use crate::ack::Wants;
use crate::audience::Audience;
use crate::group::{Chosen, Group, GroupRemote};
use crate::hub::PubSub;
use crate::lag::Lag;
use crate::lanes::Job;
use crate::plan::Plan;
use crate::recipients::Forwarded;
use crate::remote::Remote;
use crate::run::Slice;
use crate::spread::Spread;
use crate::subscription::{Subscription, count_unqueued};

/// Hands the runs of one publisher to whom they are for, one after the other, and keeps what of a run can't be taken now.
#[derive(Debug)]
pub(crate) struct Delivery {
    hub: PubSub,
    /// Notified when what is parked may go on.
    woken: Arc<Notify>,
    /// What the run at hand still waits for.
    parked: Vec<Parked>,
    /// Whom that is for: later parts for the same must not overtake it, even if there is room for them. Nearly always empty,
    /// and then nothing is hashed.
    busy: HashSet<Target>,
    /// Number of this publisher's newest job per lane: runs that don't go by the lanes must not overtake it.
    lane_jobs: Vec<u64>,
    /// Other nodes that got a copy of the run at hand.
    reached: usize,
}

#[derive(Debug)]
enum Parked {
    /// A full queue.
    Queue(Arc<Subscription>, Slice),
    /// A full queue towards another node, or one that holds this publisher back.
    Remote(Arc<Remote>, Forwarded),
    /// A full delivery lane.
    Lane(usize, Job),
    /// A queue group without room anywhere.
    Share(Arc<str>, Slice),
    /// Earlier runs that are still with the delivery workers.
    Order(Arc<Plan>, Slice, Audience),
}

/// Whom a part of the run at hand is parked for.
#[derive(Debug, PartialEq, Eq, Hash)]
enum Target {
    /// A subscription, by its key.
    Queue(u64),
    /// Another node, by its number.
    Remote(u64),
    Group(Arc<str>),
    Lane(usize),
    /// The delivery workers, whichever they are.
    Workers,
}

impl Delivery {
    pub(crate) fn new(hub: PubSub, woken: Arc<Notify>) -> Self {
        let lane_jobs = vec![0; hub.lanes().len()];
        Self { hub, woken, parked: Vec::new(), busy: HashSet::new(), lane_jobs, reached: 0 }
    }

    /// Whether something of the run at hand still waits.
    pub(crate) const fn is_parked(&self) -> bool {
        !self.parked.is_empty()
    }

    pub(crate) const fn woken(&self) -> &Arc<Notify> {
        &self.woken
    }

    /// Delivers the parts of a run, which may be one. Nothing may be parked. Returns how many other nodes get a copy.
    pub(crate) fn deliver_all(&mut self, plan: &Arc<Plan>, slices: Vec<Slice>, audience: &Audience) -> usize {
        self.reached = 0;
        for slice in slices {
            self.deliver(plan, slice, audience);
        }
        self.reached
    }

    fn deliver(&mut self, plan: &Arc<Plan>, slice: Slice, audience: &Audience) {
        let acked = matches!(&slice.run().ack, Some(ack) if ack.wants() == Wants::Confirmed);
        let order = self.lanes_pending();
        if acked && order {
            // Where it goes is not known before it is its turn; where it could go is.
            self.reached = plan.remotes.len();
            self.park(Target::Workers, Parked::Order(Arc::clone(plan), slice, audience.clone()));
            return;
        }
        if audience.has_direct() {
            count_absent(&self.hub, plan, &slice);
            if !acked && (order || plan.is_wide()) {
                for lane in 0..self.hub.lanes().len() {
                    let job = Job { slice: slice.clone(), plan: Arc::clone(plan) };
                    self.push_to_lane(lane, job);
                }
                self.offer_all(plan.blocking(), &slice);
            } else {
                self.offer_all(plan.direct(), &slice);
            }
        }
        self.deliver_beyond(plan, slice, audience);
    }

    /// Delivers to everybody but the local subscriptions outside of queue groups.
    fn deliver_beyond(&mut self, plan: &Plan, slice: Slice, audience: &Audience) {
        match audience {
            Audience::Realm if plan.remotes.is_empty() => {
                for group in &plan.groups {
                    self.share_out(plan, group, &slice);
                }
                miss_away(plan, &slice);
            }
            Audience::Realm => {
                self.spread(plan, &slice);
                miss_away(plan, &slice);
            }
            Audience::Here { groups, .. } => {
                for name in groups.as_groups().iter() {
                    match plan.group(name) {
                        Some(group) => self.share_out(plan, group, &slice),
                        // The last member has left since.
                        None => self.nobody_left(plan, name, &slice),
                    }
                }
            }
        }
    }

    /// Hands a run to the members of a queue group, share by share.
    fn share_out(&mut self, plan: &Plan, group: &Group, slice: &Slice) {
        for share in group.shares(slice.clone()) {
            self.place(plan, group, share, GroupRemote::fill);
        }
    }

    /// Queues a share with members that have room. If none has, the policy of a full one decides. `forward` queues for another node, and
    /// returns what finds no room there.
    fn place(
        &mut self,
        plan: &Plan,
        group: &Group,
        share: Slice,
        mut forward: impl FnMut(&GroupRemote, Slice) -> Option<Slice>,
    ) {
        if !self.busy.is_empty() && self.busy.contains(&Target::Group(Arc::clone(&group.name))) {
            return self.parked.push(Parked::Share(Arc::clone(&group.name), share));
        }
        let Some(rest) = group.fill(share, &mut forward) else { return };
        let Some(chosen) = group.choose(&rest) else { return self.nobody_left(plan, &group.name, &rest) };
        let rest = match chosen {
            Chosen::Remote(remote) => forward(remote, rest),
            Chosen::Local(_) => Some(rest),
        };
        if let Some(rest) = rest.and_then(|rest| chosen.offer(rest, &self.woken)) {
            group.await_room(&rest, &self.woken);
            self.park(Target::Group(Arc::clone(&group.name)), Parked::Share(Arc::clone(&group.name), rest));
        }
    }

    /// A share was for a queue group that has no members any more.
    fn nobody_left(&self, plan: &Plan, name: &str, share: &Slice) {
        self.hub.drop_share(plan, name, share, DropReason::SubscriberGone);
    }

    /// Queue groups that span nodes, and the copies for those nodes.
    fn spread(&mut self, plan: &Plan, slice: &Slice) {
        if plan.groups.is_empty() {
            for node in &plan.remotes {
                if let Some(to) = &node.direct {
                    self.reached += 1;
                    self.forward(&node.remote, Forwarded::new(slice.clone(), Arc::clone(to)));
                }
            }
            return;
        }
        let mut spread = Spread::default();
        for (index, group) in plan.groups.iter().enumerate() {
            for share in group.shares(slice.clone()) {
                self.place(plan, group, share, |remote, share| {
                    spread.add(index, remote, share);
                    None
                });
            }
        }
        let mut last: Option<&Arc<Remote>> = None;
        for (remote, item) in spread.copies(plan, slice) {
            // All copies for one node stand together.
            if last.replace(remote).is_none_or(|last| !Arc::ptr_eq(last, remote)) {
                self.reached += 1;
            }
            self.copy(plan, remote, item);
        }
    }

    /// Forwards a copy. For what the node has no room for, others of a queue group may have some.
    fn copy(&mut self, plan: &Plan, remote: &Arc<Remote>, item: Forwarded) {
        if item.to.groups.as_groups().is_empty() || self.busy.contains(&Target::Remote(remote.number())) {
            return self.forward(remote, item);
        }
        let Some(Forwarded { slice, to, .. }) = remote.offer(item, &self.woken) else { return };
        for group in to.groups.as_groups().iter().filter_map(|name| plan.group(name)) {
            self.place(plan, group, slice.clone(), GroupRemote::fill);
        }
        let direct =
            plan.remotes.iter().find(|node| Arc::ptr_eq(&node.remote, remote)).and_then(|node| node.direct.as_ref());
        if let Some(direct) = direct.filter(|_| to.direct > 0) {
            self.forward(remote, Forwarded::new(slice, Arc::clone(direct)));
        }
    }

    fn forward(&mut self, remote: &Arc<Remote>, item: Forwarded) {
        let target = Target::Remote(remote.number());
        let rest = if self.busy.contains(&target) { Some(item) } else { remote.offer(item, &self.woken) };
        if let Some(rest) = rest {
            self.park(target, Parked::Remote(Arc::clone(remote), rest));
        }
    }

    fn offer(&mut self, subscription: &Arc<Subscription>, slice: Slice) {
        let target = Target::Queue(subscription.key());
        let rest = if self.busy.contains(&target) { Some(slice) } else { subscription.offer(slice, &self.woken) };
        if let Some(rest) = rest {
            self.park(target, Parked::Queue(Arc::clone(subscription), rest));
        }
    }

    fn offer_all(&mut self, subscriptions: &[Arc<Subscription>], slice: &Slice) {
        for subscription in subscriptions {
            self.offer(subscription, slice.clone());
        }
    }

    fn push_to_lane(&mut self, lane: usize, job: Job) {
        if job.plan.lane(lane).is_empty() {
            return;
        }
        let target = Target::Lane(lane);
        let pushed = if self.busy.contains(&target) { Err(job) } else { self.hub.lanes()[lane].push(job, &self.woken) };
        match pushed {
            Ok(number) => self.lane_jobs[lane] = number,
            Err(job) => {
                self.busy.insert(Target::Workers);
                self.park(target, Parked::Lane(lane, job));
            }
        }
    }

    fn park(&mut self, target: Target, part: Parked) {
        self.busy.insert(target);
        self.parked.push(part);
    }

    /// Whether the delivery workers still hold runs of this publisher, or are to get some; wakes it when they go on.
    pub(crate) fn lanes_pending(&self) -> bool {
        let mut lanes = self.hub.lanes().iter().zip(&self.lane_jobs);
        self.busy.contains(&Target::Workers) || lanes.any(|(lane, job)| !lane.is_done(*job, &self.woken))
    }

    /// Goes on with what is parked, or gives it up.
    pub(crate) fn retry(&mut self, give_up: bool) {
        self.busy.clear();
        for parked in std::mem::take(&mut self.parked) {
            match parked {
                Parked::Queue(subscription, slice) if subscription.is_closed() => {
                    self.hub.give_to_another(&subscription, slice);
                }
                Parked::Queue(subscription, slice) if give_up => subscription.give_up(slice),
                Parked::Queue(subscription, slice) => self.offer(&subscription, slice),
                Parked::Share(name, share) => self.place_again(&name, share, give_up),
                Parked::Remote(remote, item) if remote.is_closed() => self.hub.give_elsewhere(&remote, &item),
                Parked::Remote(remote, item) if give_up => remote.give_up(item),
                Parked::Remote(remote, item) => self.forward(&remote, item),
                Parked::Lane(lane, job) => self.push_to_lane(lane, job),
                Parked::Order(plan, slice, audience) => self.deliver(&plan, slice, &audience),
            }
        }
    }

    /// Goes on with a share, or gives it up: the members may be others by now.
    fn place_again(&mut self, name: &str, share: Slice, give_up: bool) {
        let plan = self.hub.plan(&share.run().topic.clone());
        match plan.group(name) {
            Some(group) if give_up => {
                let Some(rest) = group.fill(share, GroupRemote::fill) else { return };
                match group.choose(&rest) {
                    Some(chosen) => chosen.give_up(rest),
                    None => self.nobody_left(&plan, name, &rest),
                }
            }
            Some(group) => self.place(&plan, group, share, GroupRemote::fill),
            None => self.nobody_left(&plan, name, &share),
        }
    }

    /// Drops what is parked.
    pub(crate) fn miss_parked(&mut self, reason: DropReason) {
        for parked in std::mem::take(&mut self.parked) {
            match parked {
                Parked::Queue(subscription, slice) => subscription.miss(&slice, reason),
                Parked::Remote(remote, item) => remote.miss(&item, reason),
                Parked::Share(name, share) => {
                    let plan = self.hub.plan(&share.run().topic.clone());
                    match plan.group(&name).and_then(|group| group.choose(&share)) {
                        Some(chosen) => chosen.miss(&share, reason),
                        None => count_unqueued(self.hub.shared(), &mut Lag::default(), &share, reason),
                    }
                }
                Parked::Lane(lane, job) => {
                    for subscription in job.plan.lane(lane) {
                        subscription.miss(&job.slice, reason);
                    }
                }
                Parked::Order(plan, slice, audience) => miss_all(&self.hub, &plan, &slice, &audience, reason),
            }
        }
    }
}

/// Counts a message for its subscribers on nodes that are away.
fn miss_away(plan: &Plan, slice: &Slice) {
    for (remote, to) in &plan.away {
        remote.miss_away(slice, to);
    }
}

/// Counts a message for suspended subscriptions.
fn count_absent(hub: &PubSub, plan: &Plan, slice: &Slice) {
    if let Some(absent) = &plan.absent {
        absent.count(slice.messages() as u64, || hub.is_current(plan));
    }
}

/// Everyone who was due to get the slice learns that it did not.
pub(crate) fn miss_all(hub: &PubSub, plan: &Plan, slice: &Slice, audience: &Audience, reason: DropReason) {
    if audience.has_direct() {
        count_absent(hub, plan, slice);
        for subscription in plan.direct() {
            subscription.miss(slice, reason);
        }
    }
    match audience {
        Audience::Realm => {
            let mut spread = Spread::default();
            for (index, group) in plan.groups.iter().enumerate() {
                match group.choose(slice) {
                    Some(Chosen::Local(member)) => member.miss(slice, reason),
                    Some(Chosen::Remote(remote)) => spread.add(index, remote, slice.clone()),
                    None => {}
                }
            }
            for (remote, item) in spread.copies(plan, slice) {
                remote.miss(&item, reason);
            }
            miss_away(plan, slice);
        }
        Audience::Here { groups, .. } => {
            for name in groups.as_groups().iter() {
                match plan.group(name).and_then(|group| group.choose(slice)) {
                    Some(chosen) => chosen.miss(slice, reason),
                    None => count_unqueued(hub.shared(), &mut Lag::default(), slice, reason),
                }
            }
        }
    }
}
