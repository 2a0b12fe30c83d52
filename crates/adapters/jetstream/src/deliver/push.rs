//! Sends a consumer's messages to one subscription. The subscriber's own node pulls them.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_connection::sleep_until;
use sinew_topic::Topic;
use sinew_wire::stream::Rejection;
use tokio::sync::Notify;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::batch::Batch;
use super::consumers::Consumers;
use super::lead::{Candidates, Lead};
use super::source::{About, MAX_WAIT, Source, Taken, heartbeat};
use super::turns::Turns;
use crate::format::json::limit;
use crate::format::message::{Stored, status};
use crate::format::subject::ConsumerName;
use crate::log::PAUSE;
use crate::port::{Address, Outgoing, Port};

/// With flow control, the client is asked to answer after each window, and may be two windows behind.
const WINDOW_BYTES: usize = 1 << 20;

const RETRY: Duration = Duration::from_secs(1);

/// A subscriber that takes nothing for this long lets another one lead. It may be a connection that is dead.
const STALL: Duration = Duration::from_secs(5);

/// From a consumer to a subscription to its deliver subject.
pub(super) struct Route {
    pub(super) port: Arc<Port>,
    pub(super) consumers: Arc<Consumers>,
    pub(super) name: ConsumerName,
    pub(super) topic: Topic,
    pub(super) to: Address,
    pub(super) candidates: Option<Arc<Candidates>>,
}

impl Route {
    /// Returns when `stop` is cancelled.
    pub(super) async fn serve(self, stop: CancellationToken) {
        let mut has_warned = false;
        while !stop.is_cancelled() {
            match self.push(&stop).await {
                Ok(()) | Err(Rejection::Conflict(_)) => continue,
                Err(Rejection::Denied(reason)) if !std::mem::replace(&mut has_warned, true) => {
                    let ConsumerName { stream, consumer } = &self.name;
                    tracing::warn!(stream, consumer, reason, "a subscriber gets no messages of its consumer");
                }
                Err(_) => {}
            }
            stop.run_until_cancelled(sleep(RETRY)).await;
        }
    }

    /// About how many subscribers share the messages. Another node counts as one.
    fn members(&self) -> usize {
        if self.candidates.is_some() {
            return 1;
        }

        let found = self.consumers.copies.pubsub.matches(&self.topic);
        found.sessions.len() + found.nodes.iter().filter(|node| node.is_exact).count()
    }

    async fn push(&self, stop: &CancellationToken) -> Result<(), Rejection> {
        let lead = match &self.candidates {
            Some(candidates) => stop.run_until_cancelled(candidates.lead(&self.consumers.copies.pubsub)).await,
            None => None,
        };
        if stop.is_cancelled() {
            return Ok(());
        }

        let (mut source, about) = Source::open(&self.port, &self.consumers, &self.name).await?;
        Pusher::new(self, lead, about).run(&mut source, stop).await
    }
}

struct Pusher<'a> {
    route: &'a Route,
    lead: Option<Lead<'a>>,
    /// When it gives up the lead, while it waits for its client.
    stalled_at: Option<Instant>,
    about: About,
    heartbeat_at: Option<Instant>,
    /// The bytes since the last request for flow control.
    bytes: usize,
    /// The token of the last such request.
    asked: Option<u64>,
    answered: Arc<Notify>,
}

impl<'a> Pusher<'a> {
    fn new(route: &'a Route, lead: Option<Lead<'a>>, about: About) -> Self {
        let answered = Arc::default();
        let mut pusher =
            Self { route, lead, stalled_at: None, about, heartbeat_at: None, bytes: 0, asked: None, answered };
        pusher.beat_after(Instant::now());
        pusher
    }

    async fn run(mut self, source: &mut Source, stop: &CancellationToken) -> Result<(), Rejection> {
        let Route { port, consumers, topic, to, .. } = self.route;
        let mut turns = Turns::new(limit(self.about.config.max_ack_pending), Instant::now());
        while self.is_ready(stop).await {
            let (pause, max) = turns.plan(self.route.members(), Instant::now());
            if let Some(pause) = pause {
                self.meanwhile(sleep(pause)).await;
            }

            let taken = self.meanwhile(source.take(&port.log, max as u32, MAX_WAIT, stop)).await?;
            turns.backlog = Some(if let Taken::Leased(_, counts) = &taken { counts.messages } else { 0 });

            let mut batch = Batch::new(port, &consumers.copies, &self.about.origin);
            let mut bytes = 0;
            let offer = |message: Outgoing, stored: &Stored| {
                if stop.is_cancelled() {
                    return false;
                }
                bytes += message.size();
                batch.send(to, Some(topic), message, || stored.topics());
                true
            };
            source.hand_over(&port.log, taken, &mut self.about.last, offer).await;
            batch.finish();

            if bytes > 0 {
                self.bytes += bytes;
                self.beat_after(Instant::now());
            }
        }
        Ok(())
    }

    /// Waits until there is room for another page. Returns whether it is still for this subscriber to take that.
    async fn is_ready(&mut self, stop: &CancellationToken) -> bool {
        let Route { port, consumers, topic, candidates, .. } = self.route;
        self.stalled_at = Some(Instant::now() + STALL);
        self.control_flow(stop).await;
        self.meanwhile(stop.run_until_cancelled(port.room())).await;
        self.stalled_at = None;

        while consumers.copies.is_backed_up(topic) && !stop.is_cancelled() {
            self.meanwhile(sleep(PAUSE)).await;
        }

        self.lead.take_if(|lead| lead.is_lost(&consumers.copies.pubsub));
        !stop.is_cancelled() && (self.lead.is_some() || candidates.is_none())
    }

    fn beat(&self) {
        let Route { port, consumers, topic, to, .. } = self.route;
        let stalled_on = self.asked.filter(|_| self.bytes >= WINDOW_BYTES).map(|token| self.flow_subject(token));
        let message = to.clone().message(heartbeat(self.about.last, stalled_on.as_deref()), Bytes::new());

        let mut batch = Batch::new(port, &consumers.copies, &self.about.origin);
        batch.send(to, self.lead.as_ref().map(|_| topic), message, || self.about.origin.topics.clone());
        batch.finish();
    }

    /// Sends heartbeats while it waits for `work`.
    async fn meanwhile<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            let now = Instant::now();
            self.about.touch(&self.route.port.log, now);
            if self.stalled_at.take_if(|at| *at <= now).is_some() {
                self.lead = None;
            }
            if self.heartbeat_at.is_some_and(|at| at <= now) {
                // They would pile up for a client that does not read.
                if !self.route.port.is_full() {
                    self.beat();
                }
                self.beat_after(now);
            }

            let due = [self.heartbeat_at, self.about.touch_at, self.stalled_at].into_iter().flatten().min();
            tokio::select! {
                biased;
                done = &mut work => return done,
                () = sleep_until(due) => {}
            }
        }
    }

    fn beat_after(&mut self, now: Instant) {
        self.heartbeat_at =
            limit(self.about.config.idle_heartbeat).and_then(|nanos| now.checked_add(Duration::from_nanos(nanos)));
    }

    /// After a window, waits for the answer to the previous request, and sends the next.
    async fn control_flow(&mut self, stop: &CancellationToken) {
        if !self.about.config.flow_control || self.bytes < WINDOW_BYTES {
            return;
        }
        if self.asked.is_some() {
            let answered = Arc::clone(&self.answered);
            self.meanwhile(stop.run_until_cancelled(answered.notified())).await;
        }
        let token = rand::random();
        self.forget_request();
        self.route.port.flows.lock().insert(token, Arc::downgrade(&self.answered));
        (self.asked, self.bytes) = (Some(token), 0);
        let request = self.route.to.clone().message(status("100 FlowControl Request", &[]), Bytes::new());
        self.route.port.send(Outgoing { reply: Some(self.flow_subject(token)), ..request });
    }

    fn flow_subject(&self, token: u64) -> String {
        format!("$JS.FC._.{}.{}.{token:x}", self.about.name.stream, self.about.name.consumer)
    }

    fn forget_request(&mut self) {
        if let Some(token) = self.asked.take() {
            self.route.port.flows.lock().remove(&token);
        }
    }
}

impl Drop for Pusher<'_> {
    fn drop(&mut self) {
        self.forget_request();
    }
}
