//! Mixed runs, in which each message has its own topic.
//!
//! Each topic is checked, routed and counted. Consecutive messages with the same plan then stay together, so that
//! memory, queues, wake-ups and frames are paid for once. Any others go the usual way, as a run for each topic.

use std::sync::Arc;
use std::time::Instant;

use sinew_access::Verb;
use sinew_core::Batch;
use sinew_observe::DropReason;
use sinew_topic::TopicList;
use sinew_wire::entry::MAX_MIXED_BYTES;
use sinew_wire::{Features, Refusal};

use super::{PendingRun, Publisher, Sender, Waiting};
use crate::config::RunLimits;
use crate::delivery::miss_all;
use crate::route::{Audience, Route};
use crate::run::{Block, Run, Slice};
use crate::time_slice::TimeSlice;

/// The rest of a run waits once its searches have used up this many time slices. One is too few, because the thread may
/// only have been preempted, and the client's next requests overtake a run that waits.
const MAX_SLICES: u32 = 8;

/// The time that slow searches for routes have taken.
#[derive(Default)]
struct Effort {
    slice: Option<TimeSlice>,
    used: u32,
}

impl Publisher {
    /// As [`Publisher::read`], with the topic field of a frame. That may be a list if the frame `is_plain`: it asks for
    /// no result, retains nothing, and names no queue group.
    ///
    /// # Errors
    ///
    /// Also fails if the field is neither a topic nor a valid list.
    #[inline]
    pub fn read_frame(
        &self,
        topics: &str,
        is_plain: bool,
        block: Block,
        limits: &RunLimits,
        now: Instant,
    ) -> Result<Run, Refusal> {
        let may_be_mixed = is_plain
            && block.entries_len as usize <= MAX_MIXED_BYTES
            && !matches!(&self.sender, Sender::Client(client) if !client.features.contains(Features::MIXED_RUNS));
        if may_be_mixed && let Some(list) = TopicList::parse(topics, block.messages as usize) {
            let mut run = self.read(list.topic(0), block, limits, now)?;
            run.set_topics(Box::new(list));
            return Ok(run);
        }

        let topic = self.topic(topics).map_err(|error| Refusal::InvalidName(error.to_string()))?;
        self.read(topic, block, limits, now)
    }

    /// Whether the access list allows a topic outright. Nothing is recorded.
    #[inline]
    pub fn may_mix(&self, name: &str) -> bool {
        match &self.sender {
            Sender::Client(client) => client.permit.may(Verb::Publish, name),
            Sender::Node(_) => true,
        }
    }

    /// Processes messages until a part is blocked. The rest then waits ahead of everything else.
    #[inline(never)]
    pub(super) fn process_mixed(&mut self, slice: Slice, audience: Audience, now: Instant) {
        let may_stay_mixed = self.may_stay_mixed(slice.run());
        let mut effort = Effort::default();
        let mut next = Some(slice);
        self.searched = false;

        while let Some(rest) = next {
            if self.delivery.is_blocked() || self.must_pause(&mut effort) {
                if !self.delivery.is_blocked() {
                    self.delivery.woken.notify_one();
                }
                self.waiting.push_front(Waiting::Rest(rest, audience));
                break;
            }

            let together = if may_stay_mixed { self.route_front(&rest, &mut effort, now) } else { None };
            let messages = together.as_ref().map_or_else(|| rest.on_first_topic(), |(_, messages)| *messages);
            let (part, after) = rest.split(messages);
            next = after;
            match together {
                Some((route, _)) => self.deliver_together(&route, part, &audience, now),
                None => self.process(self.separately(&part, &audience), now),
            }
        }
        self.searched = true;
    }

    /// Takes a run apart if it is mixed.
    pub(super) fn by_topic(&self, work: PendingRun) -> Vec<PendingRun> {
        if work.run.topics.is_none() {
            return vec![work];
        }
        Slice::whole(Arc::new(work.run)).split_topics().map(|part| self.separately(&part, &work.audience)).collect()
    }

    /// The messages of a mixed slice that have one topic, as an ordinary run.
    pub(super) fn separately(&self, part: &Slice, audience: &Audience) -> PendingRun {
        let mut run = part.to_run(&self.hub.shared.budget);
        run.memory.take_if(|_| part.run().memory.is_none());

        let deadline = run.received;
        let audience = audience.clone();
        PendingRun { run, wants: None, deadline, retain: false, require_subscribers: false, audience, token: 0 }
    }

    /// Whether the run needs none of the steps that [`Publisher::dispatch`] has beyond those in this file.
    fn may_stay_mixed(&self, run: &Run) -> bool {
        let is_ordinary_sender = match &self.sender {
            Sender::Client(client) => {
                (client.queue.is_some() || client.permit.rate().is_none()) && !self.hub.sightings.is_on()
            }
            Sender::Node(_) => self.is_cleared(&run.topic),
        };
        is_ordinary_sender && self.part.is_none() && run.memory.is_some() && !run.any_headers && !run.any_id
    }

    fn must_pause(&mut self, effort: &mut Effort) -> bool {
        if self.has_searched() && effort.slice.get_or_insert_with(TimeSlice::begin).is_over() {
            effort.slice = Some(TimeSlice::begin());
            effort.used += 1;
        }

        // The other protocols handle all that one read has brought.
        effort.used >= MAX_SLICES && !matches!(&self.sender, Sender::Client(client) if client.queue.is_some())
    }

    /// Counts the leading messages that can stay together as published. Returns the route of the first, and their number.
    fn route_front(&mut self, slice: &Slice, effort: &mut Effort, now: Instant) -> Option<(Arc<Route>, usize)> {
        let list = slice.run().topics.as_deref()?;
        let mut indices = slice.indices();
        let mut first: Option<Arc<Route>> = None;

        while !indices.is_empty() && self.may_mix(list.name(indices.start)) {
            // The route that has ended the previous part is at hand.
            let name = list.name(indices.start);
            let known = self.last_route.take_if(|route| first.is_none() && route.topic.as_str() == name);
            let route = known.filter(|route| route.is_current()).unwrap_or_else(|| {
                let (route, was_slow) = self.hub.look_up_name(name, &|| list.topic(indices.start), Some(now));
                self.searched |= was_slow;
                route
            });

            let joins =
                first.as_ref().map_or_else(|| self.stays_mixed(&route), |first| Arc::ptr_eq(&first.plan, &route.plan));
            if joins {
                let messages = list.repeats(indices.clone());
                self.count_topic(&route, messages as u32, now);
                indices.start += messages;
                first.get_or_insert_with(|| Arc::clone(&route));
            }

            self.last_route = Some(route);
            if !joins || self.must_pause(effort) {
                break;
            }
        }
        Some((first?, slice.messages() - indices.len()))
    }

    fn stays_mixed(&self, route: &Route) -> bool {
        route.takes_mixed
            && !route.is_thinned()
            && !matches!(&self.sender, Sender::Client(client) if route.has_echo(client))
    }

    fn count_topic(&self, route: &Route, messages: u32, now: Instant) {
        if matches!(self.sender, Sender::Client(_)) {
            self.hub.note_published(route, now);
            route.count_published(messages.into());
            self.report(route, messages, route.remotes.len(), now, true, None);
        }
    }

    fn deliver_together(&mut self, route: &Arc<Route>, part: Slice, audience: &Audience, now: Instant) {
        let bytes = part.bytes() as u64;
        let messages = part.messages();

        // A slow subscriber must not keep the messages for others in memory.
        let part = if messages < part.run().messages as usize { part.copied(&self.hub.shared.budget) } else { part };
        if part.run().memory.is_some() {
            self.delivery.deliver_all(route, &[part], audience);
        } else {
            miss_all(&self.hub, route, &part, audience, DropReason::QueueMemory);
        }

        if matches!(self.sender, Sender::Client(_)) {
            self.hub.shared.metrics.published.inc_by(messages as u64);
        }
        self.note_dispatched(bytes, None, now);
    }
}
