use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_connection::clock;
use sinew_live::history::Recorder;
use sinew_live::{Batcher, Routed};
use sinew_observe::{Beats, Recorded, next_tick};
use sinew_pubsub::Announcer;
use sinew_topic::Topic;
use sinew_wire::PeerId;
use sinew_wire::live::{Batch, EVENTS_TOPIC, History, Inventory, STATE_TOPIC, State};
use tokio::sync::watch;
use tokio::time::sleep_until;
use tracing::debug;

use crate::handles::Handles;

/// Interval of checking for viewers and sending events.
const TICK: Duration = Duration::from_millis(100);

/// The same without viewers, when a node would wake for nothing.
const IDLE_TICK: Duration = Duration::from_millis(500);

/// Ticks between two state reports.
const TICKS_PER_STATE: u32 = 5;

/// A report that is sent as soon as its topic has a subscriber, and then repeated at an interval.
struct Schedule {
    topic: Topic,
    interval: Duration,
    next: Instant,
}

impl Schedule {
    fn new(topic: &str, interval: Duration) -> Self {
        Self { topic: Topic::parse(topic).expect("a valid topic"), interval, next: clock::now() }
    }

    /// The topic, if a report is to be sent now.
    fn due(&mut self, handles: &Handles, now: Instant) -> Option<Topic> {
        (now >= self.next && handles.pubsub.is_wanted(&self.topic)).then(|| {
            self.next = now + self.interval;
            self.topic.clone()
        })
    }
}

/// The task that records this node's history and publishes its reports.
pub(super) struct ReportTask {
    handles: Arc<Handles>,
    announcer: Announcer,
    events: Topic,
    states: Topic,
    inventory: Schedule,
    history: Schedule,
    recorder: Recorder,
    /// Maximum events per batch, so that a batch fits `limits.max_message_bytes`.
    max_events: usize,
    ticks: u32,
    leaving: bool,
    /// Set once the `leaving` state is published.
    announced: watch::Sender<bool>,
}

impl ReportTask {
    pub(super) fn new(handles: Arc<Handles>, announced: watch::Sender<bool>) -> Self {
        let announcer = handles.pubsub.announcer(handles.node);
        let largest = Batch::EVENT_BYTES + Batch::name_bytes("") + sinew_wire::MAX_TOPIC + PeerId::LEN;
        let room = announcer.max_payload().saturating_sub(Batch::empty_bytes(&handles.region));
        let max_events = (room / largest).max(1);
        let [events, states] = [EVENTS_TOPIC, STATE_TOPIC].map(|name| Topic::parse(name).expect("a valid topic"));
        Self {
            handles,
            announcer,
            events,
            states,
            max_events,
            inventory: Schedule::new(Inventory::TOPIC, Duration::from_secs(2)),
            history: Schedule::new(History::TOPIC, Duration::from_millis(500)),
            recorder: Recorder::default(),
            ticks: 0,
            leaving: false,
            announced,
        }
    }

    pub(super) async fn run(mut self, mut left: watch::Receiver<bool>, mut beats: Beats) {
        let mut due = clock::now();
        loop {
            tokio::select! {
                () = sleep_until(due.into()) => {
                    self.tick().await;
                    due = next_tick(self.pause(), clock::now());
                }
                leaves = drain_started(&mut left), if !self.leaving => {
                    if !leaves {
                        return;
                    }
                    self.leaving = true;
                    self.ticks = 0;
                    self.tick().await;
                    self.announced.send_replace(true);
                }
                () = beats.due() => beats.beat().await,
            }
        }
    }

    fn pause(&self) -> Duration {
        if self.handles.metrics.events.wanted() { TICK } else { IDLE_TICK }
    }

    /// Records the history, and publishes the reports that are due and have a subscriber.
    async fn tick(&mut self) {
        let (handles, now) = (&self.handles, clock::now());
        self.recorder.advance(now - handles.started, || (handles.totals(), handles.metrics.call_seconds.buckets()));
        if let Some(topic) = self.history.due(handles, now) {
            let mut history = self.recorder.history();
            while history.encode().len() > self.announcer.max_payload() && history.steps.pop().is_some() {}
            self.send(&topic, b"", &history.encode());
        }
        let events = &self.handles.metrics.events;
        let (wanted, before) = (self.handles.pubsub.is_wanted(&self.events), events.wanted());
        if wanted != before {
            debug!(wanted, "demand for live view reports changed");
            events.want(wanted);
            self.ticks = 0;
        }
        if !wanted && !before {
            return;
        }
        self.send_events();
        if wanted && self.ticks == 0 {
            self.send_state().await;
        }
        if let Some(topic) = self.inventory.due(&self.handles, now)
            && let Some(mut inventory) = snapshot(&self.handles, Handles::inventory).await
        {
            while inventory.longest_list() > 0 && inventory.clone().encode().len() > self.announcer.max_payload() {
                inventory.truncate(inventory.longest_list() - 1);
            }
            self.send(&topic, b"", &inventory.encode());
        }
        self.ticks = (self.ticks + 1) % TICKS_PER_STATE;
    }

    fn send_events(&mut self) {
        let taken = self.handles.metrics.events.take();
        let mut batcher = Batcher::new(self.handles.epoch, &self.handles.region, taken.dropped);
        let topic = self.events.clone();
        let mut open = 0;
        for (seq, recorded) in taken.numbered() {
            let full = if open >= self.max_events { batcher.finish() } else { None };
            let before = batcher.push(seq, &routed(&recorded));
            open = if full.is_some() || before.is_some() { 1 } else { open + 1 };
            full.into_iter().chain(before).for_each(|batch| self.send(&topic, b"", &batch.encode()));
        }
        if let Some(batch) = batcher.finish() {
            self.send(&topic, b"", &batch.encode());
        }
    }

    async fn send_state(&mut self) {
        let Some(state) = snapshot(&self.handles, Handles::state).await else { return };
        let mut usage = self.handles.usage.now().encode();
        if usage.len() > self.announcer.max_headers() {
            usage.clear();
        }
        self.send(&self.states.clone(), &usage, &State { leaving: self.leaving, ..state }.encode());
    }

    fn send(&mut self, topic: &Topic, headers: &[u8], payload: &[u8]) {
        if let Err(refusal) = self.announcer.publish_with(topic, headers, payload, clock::now()) {
            self.handles.metrics.live_lost.inc();
            debug!(%topic, %refusal, "a live view report was dropped");
        }
    }
}

/// Runs `take` on a blocking thread. `None` if the runtime is shutting down.
async fn snapshot<T: Send + 'static>(handles: &Arc<Handles>, take: fn(&Handles) -> T) -> Option<T> {
    let handles = Arc::clone(handles);
    match tokio::task::spawn_blocking(move || take(&handles)).await {
        Err(failed) if failed.is_panic() => std::panic::resume_unwind(failed.into_panic()),
        result => result.ok(),
    }
}

/// Waits until the node starts to drain. `false` if the channel is closed. Cancel safe.
async fn drain_started(left: &mut watch::Receiver<bool>) -> bool {
    left.wait_for(|left| *left).await.is_ok()
}

fn routed(recorded: &Recorded) -> Routed<'_> {
    let event = &recorded.event;
    Routed {
        at_ms: recorded.at_ms,
        kind: event.kind,
        name: &event.name,
        provider: event.provider,
        messages: event.messages,
        nodes: u16::try_from(event.nodes).unwrap_or(u16::MAX),
        outcome: event.outcome,
        latency_us: event.latency.map(|latency| u32::try_from(latency.as_micros()).unwrap_or(u32::MAX)),
    }
}
