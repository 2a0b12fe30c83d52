use std::time::Instant;

use sinew_wire::PeerId;
use sinew_wire::live::{Batch, Inventory, State, Usage};

use crate::frame::{FRAME_VERSION, Frame, Intake, MAX_CLIENTS, MAX_SERVICES, MAX_TOPICS, Mesh, Service, Topic};
use crate::nodes::Nodes;
use crate::sample::Sampler;
use crate::seen::Seen;
use crate::sources::Sources;
use crate::windows::Windows;

/// The parts of a frame that come from the local node and not from reports.
#[derive(Debug, Clone, Default)]
pub struct Local {
    /// Viewers of the node.
    pub viewers: u32,
    /// As in [`Intake::forged`].
    pub forged: u64,
    /// As in [`Intake::depth`].
    pub depth: u64,
    /// As in [`Intake::capacity`].
    pub capacity: u64,
    /// As in [`Frame::mesh`].
    pub mesh: Mesh,
    /// Services of the realm, truncated to [`crate::frame::MAX_SERVICES`].
    pub services: Vec<Service>,
    /// Topics of the node, truncated to [`crate::frame::MAX_TOPICS`].
    pub topics: Vec<Topic>,
}

/// How near an [`Aggregate`] is to its bounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Load {
    /// Sequence number ranges stored for duplicate detection: at most about twice [`crate::MAX_RANGES`].
    pub ranges: usize,
    /// How often they were forgotten before two minutes had passed, because there were too many.
    pub forgotten_early: u64,
    /// Stored latency counts: one per row, bucket and second.
    pub marks: usize,
    /// How often one second's latency counts were discarded at their limit.
    pub marks_cut: u64,
    /// States ignored because the node limit was reached.
    pub states_refused: u64,
}

/// Combines the events and states of all nodes into frames.
///
/// It exists while its node has viewers; earlier events don't count as lost. It holds at most [`crate::MAX_NODES`]
/// nodes, [`crate::MAX_KEYS`] keys per dimension, twice [`crate::MAX_RANGES`] sequence number ranges, and one minute of
/// counts.
#[derive(Debug)]
pub struct Aggregate {
    node: String,
    realm: String,
    events: u64,
    messages: u64,
    duplicates: u64,
    seen: Seen,
    sources: Sources,
    windows: Windows,
    sampler: Sampler,
    nodes: Nodes,
}

impl Aggregate {
    /// An empty aggregate for the viewers of `node`.
    pub fn new(node: PeerId, realm: &str, now: Instant) -> Self {
        Self {
            node: node.to_string(),
            realm: realm.to_owned(),
            events: 0,
            messages: 0,
            duplicates: 0,
            seen: Seen::new(now),
            sources: Sources::default(),
            windows: Windows::new(now),
            sampler: Sampler::new(),
            nodes: Nodes::default(),
        }
    }

    /// Adds a node's events. An event seen before only increments the duplicate count.
    pub fn take(&mut self, from: PeerId, batch: &Batch, now: Instant) {
        let Some(source) = self.sources.batch(from, batch, now) else { return };
        if batch.events.is_empty() {
            return;
        }
        self.windows.begin(from, batch, now);
        let mut marker = self.seen.of((from, batch.epoch), now);
        let mut fresh: u64 = 0;
        for event in &batch.events {
            if !marker.fresh(event.seq) {
                self.duplicates += 1;
                continue;
            }
            fresh += 1;
            self.messages = self.messages.saturating_add(event.messages.into());
            self.windows.record(batch, event);
            self.sampler.offer(&source.text, batch, event);
        }
        self.events += fresh;
        source.received(batch.epoch, fresh);
    }

    /// Updates a node's state.
    pub fn state(&mut self, from: PeerId, state: State, now: Instant) {
        self.sources.state(from, state.epoch, state.emitted, now);
        if let Some(deliveries) = self.nodes.state(from, state, now) {
            self.windows.add_deliveries(deliveries, now);
        }
    }

    /// Replaces the inventory of a node that has sent a state.
    pub fn set_inventory(&mut self, from: PeerId, inventory: Inventory) {
        self.nodes.set_inventory(from, inventory);
    }

    /// Sets the usage that came with a node's last [state](Self::state).
    pub fn usage(&mut self, from: PeerId, usage: Usage) {
        self.nodes.usage(from, usage);
    }

    /// Names a node that has sent a state. The name stays while the node is listed, even as lost.
    pub fn set_name(&mut self, node: PeerId, name: Option<&str>) {
        self.nodes.set_name(node, name);
    }

    /// Lists a node that failed before it sent any state, as happens when the view opens after the failure. A
    /// node whose listing as lost has ended is not listed again for the same failure.
    pub fn add_lost(&mut self, peer: PeerId, since: Instant) {
        self.nodes.add_lost(peer, since);
    }

    /// Marks a node that the membership declared dead as lost, until it sends another state.
    pub fn gone(&mut self, peer: PeerId, now: Instant) {
        self.nodes.gone(peer, now);
    }

    /// Builds the current frame. This advances the event sample, so call it once for all viewers.
    pub fn frame(&mut self, local: &Local, now: Instant, wall_ms: u64) -> Frame {
        let mut storage = self.nodes.top(|node| node.storage.as_slice(), |it| (it.term, it.leading), 1, now);
        Frame {
            v: FRAME_VERSION,
            time_ms: wall_ms,
            node: self.node.clone(),
            realm: self.realm.clone(),
            viewers: local.viewers,
            intake: Intake { forged: local.forged, depth: local.depth, capacity: local.capacity, ..self.intake() },
            windows: self.windows.frame(now),
            nodes: self.nodes.frame(now),
            mesh: local.mesh.clone(),
            services: local.services.iter().take(MAX_SERVICES).cloned().collect(),
            topics: local.topics.iter().take(MAX_TOPICS).cloned().collect(),
            clients: self.nodes.top(|node| &node.clients, |client| (client.missed, client.queued), MAX_CLIENTS, now),
            unheard: self.nodes.top(|node| &node.unheard, |topic| topic.messages, MAX_TOPICS, now),
            thinned: self.nodes.top(|node| &node.thinned, |topic| topic.messages, MAX_TOPICS, now),
            storage: storage.pop().map(|reported| reported.row),
            sample: self.sampler.frame(),
        }
    }

    /// The intake counters, except those supplied by [`Local`].
    pub fn intake(&self) -> Intake {
        let Self { events, messages, duplicates, .. } = *self;
        Intake { events, messages, duplicates, dropped: self.sources.lost(), ..Intake::default() }
    }

    /// How near it is to its bounds.
    pub fn load(&self) -> Load {
        let (marks, marks_cut) = self.windows.marks();
        let (ranges, forgotten_early) = (self.seen.ranges(), self.seen.early());
        Load { ranges, forgotten_early, marks, marks_cut, states_refused: self.nodes.refused() }
    }
}
