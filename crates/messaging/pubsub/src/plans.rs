//! Lets the topics that have the same subscribers share one plan, so that a new topic costs only a match.

use std::hash::BuildHasher;
use std::sync::{Arc, Weak};

use hashbrown::DefaultHashBuilder;

use crate::route::{Plan, PlanKey};

/// A new plan replaces the one in its slot, which is then built again for its next new topic.
const SLOTS: usize = 256;

/// An index of one shard's plans. The routes own them, so the limits of the route cache hold for them too.
#[derive(Debug)]
pub(crate) struct Plans {
    slots: Vec<Weak<Plan>>,
    hasher: DefaultHashBuilder,
    /// Keeps a plan alive whose routes are not cached, such as those of an inbox.
    newest: Option<Arc<Plan>>,
}

impl Plans {
    pub(crate) fn new() -> Self {
        Self {
            slots: std::iter::repeat_with(Weak::new).take(SLOTS).collect(),
            hasher: DefaultHashBuilder::default(),
            newest: None,
        }
    }

    /// The current plan for these subscribers, if there is one.
    pub(crate) fn get(&self, key: &PlanKey) -> Option<Arc<Plan>> {
        self.slots[self.slot(key)].upgrade().filter(|plan| plan.key.as_ref() == Some(key) && plan.is_current())
    }

    pub(crate) fn insert(&mut self, plan: &Arc<Plan>) {
        let Some(slot) = plan.key.as_ref().map(|key| self.slot(key)) else { return };
        self.slots[slot] = Arc::downgrade(plan);
        self.newest = Some(Arc::clone(plan));
    }

    fn slot(&self, key: &PlanKey) -> usize {
        self.hasher.hash_one(key) as usize % SLOTS
    }
}
