use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use sinew_connection::{Body, clock};
use sinew_core::Overrun;
use sinew_wire::Mark;
use sinew_wire::call::{DataFlags, MAX_CHUNK};

use crate::calls::window::CallWindow;

/// Smaller parts are packed into shared blocks.
const SMALL: usize = 512;

/// The size of such a block.
const BLOCK: usize = 4 << 10;

/// How often the mark may change between consecutive empty items, until the reader has caught up.
const MAX_MARK_CHANGES: u32 = 1 << 16;

/// The received but unread parts of a call's stream or body. The window bounds their size.
#[derive(Debug)]
pub(crate) struct Inflow {
    parts: VecDeque<Part>,
    /// The free space of the current block.
    block: BytesMut,
    window: CallWindow,
    mark_changes: u32,
}

#[derive(Debug)]
struct Part {
    bytes: Bytes,
    ends_item: bool,
    mark: Option<Mark>,
    /// Counts consecutive empty items with this mark. They cost no credit, so they must not cost memory.
    times: u64,
}

/// Bytes of an item, or of a body.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Taken {
    pub(crate) bytes: Bytes,
    /// Whether these bytes complete an item.
    pub(crate) ends_item: bool,
    pub(crate) mark: Option<Mark>,
    /// Credit to grant to the sender.
    pub(crate) credit: Option<u32>,
}

impl Inflow {
    pub(crate) fn new(window: CallWindow) -> Self {
        Self { parts: VecDeque::new(), block: BytesMut::new(), window, mark_changes: 0 }
    }

    /// Keeps a part. Fails, and keeps nothing, when the peer had no credit for it.
    pub(crate) fn receive(&mut self, body: Body<'_>, flags: DataFlags) -> Result<(), Overrun> {
        let bytes = body.as_slice();
        self.window.receive(bytes.len())?;
        let ends_item = flags.contains(DataFlags::END_ITEM) || (flags.contains(DataFlags::END) && !bytes.is_empty());
        if self.is_overfull() || (bytes.is_empty() && !ends_item) {
            return Ok(());
        }

        let mark = flags.mark();
        if let Some(last) = self.parts.back_mut().filter(|last| bytes.is_empty() && last.bytes.is_empty()) {
            if last.mark == mark {
                last.times = last.times.saturating_add(1);
                return Ok(());
            }
            self.mark_changes += 1;
        }

        let bytes = match body {
            Body::Lent([]) => Bytes::new(),
            Body::Lent(bytes) => self.copy(bytes),
            Body::Shared(bytes) => bytes,
        };
        self.parts.push_back(Part { bytes, ends_item, mark, times: 1 });
        Ok(())
    }

    /// Whether too many empty items were unread, so that the call must fail. No window limits their number.
    pub(crate) const fn is_overfull(&self) -> bool {
        self.mark_changes > MAX_MARK_CHANGES
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Takes the next part.
    pub(crate) fn take(&mut self) -> Option<Taken> {
        let Some(first) = self.parts.front_mut() else {
            self.window.reader_waits();
            return None;
        };
        if first.times > 1 {
            first.times -= 1;
            return Some(Taken { bytes: Bytes::new(), ends_item: true, mark: first.mark, credit: None });
        }
        let Part { bytes, ends_item, mark, .. } = self.parts.pop_front()?;
        if self.parts.is_empty() {
            self.block = BytesMut::new();
            self.mark_changes = 0;
        }
        // The part fitted the window, so its length fits a `u32`.
        let credit = self.window.consume(bytes.len() as u32, clock::now);

        // Thin links split data frames, so a full frame of a still larger value has crossed only fast links.
        let is_fast = bytes.len() + usize::from(!ends_item) > MAX_CHUNK;
        let credit = credit.map(|credit| credit + if is_fast { self.window.open_wide(clock::now()) } else { 0 });
        Some(Taken { bytes, ends_item, mark, credit })
    }

    fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if bytes.len() >= SMALL {
            return Bytes::copy_from_slice(bytes);
        }
        if self.block.capacity() < bytes.len() {
            self.block = BytesMut::with_capacity(BLOCK);
        }
        self.block.extend_from_slice(bytes);
        self.block.split().freeze()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_window_holds() {
        let mut inflow = Inflow::new(CallWindow::fixed(100_000));
        assert_eq!(inflow.receive(Body::Lent(&[0; 100_000]), DataFlags::END_ITEM), Ok(()));
        assert!(inflow.receive(Body::Lent(&[0]), DataFlags::END_ITEM).is_err());
        assert_eq!(inflow.receive(Body::Lent(&[]), DataFlags::END_ITEM), Ok(()));
        assert_eq!(inflow.take().and_then(|taken| taken.credit), Some(100_000));
        assert_eq!(inflow.receive(Body::Lent(&[0; 100_000]), DataFlags::END_ITEM), Ok(()));
    }

    #[test]
    fn only_a_large_value_in_whole_frames_opens_the_window_at_once() {
        const START: u32 = 256 << 10;
        let limits = std::sync::Arc::default();
        let increase = |len: usize, flags, allowed| {
            let mut inflow = Inflow::new(CallWindow::growing(START, allowed, &limits));
            let part = Bytes::from(vec![0; len]);
            assert_eq!(inflow.receive(Body::Shared(part.clone()), flags), Ok(()));

            let taken = inflow.take().expect("has a part");
            assert_eq!(taken.bytes.as_ptr(), part.as_ptr(), "it is not copied");
            (taken.credit.expect("is due") - len as u32, inflow)
        };

        assert_eq!(increase(MAX_CHUNK - 1, DataFlags::default(), u32::MAX).0, 0);
        assert_eq!(increase(MAX_CHUNK, DataFlags::END_ITEM, u32::MAX).0, 0);
        assert_eq!(increase(MAX_CHUNK + 1, DataFlags::END_ITEM, 2 * START).0, START);

        // A hundred calls at once stay within the client's budget.
        let calls: Vec<_> = (0..100).map(|_| increase(MAX_CHUNK, DataFlags::default(), u32::MAX)).collect();
        assert_eq!(calls[0].0, 3 * START);
        assert!(calls.iter().map(|(increase, _)| increase).sum::<u32>() <= 8 << 20);
    }

    #[test]
    fn empty_items_cost_no_memory() {
        let mut inflow = Inflow::new(CallWindow::fixed(10));
        for _ in 0..1_000_000 {
            assert_eq!(inflow.receive(Body::Lent(&[]), DataFlags::END_ITEM), Ok(()));
            assert_eq!(inflow.receive(Body::Lent(&[]), DataFlags::default()), Ok(()));
        }
        assert_eq!(inflow.parts.len(), 1);
        for _ in 0..1_000_000 {
            assert_eq!(inflow.take(), Some(Taken { bytes: Bytes::new(), ends_item: true, mark: None, credit: None }));
        }
        assert_eq!(inflow.take(), None);
    }

    #[test]
    fn empty_items_keep_their_marks_within_a_bound() {
        let mut marks = [Some(Mark::Text), Some(Mark::Text), None].into_iter().cycle();
        let mut inflow = Inflow::new(CallWindow::fixed(10));
        for mark in marks.clone().take(1_000_000) {
            assert_eq!(inflow.receive(Body::Lent(&[]), DataFlags::END_ITEM.marked(mark)), Ok(()));
        }

        assert!(inflow.is_overfull() && inflow.parts.len() < 70_000);
        for _ in 0..6 {
            assert_eq!(inflow.take().map(|taken| taken.mark), marks.next());
        }
    }

    proptest! {
        #[test]
        fn what_goes_in_comes_out(
            window in 1..200_000_u32,
            steps in prop::collection::vec((prop_oneof![0..4_usize, 0..1_000_usize, 0..70_000_usize], any::<bool>(), 0..4_usize), 1..60),
        ) {
            let mut inflow = Inflow::new(CallWindow::fixed(window));
            let mut waiting = VecDeque::new();
            let mut credit = u64::from(window);
            for (at, (len, ends_item, takes)) in steps.into_iter().enumerate() {
                let bytes = vec![at as u8; len];
                let received = inflow.receive(Body::Lent(&bytes), if ends_item { DataFlags::END_ITEM } else { DataFlags::default() });
                prop_assert_eq!(received.is_ok(), len as u64 <= credit);
                if received.is_ok() {
                    credit -= len as u64;
                    if len > 0 || ends_item {
                        waiting.push_back((bytes, ends_item));
                    }
                }
                for _ in 0..takes {
                    let taken = inflow.take();
                    let expected = waiting.pop_front();
                    credit += taken.as_ref().and_then(|taken| taken.credit).map_or(0, u64::from);
                    prop_assert_eq!(taken.map(|taken| (taken.bytes.to_vec(), taken.ends_item)), expected);
                }
            }
            while let Some(taken) = inflow.take() {
                credit += taken.credit.map_or(0, u64::from);
            }
            prop_assert!(credit <= u64::from(window) && credit * 2 > u64::from(window), "of {window} only {credit} came back");
        }
    }
}
