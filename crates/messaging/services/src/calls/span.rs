//! Trace spans of calls. See [`sinew_observe::Spans`].

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use sinew_observe::{Span, SpanId, SpanKind, Spans, new_span_id};
use sinew_wire::call::{Request, Status};
use sinew_wire::{PeerId, TraceContext};

/// The span of one call. The caller's node and the provider's node each record one.
#[derive(Debug)]
pub(crate) struct CallSpan {
    parent: TraceContext,
    id: SpanId,
    kind: SpanKind,
    name: Arc<str>,
}

impl CallSpan {
    /// Starts a span if spans are exported and the request is sampled. Also returns a copy of `frame`, in which the new
    /// span is the trace parent.
    pub(crate) fn begin(
        spans: &Spans,
        kind: SpanKind,
        request: &Request<'_>,
        frame: &[u8],
    ) -> (Option<Box<Self>>, Bytes) {
        let parent = if spans.wanted() { TraceContext::sampled(&request.headers) } else { None };
        let Some(parent) = parent else { return (None, Bytes::copy_from_slice(frame)) };
        let id = new_span_id();
        let mut frame = frame.to_vec();
        request.set_parent(&mut frame, id);
        (Some(Box::new(Self { parent, id, kind, name: request.name.into() })), Bytes::from(frame))
    }

    /// Emits the span. `provider` is the node of the last attempt, if known.
    pub(crate) fn end(&self, spans: &Spans, provider: Option<PeerId>, status: Status, took: Duration) {
        spans.emit(|| Span {
            parent: self.parent,
            id: self.id,
            kind: self.kind,
            name: Arc::clone(&self.name),
            ended: SystemTime::now(),
            took,
            outcome: (status.as_str(), !matches!(status, Status::Ok | Status::Cancelled)),
            other: provider,
            reached: None,
        });
    }
}
