//! What the receiving side of a copy remembers of each history that it has copied from.

use sinew_wire::codec;
use sinew_wire::stream::{Held, MAX_EPOCHS, Place, Position, Receipt};

fn is_same_epoch(a: Place, b: Place) -> bool {
    a.epoch == b.epoch && (a.epoch != 0 || Position { seq: b.position.seq, ..a.position } == b.position)
}

#[derive(Debug, Default)]
pub(crate) struct Receipts(pub(crate) Held);

impl Receipts {
    /// `position` is that of the copy. In old logs, `CopyStep::Store` has moved it without a receipt.
    pub(crate) fn load(stored: Option<Vec<u8>>, position: Option<Position>) -> Self {
        let Some(position) = position else { return Self::default() };

        let mut this = Self(stored.and_then(|stored| codec::decode(&stored).ok()).unwrap_or_default());
        if this.0.place.is_none_or(|place| place.position != position) {
            this.0.missed = None;
            this.reach(position.into());
        }
        this
    }

    /// Whether `target` has the message `seq` of an epoch, and up to which number the answer is the same.
    pub(crate) fn has(&self, target: u64, epoch: u64, seq: u64) -> (bool, u64) {
        let own = self.0.receipts.iter().filter(|it| it.target == target && it.last.epoch == epoch && !it.is_removed);
        match own.filter(|it| it.last.position.seq >= seq).min_by_key(|it| it.first) {
            Some(receipt) if receipt.first <= seq => (true, receipt.last.position.seq),
            Some(receipt) => (false, receipt.first - 1),
            None => (false, u64::MAX),
        }
    }

    /// Notes that `target` has stored messages.
    pub(crate) fn add(&mut self, target: u64, mut first: u64, last: Place) {
        let receipts = self.0.receipts.iter().enumerate();
        let before = receipts.filter(|(_, it)| it.last.epoch == last.epoch && it.last.position.seq < first);

        // A receipt must not grow across messages that only a removed stream has had.
        let previous = before
            .filter(|(_, it)| it.target == target || it.is_removed)
            .max_by_key(|(_, it)| (it.last.position.seq, !it.is_removed));
        if let Some((at, Receipt { is_removed: false, .. })) = previous {
            first = self.0.receipts.remove(at).first;
        }
        self.push(Receipt { first, last, target, is_removed: false });
    }

    /// If `target` was just refilled with the value `seq`, it needs the later ones again. Or that one would be current.
    pub(crate) fn void_after(&mut self, target: u64, epoch: u64, seq: u64) {
        let receipts = &mut self.0.receipts;
        if receipts.iter().any(|it| it.is_removed && it.last.epoch == epoch && it.last.position.seq >= seq) {
            receipts.iter_mut().filter(|it| it.target == target && it.first > seq).for_each(|it| it.is_removed = true);
        }
    }

    /// Notes the end of a page. Without an epoch it replaces a later number, which the source will give again.
    pub(crate) fn reach(&mut self, place: Place) {
        self.0.place = Some(place);

        let seq = place.position.seq;
        let receipts = &mut self.0.receipts;
        receipts.retain(|it| {
            it.target != 0 || !is_same_epoch(it.last, place) || (it.last.position.seq > seq && place.epoch != 0)
        });
        if !receipts.iter().any(|it| is_same_epoch(it.last, place) && it.last.position.seq >= seq) {
            self.push(Receipt { first: seq, last: place, target: 0, is_removed: false });
        }
    }

    fn push(&mut self, receipt: Receipt) {
        let receipts = &mut self.0.receipts;
        if receipts.len() >= MAX_EPOCHS {
            // The last receipt of a device stays, however often its spare starts.
            let born = |receipt: &Receipt| receipt.last.position.born;
            let has_successor = |at: &usize| receipts[at + 1..].iter().any(|later| born(later) == born(&receipts[*at]));
            let oldest = (0..MAX_EPOCHS / 2).find(has_successor).unwrap_or(0);
            receipts.remove(oldest);
        }
        receipts.push(receipt);
    }
}
