//! The results and live events of a publisher's runs.

use std::sync::Arc;
use std::time::Instant;

use sinew_wire::{Features, Limit, RefusedRun, live};

use super::{Publisher, Sender};
use crate::confirm::{Ack, ResultSlot};
use crate::dedup::FirstAttempt;
use crate::report::{PendingEvent, PublishEvent};
use crate::route::Route;
use crate::run::Run;
use crate::shortfall::{RealmInterest, Shortfall};
use crate::wants::Wants;

impl Publisher {
    /// Whether somebody wants live events for its runs.
    #[inline]
    pub(super) fn is_watched(&self) -> bool {
        self.hub.shared.metrics.events.wanted() && matches!(self.sender, Sender::Client(_)) && !self.is_node_itself
    }

    /// Emits the live event for a client's run. At level acked the event waits for the result.
    pub(super) fn report(
        &self,
        published: PublishEvent,
        route: &Route,
        received: Instant,
        has_memory: bool,
        ack: Option<&Arc<Ack>>,
    ) {
        let events = &self.hub.shared.metrics.events;
        match ack.filter(|ack| ack.wants == Wants::Confirmed) {
            Some(ack) => ack.report_to(PendingEvent { events: events.clone(), published, received }),
            None if route.matched() == 0 => published.emit(events, live::Outcome::Unheard, None),
            None if has_memory => published.emit(events, live::Outcome::Ok, None),
            None => published.emit(events, live::Outcome::Dropped, None),
        }
    }

    /// Starts tracking a run's result. Returns `None` at a limit, after sending the refusal if the sender is a client.
    pub(super) fn open_ack(&self, wants: Wants, run: &Run, token: u64, deadline: Instant) -> Option<Arc<Ack>> {
        let reply = match &self.sender {
            Sender::Client(client) => client.reply(),
            Sender::Node(remote) => remote.open_result(token)?,
        };
        let slot = ResultSlot::take(&self.acks_open, self.hub.shared.config.max_open_acks);
        let is_full = slot.is_none();
        // The publishers of a far side share one queue of results, so their sequence numbers may repeat.
        let number = if self.part.is_some() { token } else { run.first_seq };
        let ack = Ack::new(wants, reply, slot, deadline, number, run.messages);

        let is_client = matches!(self.sender, Sender::Client(_));
        let (limit, refusal) = if is_client && wants == Wants::Confirmed && run.memory.is_none() {
            (Limit::QueueMemory, RefusedRun::QueueMemory)
        } else if is_full {
            (Limit::OpenAcks, RefusedRun::OpenAcks)
        } else {
            return Some(ack);
        };
        self.hub.shared.metrics.limit_refused(limit).inc();
        if is_client {
            ack.refuse(refusal);
        }
        None
    }

    /// Says that a client with a shared queue shows the counts of its results, as an SDK does.
    pub const fn show_reports(&mut self) {
        self.shows_reports = true;
    }

    /// What the report of `new` messages and of some duplicates has to count beyond their deliveries. The publisher's own
    /// node accounts for the nodes that cannot be reached.
    pub(super) fn shortfall(
        &self,
        ack: &Ack,
        route: &Route,
        new: u32,
        duplicates: &[FirstAttempt],
        requires_subscribers: bool,
    ) -> Shortfall {
        let client = match &self.sender {
            Sender::Client(client) if client.queue.is_some() && !self.shows_reports => return Shortfall::default(),
            Sender::Client(client) => Some(client),
            Sender::Node(_) => None,
        };

        let has_other_nodes = client.is_some() && !(route.remotes.is_empty() && route.away.is_empty());
        let needs_subscriber = requires_subscribers && route.stored.is_none();
        let lost = if client.is_some() { self.hub.realm.lost_on(route) + route.away.len() } else { 0 };
        let groups = route.groups.iter().map(|group| &*group.name);
        let awaited = if client.is_some() { self.hub.interest.awaited.count(route.topic.as_str(), groups) } else { 0 };
        let interest = self.hub.realm.interest();

        // If nobody could get the message now, a retry says as much as a new message would.
        let has_audience =
            needs_subscriber || route.subscribers() > 0 || lost + awaited > 0 || interest != RealmInterest::Known;
        let is_in_doubt = |first: &&FirstAttempt| match &first.achievement {
            _ if !has_audience => false,
            _ if first.was_forwarded && has_other_nodes => true,
            // The first attempt is in this very run.
            Some(achieved) if achieved.is(&ack.achievement()) => false,
            Some(achieved) => !achieved.satisfies(ack.wants, needs_subscriber),
            None => route.subscribers() > 0,
        };
        let unknown = duplicates.iter().filter(is_in_doubt).count() as u64;
        let Some(client) = client else { return Shortfall { unknown, ..Shortfall::default() } };

        if lost > 0 && client.features().contains(Features::RELEASE_0_1_7) {
            ack.report_unreachable(lost);
        }
        Shortfall {
            dropped: u64::from(new) * route.away.iter().map(|(_, to)| to.expected()).sum::<u64>(),
            unknown: unknown + u64::from(new) * (lost - route.away.len() + awaited) as u64,
            interest,
            needs_subscriber,
        }
    }

    /// Schedules a result to expire at its deadline.
    pub(super) fn watch(&mut self, ack: Arc<Ack>) {
        if self.acks.len() / 2 >= self.hub.shared.config.max_open_acks {
            // At most `max_open_acks` are unsettled, so this removes at least half.
            self.acks.retain(|_, ack| !ack.is_settled());
        }
        self.acks_made += 1;
        self.acks.insert((ack.deadline, self.acks_made), ack);
    }

    pub(super) fn expire_acks(&mut self, now: Instant) {
        while let Some(first) = self.acks.first_entry()
            && first.key().0 <= now
        {
            first.remove().expire();
        }
    }
}
