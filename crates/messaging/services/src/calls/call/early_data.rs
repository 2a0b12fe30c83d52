//! Data that a caller sends before its request has been dispatched.

use bytes::{BufMut, Bytes, BytesMut};
use sinew_core::Reservation;
use sinew_wire::Mark;
use sinew_wire::call::{DataFlags, INITIAL_WINDOW};

/// Maximum buffered frames: enough to fill the initial window with one-byte items.
const MAX_FRAMES: usize = INITIAL_WINDOW as usize;

/// Bytes in front of each frame's body.
const HEAD: usize = 5;

/// Data frames in arrival order, in one buffer. The caller's initial window bounds their size.
#[derive(Debug)]
pub(crate) struct EarlyData {
    frames: BytesMut,
    count: usize,
    has_arrays: bool,
    memory: Reservation,
}

impl EarlyData {
    pub(crate) fn new(memory: Reservation) -> Self {
        Self { frames: BytesMut::new(), count: 0, has_arrays: false, memory }
    }

    /// Buffers a frame. Returns `false` if there is no room.
    pub(crate) fn push(&mut self, flags: DataFlags, body: &[u8]) -> bool {
        let bytes = self.frames.len() + HEAD + body.len();
        if self.count >= MAX_FRAMES || !self.memory.resize(bytes) {
            return false;
        }
        self.count += 1;
        self.has_arrays |= flags.mark() == Some(Mark::Arrays);
        self.frames.put_u8(flags.into());
        self.frames.put_u32_le(body.len() as u32);
        self.frames.put_slice(body);
        true
    }

    /// The bytes of all bodies, if an item has arrays.
    pub(crate) fn bytes_with_arrays(&self) -> Option<usize> {
        self.has_arrays.then(|| self.frames.len() - self.count * HEAD)
    }

    pub(crate) fn into_frames(self) -> impl Iterator<Item = (DataFlags, Bytes)> {
        let mut rest = self.frames.freeze();
        let memory = self.memory;
        std::iter::from_fn(move || {
            let _held_until_all_are_taken = &memory;
            let (&[bits, a, b, c, d], _) = rest.split_first_chunk::<HEAD>()?;
            let len = u32::from_le_bytes([a, b, c, d]) as usize;
            let _head = rest.split_to(HEAD);
            let body = rest.split_to(len.min(rest.len()));
            Some((DataFlags::from(bits), body))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;
    use sinew_core::Budget;

    use super::*;

    proptest! {
        #[test]
        fn buffered_frames_come_back_unchanged(
            frames in prop::collection::vec((any::<bool>(), any::<bool>(), 0..300_usize), 0..50),
        ) {
            let budget = Arc::new(Budget::new(1 << 20));
            let mut early_data = EarlyData::new(budget.try_reserve(0).expect("nothing is always there"));
            let mut expected = Vec::new();
            for (n, (end_item, end, len)) in frames.into_iter().enumerate() {
                let mut flags = DataFlags::CALLER;
                flags = if end_item { flags.with(DataFlags::END_ITEM) } else { flags };
                flags = if end { flags.with(DataFlags::END) } else { flags };
                flags = flags.marked(end_item.then_some(Mark::Text));
                let body = vec![n as u8; len];
                prop_assert!(early_data.push(flags, &body));
                expected.push((flags, Bytes::from(body)));
            }
            prop_assert_eq!(early_data.into_frames().collect::<Vec<_>>(), expected);
            prop_assert_eq!(budget.used(), 0);
        }
    }

    #[test]
    fn frames_without_bytes_are_bounded_too() {
        let budget = Arc::new(Budget::new(usize::MAX));
        let mut early_data = EarlyData::new(budget.try_reserve(0).expect("nothing is always there"));
        let kept = (0..).take_while(|_| early_data.push(DataFlags::CALLER, &[])).count();
        assert_eq!(kept, MAX_FRAMES);
    }
}
