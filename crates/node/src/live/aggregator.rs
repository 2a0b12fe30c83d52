use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_access::Permit;
use sinew_connection::clock;
use sinew_live::frame::{MAX_SERVICES, MAX_TOPICS, Mesh, MissingNode, Service, Topic};
use sinew_live::{Aggregate, Local};
use sinew_observe::{Beats, wall_clock_ms};
use sinew_peers::MissingMember;
use sinew_pubsub::{Heard, Tap};
use sinew_topic::Pattern;
use sinew_wire::live::{Batch, EVENTS_TOPIC, Inventory, State, Usage};
use sinew_wire::{Headers, PeerId};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use tracing::debug;

use crate::handles::Handles;
use crate::metrics::reader;

/// How often viewers see a new frame.
const FRAME: Duration = Duration::from_millis(500);

/// How long the aggregate is kept without viewers, so that it survives a page reload.
const GRACE: Duration = Duration::from_secs(2);

/// Capacity of the queue of incoming reports, in messages.
const INTAKE: usize = 4_096;

/// The task that produces frames for this node's viewers.
pub(super) struct ViewTask {
    handles: Arc<Handles>,
    /// Reads the depth of the queue of incoming reports; 0 without viewers.
    depth: Arc<Mutex<ReadDepth>>,
}

type ReadDepth = Box<dyn Fn() -> usize + Send>;

/// State that exists only while there are viewers.
struct ActiveView {
    tap: Tap,
    inventories: Tap,
    aggregate: Aggregate,
    /// The nodes of the realm at the last frame.
    peers: HashSet<PeerId>,
    forged_before: u64,
    malformed: u64,
    empty_since: Option<Instant>,
}

impl ViewTask {
    pub(super) fn new(handles: Arc<Handles>) -> Self {
        let depth: Arc<Mutex<ReadDepth>> = Arc::new(Mutex::new(Box::new(|| 0)));
        handles.queues.add_unchecked("live_intake", INTAKE as u64, reader(&depth, |depth| depth.lock()() as u64));
        Self { handles, depth }
    }

    pub(super) async fn run(self, mut beats: Beats) {
        let mut count = self.handles.viewers.watch();
        loop {
            tokio::select! {
                connected = first_viewer(&mut count) => {
                    if !connected {
                        return;
                    }
                    debug!("the first viewer connected");
                    self.serve_viewers(&mut count, &mut beats).await;
                    debug!("the last viewer disconnected");
                }
                () = beats.due() => beats.beat().await,
            }
        }
    }

    /// Produces frames until the last viewer has left.
    async fn serve_viewers(&self, count: &mut watch::Receiver<usize>, beats: &mut Beats) {
        let mut view = ActiveView::open(&self.handles);
        *self.depth.lock() = Box::new(view.tap.depth());
        let mut frames = tokio::time::interval(FRAME);
        frames.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = view.tap.ready() => {
                    view.read_reports();
                    tokio::task::consume_budget().await;
                }
                () = view.inventories.ready() => {
                    view.read_reports();
                    tokio::task::consume_budget().await;
                }
                _ = frames.tick() => {
                    let viewers = *count.borrow();
                    if view.is_over(viewers, clock::now()) {
                        break;
                    }
                    view = self.frame(view).await;
                }
                () = beats.due() => beats.beat().await,
            }
        }
        *self.depth.lock() = Box::new(|| 0);
    }

    /// Computes and sends a frame. Uses a blocking thread, since many topics and nodes can take milliseconds.
    async fn frame(&self, mut view: ActiveView) -> ActiveView {
        let handles = Arc::clone(&self.handles);
        let work = move || {
            let now = clock::now();
            view.sync_members(&handles, now);
            let local = view.local(&handles, handles.viewers.count());
            let frame = view.aggregate.frame(&local, now, wall_clock_ms());
            let json = serde_json::to_vec(&frame).expect("a frame has only texts for keys");
            handles.viewers.show(&json);
            view
        };
        match tokio::task::spawn_blocking(work).await {
            Ok(view) => view,
            Err(failed) if failed.is_panic() => std::panic::resume_unwind(failed.into_panic()),
            Err(_the_runtime_ends) => std::future::pending().await,
        }
    }
}

impl ActiveView {
    fn open(handles: &Handles) -> Self {
        let now = clock::now();
        let tap = |pattern| handles.pubsub.tap(Pattern::parse(pattern).expect("a valid pattern"), INTAKE, now);
        Self {
            tap: tap("$live.>"),
            inventories: tap(Inventory::TOPIC),
            aggregate: Aggregate::new(handles.node, &handles.realm_name, now),
            peers: HashSet::new(),
            forged_before: handles.metrics.live_forged.get(),
            malformed: 0,
            empty_since: None,
        }
    }

    fn read_reports(&mut self) {
        let now = clock::now();
        let Self { tap, inventories, aggregate, malformed, .. } = self;
        // The queue's drop count is not needed: the aggregate detects losses from sequence numbers.
        for tap in [tap, inventories] {
            tap.take(now, |heard| *malformed += u64::from(take(aggregate, &heard, now).is_none()));
        }
    }

    fn is_over(&mut self, viewers: usize, now: Instant) -> bool {
        if viewers > 0 {
            self.empty_since = None;
            return false;
        }
        now.saturating_duration_since(*self.empty_since.get_or_insert(now)) >= GRACE
    }

    /// Updates names, and marks nodes that left the membership as lost without waiting for their reports to time out.
    fn sync_members(&mut self, handles: &Handles, now: Instant) {
        self.aggregate.set_name(handles.node, Some(&handles.name));
        let Some(others) = &handles.realm.others else { return };
        let mut peers = HashSet::new();
        for peer in others.mesh.peers() {
            self.aggregate.set_name(peer.info.peer, peer.name.as_deref());
            peers.insert(peer.info.peer);
        }
        for dead in self.peers.difference(&peers) {
            self.aggregate.gone(*dead, now);
        }
        for lost in others.mesh.lost_peers() {
            self.aggregate.add_lost(lost.info.peer, lost.since);
            self.aggregate.set_name(lost.info.peer, lost.name.as_deref());
        }
        self.peers = peers;
    }

    fn local(&self, handles: &Handles, viewers: usize) -> Local {
        let (services, _more) = handles.realm.discovery.list(&Permit::unrestricted(), None, MAX_SERVICES);
        let service = |row: sinew_wire::ServiceSummaryRow| Service {
            name: row.name,
            instances: row.instances.into(),
            nodes: row.nodes.into(),
        };
        let mut topics = handles.pubsub.topics();
        topics.sort_by(|a, b| b.published.cmp(&a.published).then_with(|| a.topic.cmp(&b.topic)));
        let topic = |row: sinew_pubsub::TopicInfo| Topic {
            topic: row.topic.to_string(),
            matched: row.matched as u64,
            published: row.published,
            unheard: row.unheard,
        };
        let missing = |member: MissingMember| MissingNode {
            node: member.node.to_string(),
            name: Some(member.name).filter(|name| !name.is_empty()),
        };
        let mesh = handles.realm.others.as_ref().map(|others| Mesh {
            missing: others.mesh.missing().into_iter().map(missing).collect(),
            cut_off: others.mesh.is_cut_off(),
        });
        Local {
            mesh: mesh.unwrap_or_default(),
            viewers: u32::try_from(viewers).unwrap_or(u32::MAX),
            forged: handles.metrics.live_forged.get().saturating_sub(self.forged_before) + self.malformed,
            depth: self.tap.depth()() as u64,
            capacity: INTAKE as u64,
            services: services.into_iter().map(service).collect(),
            topics: topics.into_iter().take(MAX_TOPICS).map(topic).collect(),
        }
    }
}

/// Waits for the first viewer. `false` if the channel is closed. Cancel safe.
async fn first_viewer(count: &mut watch::Receiver<usize>) -> bool {
    count.wait_for(|count| *count > 0).await.is_ok()
}

/// Adds a report to the aggregate; `None` if it is malformed.
fn take(aggregate: &mut Aggregate, heard: &Heard, now: Instant) -> Option<()> {
    if heard.topic.as_str() == EVENTS_TOPIC {
        aggregate.take(heard.from, &Batch::decode(&heard.payload).ok()?, now);
    } else if heard.topic.as_str() == Inventory::TOPIC {
        aggregate.set_inventory(heard.from, Inventory::decode(&heard.payload).ok()?);
    } else {
        aggregate.state(heard.from, State::decode(&heard.payload).ok()?, now);
        aggregate.usage(heard.from, Usage::from_headers(Headers::decode(&heard.headers).ok()?));
    }
    Some(())
}
