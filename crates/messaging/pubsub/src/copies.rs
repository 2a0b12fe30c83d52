//! Combines the shares of queue groups into as few copies per node as possible.

use std::sync::Arc;

use sinew_core::Batch;
use sinew_wire::forward::{GroupList, MAX_GROUPS};

use crate::group::GroupNode;
use crate::node::Remote;
use crate::node_queue::Forwarded;
use crate::reach::Recipients;
use crate::route::Route;
use crate::run::Slice;

/// The shares of one run that queue groups have assigned to other nodes. A node that gets the whole run gets a single
/// copy for all of its recipients.
#[derive(Debug, Default)]
pub(crate) struct NodeShares(Vec<Share>);

/// Consecutive messages of a run for one group on one node.
#[derive(Debug)]
struct Share {
    /// Index of the node in the route.
    at: usize,
    /// Index of the group in the route.
    group: usize,
    forwarded: Forwarded,
}

impl NodeShares {
    pub(crate) fn add(&mut self, group: usize, remote: &GroupNode, slice: Slice) {
        let slice = match self.0.iter_mut().rev().find(|share| share.at == remote.at && share.group == group) {
            Some(known) => match known.forwarded.slice.join(slice) {
                Ok(()) => return,
                Err(slice) => slice,
            },
            None => slice,
        };
        let forwarded = Forwarded::new(slice, Arc::clone(&remote.to));
        self.0.push(Share { at: remote.at, group, forwarded });
    }

    /// All copies of the run for all nodes of the route.
    pub(crate) fn copies<'p>(self, route: &'p Route, whole: &Slice) -> Vec<(&'p Arc<Remote>, Forwarded)> {
        let mut copies = Vec::with_capacity(route.remotes.len() + self.0.len());
        let is_whole = |share: &Share| share.forwarded.slice.messages() == whole.messages();
        for (at, node) in route.remotes.iter().enumerate() {
            if self.0.is_empty() {
                copies
                    .extend(node.direct.iter().map(|to| (&node.remote, Forwarded::new(whole.clone(), Arc::clone(to)))));
                continue;
            }
            let here = || self.0.iter().filter(|share| share.at == at);
            let groups: Vec<&Recipients> = here().filter(|share| is_whole(share)).map(|s| &*s.forwarded.to).collect();
            for to in merge(node.direct.as_ref(), &groups) {
                copies.push((&node.remote, Forwarded::new(whole.clone(), to)));
            }
            let parts = here().filter(|share| !is_whole(share));
            copies.extend(parts.map(|share| (&node.remote, share.forwarded.clone())));
        }
        copies
    }
}

/// Merges the recipients on one node that get the same messages: `direct` subscriptions and queue `groups`. Returns
/// several sets if there are more groups than one frame can name.
fn merge(mut direct: Option<&Arc<Recipients>>, groups: &[&Recipients]) -> Vec<Arc<Recipients>> {
    if groups.is_empty() {
        return direct.cloned().into_iter().collect();
    }
    let chunk = |groups: &[&Recipients]| {
        let names = groups.iter().flat_map(|to| to.groups.as_groups().iter());
        let direct = direct.take();
        let all = direct.map(|to| &**to).into_iter().chain(groups.iter().copied());
        Arc::new(Recipients {
            direct: direct.map_or(0, |to| to.direct),
            groups: GroupList::new(names).unwrap_or_default(),
            waits: true,
            listeners: all.flat_map(|to| to.listeners.iter().cloned()).collect(),
            known: groups.first().map_or(0, |to| to.known),
        })
    };
    groups.chunks(MAX_GROUPS).map(chunk).collect()
}
