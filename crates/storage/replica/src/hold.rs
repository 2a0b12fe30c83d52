//! Why a realm without a running store must not create one. A node tells the members of its own reason in a tag.

use std::fmt;

use crate::network::Tag;
use crate::shared::{Phase, Shared};

/// A node's reason against a new store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    /// It has `store.expected = restore`, and sees no replica.
    Restore,
    /// It has the files of a replica, and cannot tell of which log.
    Unreadable,
}

impl Reason {
    pub(crate) fn of(shared: &Shared) -> Option<Self> {
        let sees_replica = || shared.other_replicas().iter().any(|(peer, _)| peer.up);
        match shared.phase() {
            Phase::Absent if shared.config.expects_backup && !sees_replica() => Some(Self::Restore),
            Phase::Stopped(_) if shared.log_id().is_none() => Some(Self::Unreadable),
            _ => None,
        }
    }

    pub(crate) const fn tag(self) -> &'static str {
        match self {
            Self::Restore => "restore",
            Self::Unreadable => "unreadable",
        }
    }

    fn from_tag(tag: &str) -> Option<Self> {
        [Self::Restore, Self::Unreadable].into_iter().find(|reason| reason.tag() == tag)
    }
}

/// A reason, and the name of the node that has it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Hold {
    pub(crate) reason: Reason,
    pub(crate) node: String,
}

impl Hold {
    /// Of this node or a member that is up. A restore comes first.
    pub(crate) fn find(shared: &Shared) -> Option<Self> {
        let own = Reason::of(shared).map(|reason| Self { reason, node: shared.config.name.clone() });

        let tagged = shared.network.iter().flat_map(|network| network.tagged(Tag::Hold)).filter(|(peer, _)| peer.up);
        let others = tagged.filter_map(|(peer, tag)| Some(Self { reason: Reason::from_tag(&tag)?, node: peer.name }));
        own.into_iter().chain(others).min()
    }

    /// Like [`Self::find`], but only for a restore.
    pub(crate) fn restore(shared: &Shared) -> Option<Self> {
        Self::find(shared).filter(|hold| hold.reason == Reason::Restore)
    }
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = &self.node;
        match self.reason {
            Reason::Restore => write!(
                f,
                "node {node} waits for a backup to be restored, because it has `store.expected = restore`. Start one \
                 node with the backup's `store` directory, and run `sinew store recover --force` there"
            ),
            Reason::Unreadable => write!(
                f,
                "node {node} cannot use the files of its replica, so no store is created. `sinew check` on that node \
                 says what to do"
            ),
        }
    }
}
