//! What a node without members knows of the realm that has invited it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_wire::PeerId;

/// Empty for a node that has members, or that may be its realm's first.
#[derive(Debug, Clone, Default)]
pub struct Joining {
    /// The hosts of the invite, until this node has had a member or has found itself among them.
    pub hosts: Vec<String>,
    /// The client address of a node of the realm that answers, but has not become a member.
    pub answering: Option<String>,
    /// What came of each address: of the mesh addresses of the node that is `answering`, or else of the invite's hosts.
    pub tried: Vec<String>,
}

/// What a node knows of the hosts of its invite, with or without members.
#[derive(Debug, Clone, Default)]
pub struct InviteHosts {
    /// How many the invite names.
    pub count: usize,
    /// The addresses at which no node has answered since the start.
    pub silent: Vec<String>,
    /// The nodes that have answered at the others.
    pub answered: Vec<PeerId>,
    /// Whether this node is one of them.
    pub includes_own: bool,
}

/// The introductions on the overlay and at client listeners, which take seconds on a slow link.
#[derive(Debug, Default)]
pub struct Introducing {
    /// Each running introduction to a node holds a clone.
    pub running: Arc<()>,
    /// When two nodes last admitted each other.
    pub last_success: Option<Instant>,
}

impl Introducing {
    /// The overlay reports the connection of an admitted node within this time.
    const HANDOVER: Duration = Duration::from_secs(1);

    /// Whether one is running, or has just succeeded.
    pub fn is_under_way(&self) -> bool {
        Arc::strong_count(&self.running) > 1 || self.last_success.is_some_and(|at| at.elapsed() < Self::HANDOVER)
    }
}

impl Joining {
    /// Why the node is not part of its realm, or no longer.
    pub fn problem(&self) -> Option<String> {
        let tried = self.tried.join("; ");

        match &self.answering {
            Some(address) if tried.is_empty() => {
                Some(format!("the node at {address} answers, but not on its mesh port"))
            }
            Some(address) => Some(format!("the node at {address} answers, but not on its mesh port: {tried}")),
            None if !tried.is_empty() => Some(format!("no host of the invite leads to the realm: {tried}")),
            None if self.hosts.is_empty() => None,
            None => Some(format!("no host of the invite leads to the realm: {}", self.hosts.join(", "))),
        }
    }
}
