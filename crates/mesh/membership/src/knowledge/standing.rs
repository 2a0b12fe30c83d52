//! Whether this node has met its realm.

use std::time::Instant;

use super::facts::{Knowledge, Standing};
use super::member::{Loss, Source};

/// What the search for other nodes has shown so far.
#[derive(Debug, Clone, Copy, Default)]
pub struct Outlook {
    /// The seeds or the invite name another node, and no member leads there.
    pub lacks_realm: bool,
    /// Another program on this host is running and is no member yet, or the search by multicast DNS is not over.
    pub lacks_nearby_node: bool,
    /// A member has yet to say which nodes are unreachable.
    pub awaits_report: bool,
    /// Until when silent hosts of the invite are a reason for doubt.
    pub doubt_until: Option<Instant>,
}

impl Knowledge {
    /// The standing that was last [set](Self::set_standing).
    pub const fn standing(&self) -> Standing {
        self.standing
    }

    /// Whether this node has met its realm, and is not cut off from it.
    pub const fn is_in_contact(&self) -> bool {
        matches!(self.standing, Standing::Met) && !self.is_cut_off()
    }

    /// Makes the result of [`Self::judge`] the standing that all results go by.
    pub const fn set_standing(&mut self, standing: Standing) {
        self.standing = standing;
    }

    /// The standing that follows from the members and the search.
    pub fn judge(&self, outlook: Outlook, now: Instant) -> Standing {
        let is_alone = self.up.is_empty();

        if outlook.lacks_realm || (outlook.lacks_nearby_node && is_alone) {
            Standing::Searching
        } else if outlook.lacks_nearby_node || outlook.awaits_report || self.is_learning(now) {
            Standing::CatchingUp
        } else if is_alone && self.counted_losses().any(|loss| matches!(loss.source, Source::Memory | Source::Refusal))
        {
            Standing::Rejoining
        } else {
            outlook.doubt_until.filter(|_| is_alone).map_or(Standing::Met, Standing::MayBeCutOff)
        }
    }

    fn is_learning(&self, now: Instant) -> bool {
        // If most members have failed before their state arrived, this node was probably cut off while it joined.
        let is_unread = |loss: &&Loss| loss.source == Source::Failure && loss.counts_for_all(now);
        let has_missed_most = self.lost.values().filter(is_unread).count() > self.up.len();

        self.requests.is_learning || !self.arriving.is_empty() || has_missed_most
    }
}
