//! Identifiers of calls and their attempts.

const STRIPE_BITS: u32 = 8;
pub(crate) const SLOT_BITS: u32 = 20;
const GENERATION_BITS: u32 = 28;

pub(crate) const MAX_STRIPES: usize = 1 << STRIPE_BITS;

/// A call's position in the call table. An id repeats only after its slot has been reused 2^28 times.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct CallId(u64);

impl CallId {
    pub(crate) const fn new(generation: u32, slot: u32, stripe: usize) -> Self {
        let generation = (generation as u64) & ((1 << GENERATION_BITS) - 1);
        Self(generation << (SLOT_BITS + STRIPE_BITS) | (slot as u64) << STRIPE_BITS | stripe as u64)
    }

    pub(crate) const fn attempt(self, index: u8) -> Attempt {
        Attempt { call: self, index }
    }

    pub(crate) const fn stripe(self) -> usize {
        (self.0 & ((1 << STRIPE_BITS) - 1)) as usize
    }

    pub(crate) const fn slot(self) -> u32 {
        (self.0 >> STRIPE_BITS & ((1 << SLOT_BITS) - 1)) as u32
    }
}

/// One attempt to execute a call. Each retry has the next index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Attempt {
    pub(crate) call: CallId,
    pub(crate) index: u8,
}

impl Attempt {
    /// The call number used on the link to the provider.
    pub(crate) const fn number(self) -> u64 {
        self.call.0 << 8 | self.index as u64
    }

    pub(crate) const fn next(self) -> Self {
        self.call.attempt(self.index.wrapping_add(1))
    }

    pub(crate) const fn of_number(number: u64) -> Self {
        CallId(number >> 8).attempt(number as u8)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_call_number_encodes_the_call_and_the_attempt(
            generation in 0..1_u32 << GENERATION_BITS, slot in 0..1_u32 << SLOT_BITS, stripe in 0..MAX_STRIPES,
            attempt: u8,
        ) {
            let id = CallId::new(generation, slot, stripe);
            prop_assert_eq!((id.slot(), id.stripe()), (slot, stripe));
            prop_assert_eq!(Attempt::of_number(id.attempt(attempt).number()), Attempt { call: id, index: attempt });
        }
    }
}
