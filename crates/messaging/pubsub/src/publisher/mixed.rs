//! Cuts mixed runs, in which each message has its own topic, into stretches for [`Publisher::dispatch`].
//!
//! Consecutive messages with the same plan stay together, so that memory, queues, wake-ups and frames are paid for once.

use std::sync::Arc;
use std::time::Instant;

use sinew_access::Verb;
use sinew_core::Batch;
use sinew_topic::TopicList;
use sinew_wire::entry::MAX_MIXED_BYTES;
use sinew_wire::{Features, Refusal};

use super::dispatch::Routed;
use super::{PendingRun, Publisher, Sender, Waiting};
use crate::config::RunLimits;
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
    /// no result and retains nothing.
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
            && match &self.sender {
                Sender::Client(client) => {
                    client.features.contains(Features::MIXED_RUNS) && block.entries_len as usize <= MAX_MIXED_BYTES
                }
                // Its reply addresses may have grown.
                Sender::Node(_) => true,
            };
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
        let mut routed = Vec::with_capacity(slice.messages());
        let mut ahead = None;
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

            routed.clear();
            self.route_stretch(&rest, &mut routed, &mut ahead, &mut effort, now);

            // A topic that is not allowed outright goes alone, to be denied or counted as a reply.
            let (topic, messages) = match routed.first() {
                Some(first) => (first.route.topic.clone(), routed.iter().map(|topic| topic.messages as usize).sum()),
                None => (rest.to_topic(), rest.on_first_topic()),
            };
            let (stretch, after) = rest.split(messages);
            next = after;

            // In a run of its own, so that a slow subscriber does not keep the messages for others in memory.
            let work = PendingRun::plain(stretch.into_run(topic, &self.hub.shared.budget), &audience);
            let bytes = work.bytes();
            self.dispatch(work, &routed, now);
            self.note_dispatched(bytes, None, now);
        }
        self.searched = true;
    }

    /// Takes a run apart if it is mixed.
    pub(super) fn by_topic(&self, work: PendingRun) -> Vec<PendingRun> {
        if work.run.topics.is_none() {
            return vec![work];
        }
        Slice::whole(Arc::new(work.run)).split_topics().map(|part| self.separately(part, &work.audience)).collect()
    }

    /// The messages of a mixed slice that have one topic, as an ordinary run.
    pub(super) fn separately(&self, part: Slice, audience: &Audience) -> PendingRun {
        let topic = part.to_topic();
        PendingRun::plain(part.into_run(topic, &self.hub.shared.budget), audience)
    }

    fn must_pause(&mut self, effort: &mut Effort) -> bool {
        if self.has_searched() && effort.slice.get_or_insert_with(TimeSlice::begin).is_over() {
            effort.slice = Some(TimeSlice::begin());
            effort.used += 1;
        }

        // The other protocols handle all that one read has brought.
        effort.used >= MAX_SLICES && !matches!(&self.sender, Sender::Client(client) if client.queue.is_some())
    }

    /// Routes the leading topics that are allowed and have the same plan. The route that ends the stretch is left in
    /// `ahead`, for the next one.
    fn route_stretch(
        &mut self,
        slice: &Slice,
        routed: &mut Vec<Routed>,
        ahead: &mut Option<Arc<Route>>,
        effort: &mut Effort,
        now: Instant,
    ) {
        let mut known = ahead.take().filter(|route| route.is_current());
        let Some(list) = slice.run().topics.as_deref().filter(|_| !self.is_revoked()) else { return };
        let mut indices = slice.indices();

        while !indices.is_empty() && self.may_mix(list.name(indices.start)) {
            let route = known.take().unwrap_or_else(|| {
                let name = list.name(indices.start);
                let (route, was_slow) = self.hub.look_up_name(name, &|| list.topic(indices.start), Some(now));
                self.searched |= was_slow;
                route
            });

            let has_other_plan = routed.first().is_some_and(|first| !Arc::ptr_eq(&first.route.plan, &route.plan));
            if has_other_plan || (routed.len() == 1 && route.is_kept_by_topic()) {
                *ahead = Some(route);
                return;
            }

            let messages = list.repeats(indices.clone());
            indices.start += messages;
            routed.push(Routed { route, messages: messages as u32 });
            if self.must_pause(effort) {
                return;
            }
        }
    }
}

impl PendingRun {
    #[inline]
    fn plain(run: Run, audience: &Audience) -> Self {
        let deadline = run.received;
        let audience = audience.clone();
        Self { run, wants: None, deadline, retain: false, require_subscribers: false, audience, token: 0 }
    }
}
