//! The slots in which another node collects the [pieces](sinew_wire::piece) of this node's runs.

use sinew_wire::piece::SLOTS;

use crate::node_queue::Forwarded;

const _: () = assert!(SLOTS == u64::BITS as usize);

/// Each field has a bit for each slot.
#[derive(Debug, Default)]
pub(super) struct Slots {
    taken: u64,
    ever_taken: u64,
    /// The other node has yet to be told to empty these.
    abandoned: u64,
}

impl Slots {
    /// `None` if all are taken.
    pub(super) fn take(&mut self) -> Option<u8> {
        let slot = self.taken.trailing_ones();
        let bit = 1_u64.checked_shl(slot)?;
        self.taken |= bit;
        self.ever_taken |= bit;
        self.abandoned &= !bit;
        Some(slot as u8)
    }

    /// Frees the slot of a run that is complete.
    pub(super) const fn release(&mut self, slot: u8) {
        self.taken &= !(1 << slot);
    }

    /// Frees the slot of a dropped run, if it has one.
    pub(super) const fn abandon(&mut self, item: &Forwarded) {
        if item.has_started() {
            self.release(item.slot);
            self.abandoned |= 1 << item.slot;
        }
    }

    /// Frees all slots, when it is unknown which frames have arrived.
    pub(super) const fn abandon_all(&mut self) {
        self.taken = 0;
        self.abandoned = self.ever_taken;
    }

    pub(super) const fn has_abandoned(&self) -> bool {
        self.abandoned != 0
    }

    /// The next slot that the other node must be told to empty.
    #[inline]
    pub(super) fn next_abandoned(&mut self) -> Option<u8> {
        let slot = self.abandoned.trailing_zeros();
        self.abandoned &= !1_u64.checked_shl(slot)?;
        Some(slot as u8)
    }
}
