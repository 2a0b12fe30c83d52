//! The members through which this node spreads something that not every member passes on.

use sinew_membership::{Tag, neighbours_among};
use sinew_wire::PeerId;

use super::Mesh;

impl Mesh {
    /// The live members, in the order in which they have started.
    pub fn members_by_age(&self) -> Vec<PeerId> {
        let mut records = self.records();
        records.sort_unstable_by_key(|record| record.info.epoch);

        records.iter().map(|record| record.peer()).collect()
    }

    /// This node's neighbours, and the members behind each neighbour that has the tag `unless`.
    /// `None` in a small realm, where all members are neighbours.
    pub fn neighbours_up_to(&self, unless: Tag) -> Option<Vec<PeerId>> {
        let records = self.is_large().then(|| self.records())?;
        let members = records.iter().map(|record| (record.peer(), !unless.is_in(&record.info)));
        Some(neighbours_among(self.pubsub.node(), &members.collect::<Vec<_>>()))
    }
}
