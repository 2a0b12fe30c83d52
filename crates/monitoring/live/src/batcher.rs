use hashbrown::HashMap;
use sinew_wire::PeerId;
use sinew_wire::live::{Batch, Event, Kind, MAX_BATCH_BYTES, MAX_EVENTS, Outcome};

/// An event as its node sees it, before it is put into a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Routed<'a> {
    /// As in [`Event::at_ms`].
    pub at_ms: u64,
    /// Publish or call.
    pub kind: Kind,
    /// The topic or procedure: a valid name.
    pub name: &'a str,
    /// The node that answered the call.
    pub provider: Option<PeerId>,
    /// Messages of the run; 1 for a call.
    pub messages: u32,
    /// Other nodes that it went to.
    pub nodes: u16,
    /// The result.
    pub outcome: Outcome,
    /// Microseconds from request to result, where there is one.
    pub latency_us: Option<u32>,
}

/// Packs events into size-limited batches, storing each name once per batch.
///
/// ```
/// use sinew_live::{Batcher, Ring, Routed};
/// use sinew_wire::live::{Kind, Outcome};
///
/// let mut ring = Ring::new(8);
/// ring.push("sensors.a");
/// let taken = ring.take();
/// let mut batcher = Batcher::new(1, "eu", taken.dropped);
/// let (kind, outcome, provider, latency_us) = (Kind::Publish, Outcome::Ok, None, None);
/// let mut batches = Vec::new();
/// for (seq, name) in taken.numbered() {
///     let event = Routed { at_ms: 0, kind, name, provider, messages: 1, nodes: 0, outcome, latency_us };
///     batches.extend(batcher.push(seq, &event));
/// }
/// batches.extend(batcher.finish());
/// assert_eq!(batches[0].names, ["sensors.a"]);
/// assert_eq!(batches[0].emitted, 1);
/// ```
#[derive(Debug)]
pub struct Batcher {
    open: Batch,
    bytes: usize,
    names: HashMap<String, u16>,
    peers: HashMap<PeerId, u16>,
}

impl Batcher {
    /// A batcher for the events of one [`crate::Taken`], which also supplies `dropped`.
    pub fn new(epoch: u64, region: &str, dropped: u64) -> Self {
        let open = Batch { epoch, region: region.to_owned(), dropped, ..Batch::default() };
        Self { open, bytes: Batch::empty_bytes(region), names: HashMap::new(), peers: HashMap::new() }
    }

    /// Adds an event; `seq` must increase. If the open batch is full, returns it and starts a new one.
    #[must_use]
    pub fn push(&mut self, seq: u64, event: &Routed<'_>) -> Option<Batch> {
        let most = Batch::EVENT_BYTES + Batch::name_bytes(event.name) + PeerId::LEN;
        let full = self.open.events.len() >= MAX_EVENTS || self.bytes + most > MAX_BATCH_BYTES;
        let before = if full { self.finish() } else { None };
        let name = self.name(event.name);
        let provider = event.provider.map(|peer| self.peer(peer));
        let Routed { at_ms, kind, messages, nodes, outcome, latency_us, .. } = *event;
        self.open.events.push(Event { seq, at_ms, kind, name, provider, messages, nodes, outcome, latency_us });
        self.open.emitted = seq.saturating_add(1);
        self.bytes += Batch::EVENT_BYTES;
        before
    }

    /// The last batch, unless it would be empty.
    #[must_use]
    pub fn finish(&mut self) -> Option<Batch> {
        if self.open.events.is_empty() {
            return None;
        }
        self.names.clear();
        self.peers.clear();
        let Batch { epoch, ref region, dropped, .. } = self.open;
        self.bytes = Batch::empty_bytes(region);
        let next = Batch { epoch, region: region.clone(), dropped, ..Batch::default() };
        Some(std::mem::replace(&mut self.open, next))
    }

    fn name(&mut self, name: &str) -> u16 {
        *self.names.entry_ref(name).or_insert_with(|| {
            self.bytes += Batch::name_bytes(name);
            self.open.names.push(name.to_owned());
            self.open.names.len() as u16 - 1
        })
    }

    fn peer(&mut self, peer: PeerId) -> u16 {
        *self.peers.entry(peer).or_insert_with(|| {
            self.bytes += PeerId::LEN;
            self.open.peers.push(peer);
            self.open.peers.len() as u16 - 1
        })
    }
}
