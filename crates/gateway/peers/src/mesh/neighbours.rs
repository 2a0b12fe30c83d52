//! The members through which this node spreads something that not every member passes on.

use sinew_membership::neighbours_among;
use sinew_wire::{Features, PeerId};

use super::Mesh;
use crate::realm::tags;

impl Mesh {
    /// The live members and their features, in the order in which the members have started.
    pub fn members_features(&self) -> Vec<(PeerId, Features)> {
        let mut records = self.records();
        records.sort_unstable_by_key(|record| record.info.epoch);

        records.iter().map(|record| (record.peer(), Features(record.info.features))).collect()
    }

    /// This node's neighbours, and the members behind each neighbour that lacks the features or has the tag `unless`.
    /// `None` in a small realm, where all members are neighbours.
    pub fn neighbours_up_to(&self, features: Features, unless: &str) -> Option<Vec<PeerId>> {
        let records = self.is_large().then(|| self.records())?;
        let members = records.iter().map(|record| {
            let has_features = Features(record.info.features).contains(features);
            (record.peer(), has_features && tags::get(&record.info, unless).is_none())
        });
        Some(neighbours_among(self.pubsub.node(), &members.collect::<Vec<_>>()))
    }
}
