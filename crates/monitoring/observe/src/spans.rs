//! The spans that a node adds to applications' traces.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use ring::digest;
use sinew_wire::{PeerId, TraceContext};

use crate::{Outlet, Reported};

/// Id of a span within its trace; never zero.
pub type SpanId = [u8; 8];

/// Carries spans from pub/sub and calls to the exporter. Enabled while an exporter runs.
///
/// Only messages and calls with a sampled [trace context](sinew_wire::TraceContext) produce spans, so applications
/// control the sampling rate.
pub type Spans = Outlet<Span>;

impl Reported for Span {
    /// Holds the spans between two requests to the collector.
    const CAPACITY: usize = 8_192;
}

/// What a node did for one message or one call, and how long it took.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    /// The trace, and the span that caused this one.
    pub parent: TraceContext,
    /// This span's id.
    pub id: SpanId,
    /// The operation.
    pub kind: SpanKind,
    /// The topic or the procedure.
    pub name: Arc<str>,
    /// Wall-clock end time.
    pub ended: SystemTime,
    /// How long it took.
    pub took: Duration,
    /// The outcome's name, and whether it counts as a failure.
    pub outcome: (&'static str, bool),
    /// The provider's node for a call, the publisher for a delivery.
    pub other: Option<PeerId>,
    /// For a publish: the number of matching subscriptions in the realm, and of nodes it was forwarded to.
    pub reached: Option<(u64, u64)>,
}

/// The operation that a span covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpanKind {
    /// A client's message was accepted, queued and forwarded.
    Publish,
    /// A message was written to a subscriber.
    Deliver,
    /// A call of a client was answered.
    Call,
    /// A call from another node was answered by a provider of this one.
    Serve,
}

/// A random id, for a span that other nodes need not derive.
pub fn new_span_id() -> SpanId {
    rand::random::<u64>().max(1).to_be_bytes()
}

/// The id of a message's publish span: the first eight bytes of a SHA-256 hash.
///
/// A message crosses the mesh unchanged, so it can't carry this id. Each node derives it from the message and uses it
/// as the parent of its deliver spans.
pub fn publish_span_id(parent: &TraceContext, publisher: &PeerId, instance: u64, seq: u64) -> SpanId {
    let mut context = digest::Context::new(&digest::SHA256);
    context.update(&parent.trace);
    context.update(&parent.span);
    context.update(publisher.public_key());
    context.update(&instance.to_be_bytes());
    context.update(&seq.to_be_bytes());
    let digest = context.finish();
    let first = digest.as_ref().first_chunk().copied().unwrap_or_default();
    u64::from_be_bytes(first).max(1).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: TraceContext = TraceContext { trace: [1; 16], span: [2; 8], flags: 1 };

    #[test]
    fn publish_span_ids_are_deterministic_and_differ_per_message() {
        let peer = PeerId::from_public_key([7; 32]);
        let id = publish_span_id(&PARENT, &peer, 3, 4);
        assert_eq!(id, publish_span_id(&PARENT, &peer, 3, 4));
        assert_ne!(id, publish_span_id(&PARENT, &peer, 3, 5));
        assert_ne!(id, publish_span_id(&PARENT, &peer, 4, 4));
        assert_ne!(id, publish_span_id(&TraceContext { span: [3; 8], ..PARENT }, &peer, 3, 4));
    }
}
