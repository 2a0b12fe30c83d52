//! Spans for traced messages: see [`sinew_observe::Spans`].

use std::time::SystemTime;

use sinew_connection::clock;
use sinew_observe::{Span, SpanKind, Spans, new_span_id, publish_span_id};
use sinew_wire::{Headers, TraceContext};

use crate::run::Slice;

/// Emits a publish span for each traced message. Later drops in a queue show as missing deliver spans.
#[expect(clippy::disallowed_methods, reason = "the simulation has no traced messages")]
#[inline(never)]
pub(crate) fn trace_publish(slice: &Slice, spans: &Spans, matched: u64, nodes: usize, has_memory: bool) {
    let run = slice.run();
    let outcome = match matched {
        0 => ("unheard", false),
        _ if has_memory => ("ok", false),
        _ => ("dropped", true),
    };
    for (message, seq, parent) in contexts(slice) {
        spans.emit(|| Span {
            parent,
            id: publish_span_id(&parent, &run.origin.peer, run.origin.instance, seq),
            kind: SpanKind::Publish,
            name: message.to_topic().into(),
            ended: SystemTime::now(),
            took: clock::since(run.received),
            outcome,
            other: None,
            reached: Some((matched, nodes as u64)),
        });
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
    for (message, seq, parent) in contexts(slice) {
        spans.emit(|| Span {
            parent: TraceContext { span: publish_span_id(&parent, &origin.peer, origin.instance, seq), ..parent },
            id: new_span_id(),
            kind: SpanKind::Deliver,
            name: message.to_topic().into(),
            ended: SystemTime::now(),
            took: clock::since(run.received),
            outcome: ("ok", false),
            other: Some(origin.peer),
            reached: None,
        });
    }
}

/// The messages that belong to recorded traces, with their sequence numbers.
fn contexts(slice: &Slice) -> impl Iterator<Item = (Slice, u64, TraceContext)> {
    slice.singles().filter_map(|(message, entry)| {
        let parent = TraceContext::sampled(&Headers::decode(entry.headers).ok()?)?;
        // Wrapping, because `first_seq` is untrusted.
        let seq = message.run().first_seq.wrapping_add(message.indices().start as u64);
        Some((message, seq, parent))
    })
}
