//! What a provider's node knows of a call's sticky key.

use std::num::NonZeroU16;

use sinew_wire::call::{ENDLESS, Flags, Request, Strategy};

use crate::calls::link::CallLink;
use crate::choice::hash_key;

/// A short hash of a sticky key. Between nodes it travels in [`Request::answers`]. Keys that collide only keep their
/// order, as if they were one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyHash(NonZeroU16);

impl KeyHash {
    /// Stands for every key that the caller's node could not pass on.
    pub(crate) const UNKNOWN: Self = Self(NonZeroU16::MIN);

    /// `None` if the call is not sticky.
    pub(crate) fn of_request(link: &CallLink, request: &Request<'_>) -> Option<Self> {
        let is_sticky = request.strategy == Strategy::Sticky;
        if link.is_client() {
            return (is_sticky && !request.flags.contains(Flags::INSTANCE)).then(|| Self::of(request.key));
        }
        if !request.is_endless() {
            return NonZeroU16::new(request.answers).map(Self);
        }

        // A node names the strategy only if the call is movable.
        (is_sticky || !request.flags.contains(Flags::MOVABLE)).then_some(Self::UNKNOWN)
    }

    /// Is above [`Self::UNKNOWN`] and below [`ENDLESS`].
    pub(crate) fn of(key: &[u8]) -> Self {
        let offset = hash_key(key) % u64::from(ENDLESS - 2);
        Self(Self::UNKNOWN.0.saturating_add(offset as u16 + 1))
    }

    pub(crate) const fn get(self) -> u16 {
        self.0.get()
    }
}
