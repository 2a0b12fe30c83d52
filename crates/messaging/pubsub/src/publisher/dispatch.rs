//! The steps that every message takes, each in one place.
//!
//! They work on a *stretch*: consecutive messages that have the same subscribers. A run on one topic is one stretch.

use std::sync::Arc;
use std::time::Instant;

use sinew_observe::DropReason;
use sinew_topic::Topic;
use sinew_wire::RefusedRun;

use super::{PendingRun, Publisher, Sender};
use crate::client::ClientState;
use crate::confirm::{Outcome, ResultSink};
use crate::dedup::Dedup;
use crate::delivery::miss_all;
use crate::report::PublishEvent;
use crate::route::{Audience, Part, Route};
use crate::run::{Run, Slice};
use crate::trace::trace_publish;

/// Consecutive messages of a mixed run on one topic, on which their publisher may publish.
pub(super) struct Routed {
    pub(super) route: Arc<Route>,
    pub(super) messages: u32,
}

/// Runs a step for each topic of a stretch. Without `routed`, all `messages` have the topic of `route`.
#[inline(always)]
fn for_each_topic(route: &Route, messages: u32, routed: &[Routed], step: impl Fn(&Route, u32)) {
    match routed {
        [] => step(route, messages),
        _ => routed.iter().for_each(|topic| step(&topic.route, topic.messages)),
    }
}

/// The parts of a run that are delivered. The usual case needs no allocation.
enum Parts {
    Whole([Slice; 1]),
    Split(Vec<Slice>),
}

impl Parts {
    fn slices(&mut self) -> &mut [Slice] {
        match self {
            Self::Whole(whole) => whole,
            Self::Split(parts) => parts,
        }
    }
}

impl Publisher {
    /// Checks, routes and delivers a stretch. If it was cut from a mixed run, its topics are `routed` already.
    pub(super) fn dispatch(&mut self, mut work: PendingRun, routed: &[Routed], now: Instant) {
        let mut reply_route = None;
        if routed.is_empty() && !self.is_cleared(&work.run.topic) {
            match self.authorize(&work.run.topic, work.retain, work.run.messages.into()) {
                Ok(Some((node, address))) => {
                    (reply_route, work.run.topic) = (self.reply_route(node, &address), address)
                }
                Ok(None) => {}
                Err(reason) => return self.deny(&work, reason),
            }
        }
        let not_retained = match self.check_quotas(&mut work) {
            Ok(not_retained) => not_retained,
            Err(over) => return self.deny(&work, over.into()),
        };

        let PendingRun { mut run, wants, deadline, retain, require_subscribers, audience, token } = work;
        let (messages, received, any_headers) = (run.messages, run.received, run.any_headers);
        let has_memory = run.memory.is_some();
        let ack = wants.and_then(|wants| self.open_ack(wants, &run, token, deadline));
        let refused = wants.is_some() && ack.is_none();
        if refused && matches!(self.sender, Sender::Client(_)) {
            // `open_ack` has sent the refusal.
            return self.cut(run.first_seq);
        }
        if let Some((ack, refusal)) = ack.as_ref().zip(not_retained) {
            ack.note_refusal(refusal);
        }
        run.ack.clone_from(&ack);

        let mut whole = None;
        let (route, mut parts, first_attempts) = if (run.any_id || retain) && reply_route.is_none() {
            let (slice, via) = self.slice_of(run, &audience);
            whole = Some(slice.clone());
            let (route, slices, duplicates) = self.admit(slice, via, retain, require_subscribers, now);
            // A newer route of the first topic may not hold for the others.
            let route = routed.first().map_or(route, |first| Arc::clone(&first.route));
            self.hub.shared.metrics.duplicates.inc_by(duplicates.len() as u64);
            (route, Parts::Split(slices), duplicates)
        } else {
            let route = match routed.first() {
                Some(first) => Arc::clone(&first.route),
                None => reply_route.unwrap_or_else(|| self.find_route(&run.topic, Some(now))),
            };
            (route, Parts::Whole([self.slice_of(run, &audience).0]), Vec::new())
        };
        let duplicates = first_attempts.len() as u32;
        if matches!(audience, Audience::Realm) && !sinew_topic::is_internal(route.topic.as_str()) {
            for_each_topic(&route, messages, routed, |topic, _| self.hub.note_published(topic, now));
        }
        let route = self.without_echo(route);

        let is_traced =
            any_headers && matches!(self.sender, Sender::Client(_)) && self.hub.shared.metrics.spans.wanted();
        let traced = is_traced.then(|| whole.clone().unwrap_or_else(|| parts.slices()[0].clone()));
        if let Some(stored) = &route.stored
            && !(require_subscribers && route.matched() == 0)
        {
            let whole = whole.unwrap_or_else(|| parts.slices()[0].clone());
            self.store(stored, whole, parts.slices());
        }
        if any_headers
            && !route.remotes.is_empty()
            && let Some(marked) = self.mark_requests(parts.slices())
        {
            parts = Parts::Split(marked);
        }

        let slices = &*parts.slices();
        let due = u64::from(messages - duplicates) * audience.matched(&route);
        match &self.sender {
            // The node's own messages are not counted.
            Sender::Client(_) if !self.is_node_itself => {
                let is_heard = route.matched() > 0;
                for_each_topic(&route, messages, routed, |topic, messages| topic.counts.add(messages, is_heard));
                if is_heard || !require_subscribers {
                    let is_unheard = !is_heard && (route.stored.is_none() || self.hub.intake.is_in_doubt());
                    self.hub.realm.count_early(messages - duplicates, is_unheard, retain);
                }
                self.hub.sightings.note(slices, now);
                self.hub.shared.metrics.published.inc_by(u64::from(messages));
            }
            // Too many results are pending: deliver the run, but report its outcome as unknown.
            Sender::Node(remote) if refused => {
                Arc::clone(remote).send_result(token, Outcome { matched: due, delivered: 0, dropped: 0, unknown: due });
            }
            _ => {}
        }
        if let Some(ack) = &ack {
            if require_subscribers && route.matched() == 0 {
                ack.refuse(RefusedRun::NoSubscribers);
            } else {
                let new = messages - duplicates;
                ack.begin(due, duplicates, self.shortfall(ack, &route, new, &first_attempts, require_subscribers));
            }
        }

        let reached = if has_memory {
            self.delivery.deliver_all(&route, slices, &audience)
        } else {
            slices.iter().for_each(|slice| miss_all(&self.hub, &route, slice, &audience, DropReason::QueueMemory));
            0
        };

        if self.is_watched() {
            for_each_topic(&route, messages, routed, |topic, messages| {
                let event = PublishEvent { topic: topic.topic.clone(), messages, nodes: reached };
                self.report(event, &route, received, has_memory, ack.as_ref());
            });
        }
        if let Some(traced) = traced {
            trace_publish(&traced, &self.hub.shared.metrics.spans, route.matched(), reached, has_memory);
        }
        if let Sender::Node(remote) = &self.sender
            && route.should_ask(remote)
        {
            self.hub.ask_to_thin(&route, remote);
        }
        self.last_route = Some(route);
        // Most reports are complete by now.
        if let Some(ack) = ack.filter(|ack| !ack.is_settled()) {
            self.watch(ack);
        }
    }

    /// The whole run, and the number of the node that it came from.
    #[inline]
    pub(super) fn slice_of(&self, run: Run, audience: &Audience) -> (Slice, u64) {
        match &self.sender {
            Sender::Client(_) => (Slice::whole(Arc::new(run)), Dedup::HERE),
            Sender::Node(remote) => (Slice::foreign(Arc::new(run), audience.is_passed_on()), remote.number),
        }
    }

    #[inline]
    pub(super) fn without_echo(&self, route: Arc<Route>) -> Arc<Route> {
        let Sender::Client(client) = &self.sender else { return route };
        match &self.part {
            None => route.without_echo(client).unwrap_or(route),
            Some(part) => self.narrowed(route, part, client),
        }
    }

    #[cold]
    #[inline(never)]
    fn narrowed(&self, route: Arc<Route>, part: &Part, client: &Arc<ClientState>) -> Arc<Route> {
        let only = route.only(part, client, || self.matching(&route.topic));
        only.or_else(|| route.without_echo(client)).unwrap_or(route)
    }

    /// The caller puts the route back into `last_route`.
    #[inline]
    pub(super) fn find_route(&mut self, topic: &Topic, now: Option<Instant>) -> Arc<Route> {
        match self.last_route.take() {
            Some(route) if route.topic.is(topic) && route.is_current() => {
                self.hub.route_cache.hits.inc();
                route
            }
            _ => {
                let (route, was_slow) = self.hub.look_up(topic, now);
                self.searched |= was_slow;
                route
            }
        }
    }
}
