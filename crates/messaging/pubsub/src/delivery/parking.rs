//! Lets a publisher go on while some of its runs wait for a subscriber with the policy `block`.
//!
//! Such a part is *parked* in the *lane* of that subscriber, and so are all later parts for it, which keeps their order.
//! Their credit returns at once. In its place, the publisher is asked to *pause* the subscriber's pattern while the
//! lane is long. A publisher that does not pause fills the lane, and is then blocked as a whole.
//!
//! All that was on its way when the pause began ends up in the lane, and a slow subscriber may need minutes for that.
//! So the publisher does not have to wait for the end of the pause: it gets *credit* as the lane shrinks.

use std::sync::Arc;
use std::time::Instant;

use sinew_observe::DropReason;
use sinew_topic::Pattern;
use sinew_wire::Policy;

use super::Delivery;
use super::blocked::{Blocked, Target};
use super::lanes::{Key, Lane};
use crate::node::Remote;
use crate::run::{Origin, Slice};

impl Delivery {
    /// `limit` is the most bytes in one lane.
    pub(crate) const fn allow_parking(&mut self, limit: usize) {
        self.lanes.limit = Some(limit);
    }

    pub(crate) fn has_parked(&self) -> bool {
        !self.lanes.by_key.is_empty()
    }

    /// Whether parts are parked for a subscriber of this topic.
    pub(crate) fn has_parked_on(&self, topic: &str) -> bool {
        self.lanes.by_key.values().any(|lane| lane.pattern.matches(topic))
    }

    /// Whether parts are parked, or another node's hold is passed on.
    pub(crate) fn has_lanes(&self) -> bool {
        self.has_parked() || !self.lanes.holders.is_empty()
    }

    pub(crate) fn paused(&self) -> &[Pattern] {
        self.lanes.paused()
    }

    /// The bytes that the publisher may now send on paused patterns.
    pub(crate) fn take_credit(&mut self, origin: &Origin, now: Instant) -> Vec<(String, u64)> {
        self.lanes.take_credit(origin, now)
    }

    pub(crate) fn parked_bytes(&self) -> usize {
        self.lanes.bytes()
    }

    pub(crate) const fn parked_deadline(&self) -> Option<Instant> {
        self.lanes.due()
    }

    /// The number of runs that were ever parked.
    pub(crate) const fn parked_runs(&self) -> u64 {
        self.lanes.runs()
    }

    /// Whether one of the first `runs` is still parked.
    pub(crate) fn has_parked_any_of(&self, runs: u64) -> bool {
        self.lanes.has_any_of(runs)
    }

    /// Moves the blocked parts into lanes, as far as they have one. Returns whether the paused patterns have changed.
    #[cold]
    pub(crate) fn park(&mut self, origin: &Origin, now: Instant) -> bool {
        let Some(limit) = self.lanes.limit else { return false };

        let mut run = None;
        let mut unparked_groups = Vec::new();
        for part in std::mem::take(&mut self.blocked) {
            let lane = match &part {
                Blocked::Queue(subscription, _) if subscription.spec().policy == Policy::Block => {
                    self.busy.remove(&Target::Queue(subscription.key));
                    Some((Key::Queue(subscription.key), subscription.pattern().clone()))
                }
                Blocked::Share(name, share) if !unparked_groups.contains(name) => {
                    let pattern = self.awaited_pattern(name, share, origin, limit);
                    match pattern {
                        Some(_) => _ = self.busy.remove(&Target::Group(Arc::clone(name))),
                        None => unparked_groups.push(Arc::clone(name)),
                    }
                    pattern.map(|pattern| (Key::Group(Arc::clone(name), pattern.clone()), pattern))
                }
                Blocked::Remote(remote, _) => {
                    self.pass_hold_on(remote, origin, limit);
                    None
                }
                _ => None,
            };

            let Some((key, pattern)) = lane else {
                self.blocked.push(part);
                continue;
            };
            let run = run.get_or_insert_with(|| self.lanes.count_run(&part));
            self.lanes.push(key, pattern, part, Arc::clone(run), now);
        }

        let mut held = Vec::new();
        self.lanes.holders.retain(|remote| remote.held_patterns(origin, &self.woken, &mut held));
        self.lanes.review(held, &self.hub.shared)
    }

    /// The pattern of a member with the policy `block`, here or on another node, for which this share waits.
    fn awaited_pattern(&mut self, name: &str, share: &Slice, origin: &Origin, limit: usize) -> Option<Pattern> {
        if let Some(Key::Group(_, pattern)) = self.lanes.of_share(name, share) {
            return Some(pattern.clone());
        }

        let route = self.hub.route(&share.to_topic());
        let group = route.group(name)?;
        let mut patterns = Vec::new();
        for node in &group.remotes {
            self.pass_hold_on(&node.remote, origin, limit);
            node.remote.held_patterns(origin, &self.woken, &mut patterns);
        }

        let member = group.members.iter().find(|member| member.spec().policy == Policy::Block);
        let held = || patterns.into_iter().find(|pattern| pattern.matches(share.first_topic()));
        member.map(|member| member.pattern().clone()).or_else(held)
    }

    fn pass_hold_on(&mut self, remote: &Arc<Remote>, origin: &Origin, limit: usize) {
        if !remote.pass_hold_on(origin, limit) {
            return;
        }

        if !self.lanes.holders.iter().any(|holder| Arc::ptr_eq(holder, remote)) {
            self.lanes.holders.push(Arc::clone(remote));
        }
        // The hold stops fewer runs now.
        self.woken.notify_one();
    }

    /// Queues the parked parts for which there is room, and applies their timeouts. Call [`Self::park`] afterwards.
    pub(crate) fn retry_parked(&mut self, now: Instant) {
        let mut single = self.without_lanes();
        self.lanes.by_key.values_mut().for_each(|lane| single.retry_lane(lane, now));
    }

    fn retry_lane(&mut self, lane: &mut Lane, now: Instant) {
        let block_timeout = self.hub.shared.config.block_timeout;
        loop {
            let (bytes, deadline) = (lane.bytes(), lane.deadline(block_timeout));
            let Some((part, run)) = lane.pop_front() else { return };
            self.blocked.push(part);

            let renewed = self.last_progress().filter(|renewed| *renewed > lane.progressed);
            lane.progressed = renewed.unwrap_or(lane.progressed);
            self.retry(renewed.is_none() && deadline.is_some_and(|at| at <= now));

            let has_rest = self.has_blocked_parts();
            self.blocked.drain(..).rev().for_each(|rest| lane.push_front(rest, Arc::clone(&run)));
            if lane.bytes() < bytes {
                lane.note_progress(bytes - lane.bytes(), now);
            }
            if has_rest {
                return;
            }
        }
    }

    /// Drops the parked messages whose topic `is_denied`. Call [`Self::park`] afterwards.
    #[cold]
    pub(crate) fn miss_denied_parked(&mut self, is_denied: impl Fn(&str) -> bool) {
        let mut single = self.without_lanes();
        for lane in self.lanes.by_key.values_mut() {
            for _ in 0..lane.len() {
                let Some((part, run)) = lane.pop_front() else { break };
                single.blocked.push(part);
                single.miss_denied(&is_denied);
                single.blocked.drain(..).for_each(|allowed| lane.push_back(allowed, Arc::clone(&run)));
            }
        }
    }

    /// Drops the parked and the blocked parts, and counts them as missed.
    pub(crate) fn miss_parked(&mut self, reason: DropReason) {
        for (_, mut lane) in self.lanes.by_key.drain() {
            self.blocked.extend(std::iter::from_fn(|| lane.pop_front()).map(|(part, _)| part));
        }
        self.miss_blocked(reason);
    }

    /// Handles one parked part at a time, as the only blocked part.
    fn without_lanes(&self) -> Self {
        Self::new(Arc::clone(&self.hub), Arc::clone(&self.woken))
    }
}
