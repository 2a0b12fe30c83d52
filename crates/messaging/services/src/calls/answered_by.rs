//! The providers of a procedure as a caller learns of them, encoded once for all their calls.

use std::sync::Arc;

use sinew_wire::call::Answerer;

use crate::choice::{Balancer, InstanceId, Pick};
use crate::find::Provider;

/// The encoded [`Answerer`] of each listed provider, by the balancer's slots.
#[derive(Debug, Default)]
pub(crate) struct Answerers(Vec<Option<Arc<[u8]>>>);

impl Answerers {
    pub(crate) fn new(providers: &[&Provider], balancer: &Balancer) -> Self {
        let mut by_slot = Vec::new();
        for one in providers {
            let Some(slot) = balancer.slot(&InstanceId { node: one.node, id: one.id }) else { continue };
            let encoded = Answerer::encode(one.provider, one.instance, one.release.as_deref().unwrap_or_default());

            by_slot.resize(by_slot.len().max(slot as usize + 1), None);
            by_slot[slot as usize] = Some(encoded.into());
        }
        Self(by_slot)
    }

    pub(crate) fn of(&self, pick: &Pick) -> Option<Arc<[u8]>> {
        self.0.get(pick.slot as usize)?.clone()
    }
}
