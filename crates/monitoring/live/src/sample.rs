use std::collections::VecDeque;
use std::sync::Arc;

use sinew_wire::PeerId;
use sinew_wire::live::{Batch, Event};

use crate::frame::{self, MAX_SAMPLE};

/// Keeps the last fifty events. If more arrive between two frames, it samples them uniformly (Vitter's algorithm R).
#[derive(Debug)]
pub(crate) struct Sampler {
    /// Events from earlier frames.
    last: VecDeque<SampledEvent>,
    /// Events sampled since the last frame.
    new: Vec<SampledEvent>,
    /// Events since the last frame.
    seen: u64,
    /// State of an xorshift generator (Marsaglia). The fixed seed makes sampling deterministic.
    random: u64,
}

#[derive(Debug, Clone)]
struct SampledEvent {
    /// Arrival index since the last frame.
    order: u64,
    node: Arc<str>,
    region: String,
    event: Event,
    name: String,
    provider: Option<PeerId>,
}

impl Sampler {
    pub(crate) const fn new() -> Self {
        Self { last: VecDeque::new(), new: Vec::new(), seen: 0, random: 0x9E37_79B9_7F4A_7C15 }
    }

    pub(crate) fn offer(&mut self, node: &Arc<str>, batch: &Batch, event: &Event) {
        let order = self.seen;
        self.seen += 1;
        let place = if self.new.len() < MAX_SAMPLE { self.new.len() } else { self.draw(self.seen) as usize };
        if place >= MAX_SAMPLE {
            return;
        }
        let name = batch.names.get(usize::from(event.name)).cloned().unwrap_or_default();
        let provider = event.provider.and_then(|place| batch.peers.get(usize::from(place)).copied());
        let (node, region) = (node.clone(), batch.region.clone());
        let kept = SampledEvent { order, node, region, event: *event, name, provider };
        match self.new.get_mut(place) {
            Some(before) => *before = kept,
            None => self.new.push(kept),
        }
    }

    /// The sample for the next frame, newest last.
    pub(crate) fn frame(&mut self) -> Vec<frame::Sample> {
        self.new.sort_unstable_by_key(|kept| kept.order);
        self.last.extend(self.new.drain(..));
        let beyond = self.last.len().saturating_sub(MAX_SAMPLE);
        self.last.drain(..beyond);
        self.seen = 0;
        self.last.iter().map(SampledEvent::to_frame).collect()
    }

    /// A pseudo-random number below `n`.
    fn draw(&mut self, n: u64) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        ((u128::from(self.random) * u128::from(n)) >> 64) as u64
    }
}

impl SampledEvent {
    fn to_frame(&self) -> frame::Sample {
        let Event { seq, at_ms, kind, messages, nodes, outcome, latency_us, .. } = self.event;
        frame::Sample {
            id: format!("{}/{seq}", self.node),
            time_ms: at_ms,
            node: self.node.to_string(),
            region: self.region.clone(),
            kind,
            name: self.name.clone(),
            messages,
            nodes,
            provider: self.provider.map(|peer| peer.to_string()),
            outcome: outcome.as_str().to_owned(),
            latency_us,
        }
    }
}
