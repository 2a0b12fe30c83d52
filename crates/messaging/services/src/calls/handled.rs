//! What a call to all has dealt with, so that each provider has one outcome, even one that moves or restarts.
//!
//! The call takes the providers in rounds, because some nodes list theirs late. A later round takes only providers of
//! nodes that the call is still waiting for, and none that may be a called one after its restart.

use std::time::{Duration, Instant};

use hashbrown::{HashMap, HashSet};
use sinew_wire::PeerId;

use crate::calls::directory::Directory;
use crate::find::{Provider, Providers};

/// A provider seems younger than it is by the time that its listing has travelled.
const TRANSIT: Duration = Duration::from_secs(1);

/// The providers and nodes that were called, or have got a failed answer.
#[derive(Debug)]
pub(crate) struct Handled {
    node: PeerId,
    /// The time of the first round.
    begun: Instant,
    /// The nodes that the last round has waited for. `None` in the first round.
    awaited: Option<Vec<PeerId>>,
    /// The nodes that have listed providers.
    listed: HashSet<PeerId>,
    /// The nodes that have had their outcome. What they list after a restart is no part of this call.
    closed: HashSet<PeerId>,
    /// The ids of the providers' clients, and their instance numbers, which stay the same on another node.
    clients: HashSet<(PeerId, u64)>,
    keys: HashSet<PeerId>,
    instances: HashSet<u64>,
    /// The instance numbers of the clients that a drain has sent away.
    moved: HashSet<u64>,
}

impl Handled {
    pub(crate) fn new(node: PeerId, begun: Instant) -> Self {
        Self {
            node,
            begun,
            awaited: None,
            listed: HashSet::new(),
            closed: HashSet::new(),
            clients: HashSet::new(),
            keys: HashSet::new(),
            instances: HashSet::new(),
            moved: HashSet::new(),
        }
    }

    /// The nodes that the call waits for.
    pub(crate) fn awaited(&self) -> &[PeerId] {
        self.awaited.as_deref().unwrap_or_default()
    }

    /// Adds the providers of a set that belong to the call, and returns them. Each moving provider that is still missing
    /// adds its former node to `awaited`.
    ///
    /// The second list has those that must fail instead. They have the id of a called provider, and have been announced
    /// or updated since the call began. So they may be that provider after a restart, or another one with its login.
    pub(crate) fn add<'a>(
        &mut self,
        set: &'a Providers,
        (directory, name): (&dyn Directory, &str),
        awaited: &mut Vec<PeerId>,
    ) -> (Vec<&'a Provider>, Vec<&'a Provider>) {
        let moving = directory.moving(name);
        self.moved.extend(moving.iter().map(|(_, client)| *client));

        let is_open = |one: &&Provider| match self.moved.contains(&one.instance) {
            true => !self.instances.contains(&one.instance),
            false => self.expects(&one.node) && !self.clients.contains(&(one.provider, one.instance)),
        };
        let mut new = at_their_latest_nodes(set.instances.iter().filter(is_open).collect());
        let nodes: Vec<_> = new.iter().map(|one| one.node).collect();

        let mut doubtful = Vec::new();
        if self.awaited.is_some() && !new.is_empty() {
            let announced = directory.announced_since(name, self.begun);
            let announced = |one: &Provider| {
                announced.get(&(one.node, one.id)).copied().filter(|_| !self.moved.contains(&one.instance))
            };

            // An update makes a provider seem new too. So age excludes only one whose node has listed others before.
            new.retain(|one| {
                !self.listed.contains(&one.node) || announced(one).is_none_or(|at| at <= self.begun + TRANSIT)
            });
            (doubtful, new) =
                new.into_iter().partition(|one| announced(one).is_some() && self.keys.contains(&one.provider));
        }

        self.listed.extend(nodes);
        for one in new.iter().chain(&doubtful) {
            self.clients.insert((one.provider, one.instance));
            self.keys.insert(one.provider);
            self.instances.insert(one.instance);
        }
        awaited.extend(self.missing(&moving));
        (new, doubtful)
    }

    /// Ends a round. Of the nodes that are `unseen` or `awaited`, it leaves those that have had no outcome, and that
    /// have not come up after the call began.
    pub(crate) fn end_round(&mut self, unseen: &mut Vec<PeerId>, awaited: &mut Vec<PeerId>) {
        unseen.retain(|node| self.expects(node) && self.closed.insert(*node));
        awaited.retain(|node| self.expects(node));

        // A node that was paused may have an old listing of any member.
        if !awaited.contains(&self.node) {
            self.closed.extend(self.listed.iter().filter(|node| !awaited.contains(node)));
        }
        self.awaited = Some(awaited.clone());
    }

    /// While this node itself is awaited, any member may be older than the call.
    fn expects(&self, node: &PeerId) -> bool {
        let is_awaited = |awaited: &Vec<PeerId>| awaited.contains(node) || awaited.contains(&self.node);
        !self.closed.contains(node) && self.awaited.as_ref().is_none_or(is_awaited)
    }

    /// The former nodes of those `moving` providers that have not been handled.
    pub(crate) fn missing(&self, moving: &[(PeerId, u64)]) -> impl Iterator<Item = PeerId> {
        moving.iter().filter(|(_, client)| !self.instances.contains(client)).map(|(node, _)| *node)
    }
}

/// A client that has reconnected may still be listed at its former node. The pages of a listing may overlap too.
fn at_their_latest_nodes(mut providers: Vec<&Provider>) -> Vec<&Provider> {
    let mut latest = HashMap::new();
    for one in &providers {
        let known = latest.entry((one.provider, one.instance)).or_insert(*one);
        if one.version > known.version {
            *known = one;
        }
    }

    let mut ids = HashSet::new();
    providers.retain(|one| {
        let latest = latest[&(one.provider, one.instance)];
        (one.node == latest.node || one.version == latest.version) && ids.insert((one.node, one.id))
    });
    providers
}
