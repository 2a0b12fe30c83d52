//! A W3C trace context, as the headers that carry it.

use bytes::{Bytes, BytesMut};
use sinew_wire::{Headers, TRACEPARENT, TraceContext, encode_header};

pub(crate) const TRACESTATE: &str = "tracestate";

/// The standard lets a participant drop a longer `tracestate`.
const MAX_STATE: usize = 512;

/// What a handler works on.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Handled<'a> {
    Procedure(&'a str),
    Queue(&'a str),
}

#[derive(Debug, Clone)]
pub(crate) struct Trace {
    pub(crate) parent: TraceContext,
    /// Empty if there is none.
    pub(crate) state: Bytes,
}

impl Trace {
    pub(crate) fn new(parent: TraceContext, state: &[u8]) -> Self {
        Self { parent, state: Bytes::copy_from_slice(if state.len() <= MAX_STATE { state } else { &[] }) }
    }

    /// `None` without a valid `traceparent`.
    #[inline]
    pub(crate) fn of(headers: Headers<'_>) -> Option<Self> {
        let parent = TraceContext::parse(headers.get(TRACEPARENT)?)?;
        Some(Self::new(parent, headers.get(TRACESTATE).unwrap_or_default()))
    }

    /// The encoded `headers` with this context. `None` if they have a context of their own, or if the result would
    /// exceed `limit` bytes: a trace must not make an operation fail.
    pub(crate) fn added_to(&self, headers: &[u8], limit: usize) -> Option<BytesMut> {
        let own = Headers::decode(headers).ok().filter(|own| own.get(TRACEPARENT).is_none())?;

        let mut all = BytesMut::from(headers);
        encode_header(TRACEPARENT, self.parent.to_string().as_bytes(), &mut all).ok()?;
        if !self.state.is_empty() && own.get(TRACESTATE).is_none() {
            encode_header(TRACESTATE, &self.state, &mut all).ok()?;
        }
        (all.len() <= limit).then_some(all)
    }

    /// Like [`Self::added_to`], for headers whose context comes from a call's parent. It is replaced if it belongs to
    /// this trace, because this one names a later span.
    pub(crate) fn continuing(&self, headers: &[u8], limit: usize) -> Option<BytesMut> {
        let headers = Headers::decode(headers).ok()?;
        Self::of(headers).filter(|inherited| inherited.parent.trace == self.parent.trace)?;

        let mut rest = BytesMut::new();
        for (key, value) in headers.iter().filter(|(key, _)| *key != TRACEPARENT) {
            encode_header(key, value, &mut rest).ok()?;
        }
        self.added_to(&rest, limit)
    }
}
