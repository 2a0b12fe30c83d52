//! Says when a replica has caught up: it lacks so little that the others can rely on it without a pause.

use std::collections::VecDeque;

pub(crate) const CAUGHT_UP: u64 = 64;
/// The batches that a flood keeps in flight.
const CAUGHT_UP_BYTES: usize = 8 << 20;

/// The sizes of the last applied batches, newest first.
#[derive(Debug, Default)]
pub(super) struct Sizes(VecDeque<usize>);

impl Sizes {
    pub(super) fn push(&mut self, bytes: usize) {
        self.0.truncate(CAUGHT_UP as usize - 1);
        self.0.push_front(bytes);
    }

    /// Whether a replica that lacks this many has not caught up. Batches from before the start may have any size.
    pub(super) fn is_far(&self, batches: u64) -> bool {
        batches > self.0.len() as u64 || self.0.iter().take(batches as usize).sum::<usize>() > CAUGHT_UP_BYTES
    }
}

#[test]
fn one_large_batch_is_as_far_as_many_small_ones() {
    let mut sizes = Sizes::default();
    assert_eq!([0, 1].map(|batches| sizes.is_far(batches)), [false, true]);

    (0..100).for_each(|_| sizes.push(100));
    assert_eq!([64, 65].map(|batches| sizes.is_far(batches)), [false, true]);

    sizes.push(16_000_000);
    sizes.push(100);
    assert_eq!([1, 2].map(|batches| sizes.is_far(batches)), [false, true]);
}
