use std::sync::Arc;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_wire::PeerId;
use sinew_wire::live::Batch;

use crate::nodes::MAX_NODES;

/// How long a silent node is tracked. Longer than it stays listed.
const KEPT: Duration = Duration::from_secs(300);

/// Counts lost events by comparing what each node emitted with what arrived.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    sources: HashMap<PeerId, Source>,
    /// Lost events of incarnations no longer tracked, plus events of nodes over the limit.
    settled: u64,
}

#[derive(Debug)]
pub(crate) struct Source {
    /// The node's id as a string, cached because formatting it costs more than processing an event.
    pub(crate) text: Arc<str>,
    /// The current incarnation and the previous one, whose batches may still be in transit.
    incarnations: [Option<Incarnation>; 2],
    heard: Instant,
}

/// Event counts of one incarnation of a node.
#[derive(Debug)]
struct Incarnation {
    epoch: u64,
    /// Sequence number of the first expected event.
    base: u64,
    /// One past the last emitted sequence number.
    top: u64,
    /// Events received.
    received: u64,
}

impl Sources {
    /// Records a node's batch. `None` if the node limit is reached.
    pub(crate) fn batch(&mut self, from: PeerId, batch: &Batch, now: Instant) -> Option<&mut Source> {
        if !self.admit(from, now) {
            self.settled = self.settled.saturating_add(batch.events.len() as u64);
            return None;
        }
        let least = batch.events.iter().map(|event| event.seq).min().unwrap_or(batch.emitted);
        // Events that a node dropped before its very first batch count as lost too.
        let first_ever = batch.emitted.checked_sub(batch.dropped) == Some(batch.events.len() as u64);
        let base = if first_ever { 0 } else { least };
        let source = self.sources.get_mut(&from)?;
        source.heard = now;
        let (incarnation, settled) = source.incarnation(batch.epoch, base);
        incarnation.top = incarnation.top.max(batch.emitted);
        incarnation.base = incarnation.base.min(least);
        self.settled = self.settled.saturating_add(settled);
        Some(source)
    }

    /// Records how many events a node has sent or dropped, according to its state.
    pub(crate) fn state(&mut self, from: PeerId, epoch: u64, emitted: u64, now: Instant) {
        if self.admit(from, now)
            && let Some(source) = self.sources.get_mut(&from)
        {
            source.heard = now;
            let (incarnation, settled) = source.incarnation(epoch, emitted);
            incarnation.top = incarnation.top.max(emitted);
            self.settled = self.settled.saturating_add(settled);
        }
    }

    /// Expected events that have not arrived so far.
    pub(crate) fn lost(&self) -> u64 {
        let open = self.sources.values().flat_map(|source| source.incarnations.iter().flatten()).map(Incarnation::lost);
        open.fold(self.settled, u64::saturating_add)
    }

    fn admit(&mut self, from: PeerId, now: Instant) -> bool {
        if self.sources.contains_key(&from) {
            return true;
        }
        if self.sources.len() >= MAX_NODES {
            let settled = &mut self.settled;
            self.sources.retain(|_, source| {
                let kept = now.saturating_duration_since(source.heard) < KEPT;
                if !kept {
                    *settled =
                        source.incarnations.iter().flatten().map(Incarnation::lost).fold(*settled, u64::saturating_add);
                }
                kept
            });
        }
        let room = self.sources.len() < MAX_NODES;
        if room {
            let text = Arc::from(from.to_string());
            self.sources.insert(from, Source { text, incarnations: [None, None], heard: now });
        }
        room
    }
}

impl Source {
    /// Counts newly received events of an incarnation.
    pub(crate) fn received(&mut self, epoch: u64, events: u64) {
        if let Some(incarnation) = self.incarnations.iter_mut().flatten().find(|incarnation| incarnation.epoch == epoch)
        {
            incarnation.received = incarnation.received.saturating_add(events);
        }
    }

    /// Finds the incarnation of `epoch`, or starts one at sequence number `base`, evicting the oldest. Also returns the
    /// evicted one's lost events.
    fn incarnation(&mut self, epoch: u64, base: u64) -> (&mut Incarnation, u64) {
        let [now, before] = &mut self.incarnations;
        if before.as_ref().is_some_and(|incarnation| incarnation.epoch == epoch)
            && let Some(incarnation) = before
        {
            return (incarnation, 0);
        }
        let mut settled = 0;
        if now.as_ref().is_some_and(|incarnation| incarnation.epoch != epoch) {
            settled = before.as_ref().map_or(0, Incarnation::lost);
            *before = now.take();
        }
        (now.get_or_insert(Incarnation { epoch, base, top: base, received: 0 }), settled)
    }
}

impl Incarnation {
    const fn lost(&self) -> u64 {
        self.top.saturating_sub(self.base).saturating_sub(self.received)
    }
}
