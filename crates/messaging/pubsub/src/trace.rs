//! Spans for traced messages: see [`sinew_observe::Spans`].

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use bytes::Bytes;
use sinew_connection::clock;
use sinew_observe::{Span, SpanKind, Spans, new_span_id, publish_span_id};
use sinew_topic::Topic;
use sinew_wire::{Headers, TraceContext, entry};

use crate::run::{Origin, Run, Slice};

/// The fields of a client's run that its publish spans need.
pub(crate) struct TracedRun {
    topic: Topic,
    origin: Arc<Origin>,
    entries: Bytes,
    first_seq: u64,
    received: Instant,
}

impl TracedRun {
    pub(crate) fn new(run: &Run) -> Self {
        let Run { first_seq, received, .. } = *run;
        Self {
            topic: run.topic.clone(),
            origin: Arc::clone(&run.origin),
            entries: run.entries.clone(),
            first_seq,
            received,
        }
    }

    /// Emits a publish span for each traced message. Later drops in a queue show as missing deliver spans.
    #[expect(clippy::disallowed_methods, reason = "the simulation has no traced messages")]
    pub(crate) fn published(self, spans: &Spans, matched: u64, nodes: usize, has_memory: bool) {
        let outcome = match matched {
            0 => ("unheard", false),
            _ if has_memory => ("ok", false),
            _ => ("dropped", true),
        };
        for (seq, parent) in contexts(self.first_seq, &self.entries) {
            spans.emit(|| Span {
                parent,
                id: publish_span_id(&parent, &self.origin.peer, self.origin.instance, seq),
                kind: SpanKind::Publish,
                name: self.topic.clone().into(),
                ended: SystemTime::now(),
                took: clock::since(self.received),
                outcome,
                other: None,
                reached: Some((matched, nodes as u64)),
            });
        }
    }
}

/// Emits a deliver span for each traced message. Its parent is the publish span, which may be on another node.
#[expect(clippy::disallowed_methods, reason = "the simulation has no traced messages")]
pub(crate) fn trace_delivery(slice: &Slice, spans: &Spans) {
    let run = slice.run();
    if !spans.wanted() {
        return;
    }
    let origin = &run.origin;
    for (seq, parent) in contexts(slice.first_seq(), slice.block()) {
        spans.emit(|| Span {
            parent: TraceContext { span: publish_span_id(&parent, &origin.peer, origin.instance, seq), ..parent },
            id: new_span_id(),
            kind: SpanKind::Deliver,
            name: run.topic.clone().into(),
            ended: SystemTime::now(),
            took: clock::since(run.received),
            outcome: ("ok", false),
            other: Some(origin.peer),
            reached: None,
        });
    }
}

/// The messages of a block that belong to recorded traces, with their sequence numbers.
fn contexts(first_seq: u64, block: &[u8]) -> impl Iterator<Item = (u64, TraceContext)> {
    // Wrapping, because `first_seq` is untrusted.
    let seqs = (0..).map(move |n| first_seq.wrapping_add(n));
    let numbered = seqs.zip(entry::Entries::new(block)).filter(|(_, (_, entry))| !entry.headers.is_empty());
    numbered.filter_map(|(seq, (_, entry))| Some((seq, TraceContext::sampled(&Headers::decode(entry.headers).ok()?)?)))
}
