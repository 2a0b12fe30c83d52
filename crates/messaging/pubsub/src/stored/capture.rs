//! The leader's subscriptions to the topics of streams.
//!
//! To other realms, a *capture* is an ordinary subscription with policy `block`. The nodes of this realm write to the
//! stream themselves and leave the capture out. They know it by a *mark*, which is announced beside the pattern.
//! Without room for the mark's name, they send the leader needless copies.

use crate::reach::NodeInterest;

/// When a stream's publishers get their acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Acknowledge {
    /// Without waiting for the store. The stream has opted out.
    AtOnce,
    /// Once the message is stored.
    WhenStored,
}

/// Says that one of a node's subscriptions to a pattern is a capture.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Mark {
    /// How many direct subscriptions the pattern has. Mark and pattern arrive one after the other, and belong together
    /// only if they agree in this.
    pub(crate) direct: u32,
    pub(crate) acknowledge: Acknowledge,
}

impl Mark {
    pub(crate) fn encode(self) -> NodeInterest {
        let blocking = u32::from(self.acknowledge == Acknowledge::WhenStored);
        NodeInterest { direct: self.direct, blocking, groups: Vec::new() }
    }

    pub(crate) const fn decode(interest: &NodeInterest) -> Self {
        let acknowledge = if interest.blocking > 0 { Acknowledge::WhenStored } else { Acknowledge::AtOnce };
        Self { direct: interest.direct, acknowledge }
    }
}
