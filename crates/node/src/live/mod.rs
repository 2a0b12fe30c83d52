//! The live view: this node's reports, and the aggregate of all nodes' reports for its viewers.
//!
//! | file | duty |
//! |---|---|
//! | `report` | publishes this node's events and state while any node has viewers |
//! | `state` | takes a snapshot of this node's state |
//! | `inventory` | lists its clients, notable topics and streams |
//! | `history` | collects all nodes' last 15 minutes on request |
//! | `aggregator` | aggregates all nodes' reports into frames while this node has viewers |
//!
//! Reports are ordinary messages on reserved topics. A node with viewers subscribes to them, which is what makes the
//! other nodes report.
//!
//! ```text
//!  every node                                             a node with viewers
//!  publishes, calls ─► ring ─► $live.events, 100 ms ─┐
//!                              $live.state,  500 ms ─┼─► Aggregate ─► Frame, 500 ms ─► /api/v1/live
//!                              $inventory.2, 2 s    ─┘
//!  counters ─► Recorder ─────► $history, on request ───► RealmHistory ───────────────► /api/v1/history
//! ```
//!
//! Clients can neither publish on these topics nor subscribe to them, so an admitted node's reports about itself are
//! trusted. Reports don't count as published, delivered, forwarded or dropped. Their queues have no health check,
//! because a lagging live view should not make a node unready. Histories are added up by age, so the nodes' clocks need
//! not agree.

mod aggregator;
mod history;
mod inventory;
mod report;
mod state;

use std::sync::Arc;
use std::time::Duration;

use sinew_observe::{Events, Pulse, Readings};
use sinew_pubsub::PubSub;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use self::aggregator::ViewTask;
pub(crate) use self::history::history_view;
use self::report::ReportTask;
use crate::handles::Handles;
use crate::health::Tasks;
use crate::metrics::reader;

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
const LEAVE_TIMEOUT: Duration = Duration::from_millis(500);

/// Handle of the live view's two tasks. Dropping it aborts them.
#[derive(Debug)]
pub(crate) struct Live {
    probe: LiveProbe,
    leaving: watch::Sender<bool>,
    /// Becomes true once the `leaving` state is published.
    announced: watch::Receiver<bool>,
    _tasks: JoinSet<()>,
}

impl Live {
    /// Spawns the tasks and registers their health checks.
    pub(crate) fn start(handles: &Arc<Handles>, readings: &Readings, checks: &mut Tasks) -> Self {
        register_metrics(handles, readings);
        let (leaving, left) = watch::channel(false);
        let (set_announced, announced) = watch::channel(false);
        let (reporting, viewing) = (Pulse::new(), Pulse::new());
        let mut tasks = JoinSet::new();
        tasks.spawn(ReportTask::new(Arc::clone(handles), set_announced).run(left, reporting.beats()));
        tasks.spawn(ViewTask::new(Arc::clone(handles)).run(viewing.beats()));
        checks.add(&handles.health, "live events", vec![reporting]);
        checks.add(&handles.health, "live view", vec![viewing]);
        let probe =
            LiveProbe { epoch: handles.epoch, events: handles.metrics.events.clone(), pubsub: handles.pubsub.clone() };
        Self { probe, leaving, announced, _tasks: tasks }
    }

    pub(crate) fn probe(&self) -> LiveProbe {
        self.probe.clone()
    }

    /// Publishes the `leaving` state, waiting at most half a second.
    pub(crate) async fn leave(&self) {
        self.leaving.send_replace(true);
        let mut announced = self.announced.clone();
        let _stuck_or_ended = timeout(LEAVE_TIMEOUT, announced.wait_for(|announced| *announced)).await;
    }
}

fn register_metrics(handles: &Handles, readings: &Readings) {
    let (events, viewers) = (&handles.metrics.events, &handles.viewers);
    readings.gauge("live_wanted", "1 while any node has viewers", reader(events, |e| u64::from(e.wanted())));
    readings.counter("live_emitted", "Routing events recorded for viewers", reader(events, Events::emitted));
    readings.counter("live_dropped", "Routing events dropped by the full ring buffer", reader(events, Events::dropped));
    handles.queues.add_unchecked("live_events", Events::CAPACITY as u64, reader(events, Events::depth));
    readings.gauge("live_viewers", "Viewers of this node", reader(viewers, |v| v.count() as u64));
    readings.counter("live_sent", "Frames sent to viewers", reader(viewers, |v| v.stats().sent));
    readings.counter("live_skipped", "Frames that slow viewers skipped", reader(viewers, |v| v.stats().skipped));
    readings.counter("live_refused", "Viewers refused at the limit", reader(viewers, |v| v.stats().refused));
}
