//! The items that wait on the leader for the next batch.
//!
//! Each source of items has a lane, and the lanes share the batches equally. This is start-time fair queuing: an item
//! starts where the previous one of its lane ends, or *now* in an idle lane, and items leave in the order of their starts.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::hash_map::Entry;

use bytes::Bytes;

use crate::error::{LogError, Result};
use crate::host::HashMap;

/// A write waits for the sync of the batch before its own, so this bounds its delay beside a flood.
const BATCH_BYTES: usize = 2 << 20;
/// An index entry takes about 3 µs to apply, so a full batch delays the next one by about 12 ms.
const BATCH_ENTRIES: usize = 4_096;
/// A round of plain publishes that is almost full, and then the largest message.
const MAX_ITEM: usize = 20 << 20;
/// With the four batches in flight, about 56 MiB are uncommitted at most.
const QUEUE_BYTES: usize = 48 << 20;

/// Whether an item needs free disk space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proposal {
    /// Messages. They are refused when the disks are full.
    Data,
    /// Acknowledgements, deletes and settings. They may use the disks' reserve.
    Control,
}

/// A source whose items keep their order. Two sources with the same number only share their turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lane(pub u64);

/// An item's place among those that wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Turn {
    /// Its source.
    pub lane: Lane,
    /// Another lane, whose waiting items it must not overtake.
    pub after: Option<Lane>,
    /// About how many index entries it changes.
    pub entries: usize,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Waiting {
    start: u64,
    arrival: u64,
    lane: Lane,
    /// Its share of a batch, in bytes: by its size or by its entries, whichever is more.
    weight: usize,
    item: Box<[u8]>,
}

/// The waiting items of one lane.
#[derive(Debug, Default)]
struct Backlog {
    end: u64,
    bytes: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Proposals {
    /// The term in which this replica leads.
    term: Option<u64>,
    pub(crate) disks_full: bool,
    /// The leader hands over, so no lane has room.
    pub(crate) is_closed: bool,
    /// Why the log takes nothing at all.
    pub(crate) refusal: Option<String>,
    pub(crate) bytes: usize,
    waiting: BinaryHeap<Reverse<Waiting>>,
    lanes: HashMap<Lane, Backlog>,
    /// The start of the item that has left last.
    now: u64,
    arrivals: u64,
}

impl Proposals {
    /// Returns whether the queue was empty.
    pub(crate) fn push(&mut self, item: &[u8], kind: Proposal, turn: Turn) -> Result<bool> {
        if self.term.is_none() {
            return Err(LogError::NotLeader);
        } else if let Some(refusal) = &self.refusal {
            return Err(LogError::Refused(refusal.clone()));
        } else if item.len() > MAX_ITEM {
            return Err(LogError::TooLarge);
        } else if self.disks_full && kind == Proposal::Data {
            return Err(LogError::DiskFull);
        } else if !self.has_room(turn.lane) {
            return Err(LogError::Busy);
        }
        let earliest = turn.after.and_then(|other| self.lanes.get(&other)).map_or(0, |other| other.end);
        let weight = item.len().max(turn.entries.clamp(1, BATCH_ENTRIES) * (BATCH_BYTES / BATCH_ENTRIES));
        let backlog = self.lanes.entry(turn.lane).or_default();
        let start = backlog.end.max(earliest).max(self.now);
        *backlog = Backlog { end: start + weight as u64, bytes: backlog.bytes + item.len() };
        self.bytes += item.len();
        self.arrivals += 1;
        let arrival = self.arrivals;
        self.waiting.push(Reverse(Waiting { start, arrival, lane: turn.lane, weight, item: item.into() }));
        Ok(self.waiting.len() == 1)
    }

    /// A lane grows only while it is smaller than the free room, so that a flood leaves room for the others.
    pub(crate) fn has_room(&self, lane: Lane) -> bool {
        !self.is_closed && self.bytes + self.lanes.get(&lane).map_or(0, |backlog| backlog.bytes) < QUEUE_BYTES
    }

    pub(crate) fn take(&mut self) -> Option<Bytes> {
        let (mut items, mut weight) = (Vec::new(), 0);
        while let Some(Reverse(next)) = self.waiting.peek()
            && (items.is_empty() || weight + next.weight <= BATCH_BYTES)
            && let Some(Reverse(next)) = self.waiting.pop()
        {
            if let Entry::Occupied(mut backlog) = self.lanes.entry(next.lane) {
                backlog.get_mut().bytes -= next.item.len();
                if backlog.get().bytes == 0 {
                    backlog.remove();
                }
            }
            self.bytes -= next.item.len();
            (self.now, weight) = (next.start, weight + next.weight);
            items.push(next.item);
        }
        (!items.is_empty()).then(|| items.concat().into())
    }

    /// Items of an earlier term are dropped. Their senders see the view change, and repeat them.
    pub(crate) fn set_term(&mut self, term: Option<u64>) {
        if self.term != term {
            *self = Self { term, disks_full: self.disks_full, refusal: self.refusal.take(), ..Self::default() };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leading() -> Proposals {
        Proposals { term: Some(1), ..Proposals::default() }
    }

    fn push(queue: &mut Proposals, lane: u64, item: &[u8], entries: usize) -> Result<bool> {
        queue.push(item, Proposal::Data, Turn { lane: Lane(lane), after: None, entries })
    }

    #[test]
    fn a_flood_leaves_room_and_the_next_batch_to_others() {
        let (mut queue, run) = (leading(), vec![0; 64 << 10]);
        for flood in 0..3 {
            while push(&mut queue, flood, &run, 1).is_ok() {}
        }
        assert_eq!(queue.take().unwrap().len(), BATCH_BYTES);
        assert_eq!(push(&mut queue, 3, &[1], 1), Ok(false));
        assert!(queue.take().unwrap().contains(&1));
        while queue.take().is_some() {}
        assert_eq!((queue.bytes, queue.lanes.len()), (0, 0));
    }

    #[test]
    fn lanes_share_a_batch_by_entries_and_keep_their_order() {
        let mut queue = leading();
        (0..100).for_each(|_| _ = push(&mut queue, 0, &[0], 512));
        let singles: Vec<u8> = (1..=255).cycle().take(10_000).collect();
        singles.iter().for_each(|single| _ = push(&mut queue, 1, &[*single], 1));
        let batches: Vec<_> = std::iter::from_fn(|| queue.take()).collect();
        let (runs, alone): (Vec<u8>, Vec<u8>) = batches[0].iter().partition(|item| **item == 0);
        assert_eq!((runs.len(), alone.len()), (4, BATCH_ENTRIES / 2));
        assert_eq!(batches.concat().into_iter().filter(|item| *item > 0).collect::<Vec<_>>(), singles);
    }

    #[test]
    fn an_item_waits_for_the_lane_that_it_follows() {
        let mut queue = leading();
        (1..=3).for_each(|pull| _ = push(&mut queue, 0, &[pull], 1_000));
        queue.push(&[4], Proposal::Control, Turn { lane: Lane(1), after: Some(Lane(0)), entries: 1 }).unwrap();
        push(&mut queue, 1, &[5], 1).unwrap();
        assert_eq!(queue.take().unwrap(), [1, 2, 3, 4, 5].as_slice());
    }

    #[test]
    fn an_item_above_the_size_of_a_batch_is_not_starved() {
        let mut queue = leading();
        push(&mut queue, 0, &[0], 1).unwrap();
        push(&mut queue, 1, &vec![1; MAX_ITEM], 1).unwrap();
        assert_eq!(queue.take().unwrap().len(), 1);
        push(&mut queue, 0, &[0], 1).unwrap();
        assert_eq!(queue.take().unwrap().len(), MAX_ITEM);
    }
}
