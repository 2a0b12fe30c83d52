//! Keeps messages of level fire from displacing those of other levels, or from keeping them out.

use sinew_core::{Batch, Limits, Queue};

use crate::shared_queue::item::Item;

/// Dropping from the middle of a queue takes a pass through all of it. So each pass frees this fraction of the queue.
const STEP: usize = 8;

/// Which levels a queue may hold.
#[derive(Debug, Default)]
pub(super) struct Levels {
    /// The serial of the newest item of level fire, and that of the newest item of another level.
    last_fire: u64,
    last_other: u64,
    /// The other levels have filled the queue, so it refuses level fire that cannot wait until a step of it is free.
    is_tight: bool,
}

impl Levels {
    /// Makes room for an item by dropping the oldest messages of level fire. An item of that level does so only if it
    /// `cannot_wait`. Returns `false` if the item must stay out. Otherwise the queue may drop its oldest messages for it.
    #[inline]
    pub(super) fn admit(
        &mut self,
        queue: &mut Queue<Item>,
        item: &Item,
        cannot_wait: bool,
        dropped: impl FnMut(Item),
    ) -> bool {
        let is_fire = item.slice.is_fire();
        let limit = queue.limits().bytes;
        let excess = (queue.bytes() + item.bytes()).saturating_sub(limit);
        if (excess > 0 || self.is_tight) && !self.make_room(queue, excess, is_fire, cannot_wait, dropped) {
            return false;
        }

        *(if is_fire { &mut self.last_fire } else { &mut self.last_other }) = item.serial;
        true
    }

    #[cold]
    fn make_room(
        &mut self,
        queue: &mut Queue<Item>,
        excess: usize,
        is_fire: bool,
        cannot_wait: bool,
        dropped: impl FnMut(Item),
    ) -> bool {
        let limit = queue.limits().bytes;
        let oldest = queue.iter().next().map_or(u64::MAX, |item| item.serial);
        self.is_tight &= self.last_other >= oldest && queue.bytes() > limit - limit / STEP;
        if is_fire && (!cannot_wait || self.last_other < oldest) {
            return true;
        } else if is_fire && self.is_tight {
            return false;
        }

        let mut freed = 0;
        if excess > 0 && self.last_fire >= oldest {
            let wanted = excess.max(limit / STEP);
            freed = drop_fire(queue, wanted, dropped);
            if freed < wanted {
                self.last_fire = 0;
                self.is_tight = true;
            }
        }
        !is_fire || freed >= excess
    }
}

/// Drops the oldest items of level fire, until they have `wanted` bytes. Returns their bytes.
fn drop_fire(queue: &mut Queue<Item>, wanted: usize, mut dropped: impl FnMut(Item)) -> usize {
    let limits = queue.limits();
    queue.set_limits(Limits { messages: usize::MAX, bytes: usize::MAX });

    let mut freed = 0;
    for item in queue.drain() {
        if freed < wanted && item.slice.is_fire() {
            freed += item.bytes();
            dropped(item);
        } else {
            _ = queue.push_or_return(item);
        }
    }

    queue.set_limits(limits);
    freed
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;
    use sinew_core::Policy;
    use sinew_wire::stream::DURABLE_INSTANCE;

    use super::*;
    use crate::run::testing::slice;
    use crate::run::{Origin, Slice};
    use crate::shared_queue::item::Feed;

    /// The queue holds this many messages of [`slice`].
    const ROOM: usize = 40;

    fn item(serial: u64, is_fire: bool) -> Item {
        let shared = Arc::clone(slice(serial, 1).run());
        let mut run = Arc::into_inner(shared).expect("its slice is gone");
        if !is_fire {
            run.origin = Arc::new(Origin { peer: run.origin.peer, instance: DURABLE_INSTANCE });
        }

        let feed = Arc::new(Feed { numbers: Arc::new([1]), group: None, is_checked: false });
        Item { slice: Slice::whole(Arc::new(run)), feed, serial, awaits_reader: false }
    }

    proptest! {
        #[test]
        fn the_other_levels_fare_as_if_they_were_alone(steps in prop::collection::vec(0..10_u8, 0..400)) {
            let limits = Limits { messages: usize::MAX, bytes: ROOM * slice(0, 1).bytes() };
            let mut queue = Queue::new(limits, Policy::DropOldest);
            let mut levels = Levels::default();
            let mut alone = Vec::new();

            for (serial, step) in (1..).zip(steps) {
                if step == 0 {
                    let taken: Option<Item> = queue.pop(usize::MAX);
                    alone.retain(|serial| taken.as_ref().is_none_or(|taken| taken.serial != *serial));
                    continue;
                }

                let is_fire = step > 3;
                if !is_fire {
                    alone.push(serial);
                    alone.drain(..alone.len().saturating_sub(ROOM));
                }

                let item = item(serial, is_fire);
                if levels.admit(&mut queue, &item, true, drop) {
                    prop_assert!(queue.push(item, |_, _| ()).is_ok());
                } else {
                    prop_assert!(is_fire && alone.len() > ROOM * 3 / 4);
                }

                let others = queue.iter().filter(|item| !item.slice.is_fire()).map(|item| item.serial);
                prop_assert_eq!(&others.collect::<Vec<_>>(), &alone);
            }
        }
    }
}
