//! The live view: this node's reports, and the aggregate of all nodes' reports for its viewers.
//!
//! | file | duty |
//! |---|---|
//! | `report` | publishes this node's events and state while any node has viewers |
//! | `state` | takes a snapshot of this node's state |
//! | `view` | aggregates all nodes' reports into frames while this node has viewers |
//!
//! Reports are ordinary messages on reserved topics. A node with viewers subscribes to them, which is what makes the
//! other nodes report. `docs/paths/observe.md` follows an event through the code.

mod show;
mod state;
mod tell;

use std::time::Duration;

use sinew_observe::{Events, Health, Pulse, Queues, Readings, Viewers};
use sinew_pubsub::PubSub;
use sinew_topic::{Pattern, Topic};
use sinew_wire::live::{EVENTS_TOPIC, STATE_TOPIC};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use self::show::Show;
pub(crate) use self::state::{Facts, Intake};
use self::tell::Teller;
use crate::health::Tasks;

/// What the nodes that watch subscribe to.
const EVERYTHING: &str = "$live.>";

/// For live view benchmarks only: lets them inject routing events.
#[doc(hidden)]
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LiveProbe {
    /// The node's start time, as sent in its batches.
    pub epoch: u64,
    /// The ring buffer of routing events.
    pub events: Events,
    /// Publishes the batches.
    pub pubsub: PubSub,
}

/// How long a drain waits for the node's `leaving` state to be published.
const FAREWELL: Duration = Duration::from_millis(500);

/// Handle of the live view's two tasks. Dropping it aborts them.
#[derive(Debug)]
pub(crate) struct Live {
    probe: LiveProbe,
    leaving: watch::Sender<bool>,
    /// Becomes true once the `leaving` state is published.
    told: watch::Receiver<bool>,
    tasks: [JoinHandle<()>; 2],
}

impl Live {
    /// Spawns the tasks and registers their health checks.
    pub(crate) fn start(facts: Facts, viewers: &Viewers, health: &Health, tasks: &mut Tasks) -> Self {
        let (leaving, left) = watch::channel(false);
        let (telling, showing) = (Pulse::new(), Pulse::new());
        tasks.add(health, "live events", vec![telling.clone()]);
        tasks.add(health, "live view", vec![showing.clone()]);
        let show = Show::new(facts.clone(), viewers.clone());
        let probe =
            LiveProbe { epoch: facts.epoch, events: facts.metrics.events.clone(), pubsub: facts.pubsub.clone() };
        let (telling_done, told) = watch::channel(false);
        let teller = Teller::new(facts, telling_done);
        let tasks = [tokio::spawn(teller.run(left, telling.beats())), tokio::spawn(show.run(showing.beats()))];
        Self { probe, leaving, told, tasks }
    }

    pub(crate) fn probe(&self) -> LiveProbe {
        self.probe.clone()
    }

    /// Publishes the `leaving` state, waiting at most half a second.
    pub(crate) async fn leave(&self) {
        self.leaving.send_replace(true);
        let mut told = self.told.clone();
        let _stuck_or_ended = timeout(FAREWELL, told.wait_for(|told| *told)).await;
    }
}

impl Drop for Live {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// The metrics of the live view.
pub(crate) fn export(facts: &Facts, viewers: &Viewers, queues: &Queues, readings: &Readings) {
    let events = &facts.metrics.events;
    let (emitted, dropped, depth, wanted) = (events.clone(), events.clone(), events.clone(), events.clone());
    readings.gauge("live_wanted", "1 while somebody in the realm watches", move || u64::from(wanted.wanted()));
    readings.counter("live_emitted", "Routing events made while somebody watched", move || emitted.emitted());
    readings.counter("live_dropped", "Routing events given up because the ring was full", move || dropped.dropped());
    queues.add_aside("live_events", Events::CAPACITY as u64, move || depth.depth());
    let intake = facts.intake.clone();
    queues.add_aside("live_intake", show::INTAKE as u64, move || intake.depth());
    let of = |viewers: &Viewers| viewers.clone();
    let (now, sent, skipped, refused) = (of(viewers), of(viewers), of(viewers), of(viewers));
    readings.gauge("live_viewers", "Viewers of the live view of this node", move || now.stats().viewers as u64);
    readings.counter("live_sent", "Frames taken by viewers", move || sent.stats().sent);
    readings.counter("live_skipped", "Frames that a viewer was too slow for", move || skipped.stats().skipped);
    readings.counter("live_refused", "Viewers refused at their limit", move || refused.stats().refused);
}

fn topic(name: &str) -> Topic {
    Topic::parse(name).expect("a constant that is a name")
}

fn events_topic() -> Topic {
    topic(EVENTS_TOPIC)
}

fn state_topic() -> Topic {
    topic(STATE_TOPIC)
}

fn everything() -> Pattern {
    Pattern::parse(EVERYTHING).expect("a constant that is a pattern")
}
