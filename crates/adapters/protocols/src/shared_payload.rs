//! A large payload that is written to each subscriber from its run, because a copy for each would be unbounded memory.

use bytes::{Bytes, BytesMut};
use sinew_core::Batch;
use sinew_pubsub::Slice;

/// Smaller payloads are copied into the output.
const SHARED_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub(crate) struct SharedPayload {
    /// Its place in the connection's output.
    pub(crate) at: usize,
    /// The part that is not yet written.
    pub(crate) rest: Bytes,
    /// Keeps the run's queue memory reserved.
    _slice: Slice,
}

/// What becomes of the large payloads that a codec writes.
#[derive(Debug)]
pub(crate) enum Payloads {
    Copied,
    /// The output is that of a connection, which has room for one shared payload.
    Wanted,
    /// The codec is writing this slice.
    Offered(Slice),
    Shared(Box<SharedPayload>),
}

impl Payloads {
    #[inline]
    pub(crate) fn offer(&mut self, slice: &Slice) {
        if slice.bytes() > SHARED_BYTES && matches!(self, Self::Wanted | Self::Offered(_)) {
            *self = Self::Offered(slice.clone());
        }
    }

    #[inline]
    pub(crate) fn write(&mut self, payload: &[u8], output: &mut BytesMut) {
        if payload.len() > SHARED_BYTES
            && let Self::Offered(slice) = self
            && slice.block().as_ptr_range().contains(&payload.as_ptr())
        {
            let rest = slice.run().entries.slice_ref(payload);
            *self = Self::Shared(Box::new(SharedPayload { at: output.len(), rest, _slice: slice.clone() }));
        } else {
            output.extend_from_slice(payload);
        }
    }
}
