//! Notices that a majority of the replicas is behind one router.

use sinew_observe::api::MajoritySite;

use crate::network::Peer;
use crate::shared::Shared;

pub(crate) fn find(shared: &Shared) -> Option<MajoritySite> {
    let replicas = voters(shared);
    let mut locations = shared.locations();
    locations.retain(|location| replicas.iter().any(|peer| peer.node == location.node));

    locations.iter().filter_map(|location| location.router).find_map(|router| {
        let site: Vec<_> = locations.iter().filter(|location| location.router == Some(router)).collect();

        // A server in a cloud often has a NAT of its own.
        let is_one_server = matches!(site[..], [only] if only.is_public);
        if 2 * site.len() <= replicas.len() || is_one_server {
            return None;
        }

        let there = replicas.iter().filter(|peer| site.iter().any(|location| location.node == peer.node));
        let mut nodes: Vec<_> = there.map(|peer| peer.name.clone()).collect();
        nodes.sort();
        Some(MajoritySite { router: Some(router), nodes, replicas: Some(replicas.len()) })
    })
}

/// A node without a replica does not know which replicas vote, so it counts all.
fn voters(shared: &Shared) -> Vec<Peer> {
    if !shared.has_replica() {
        return shared.other_replicas().into_iter().map(|(peer, _)| peer).collect();
    }

    let members = shared.members();
    let voters = members.placements.iter().filter(|it| members.newest_on(it.node).is_some_and(|id| members.votes(id)));
    voters.map(|it| Peer { node: it.node, name: it.name.clone(), up: true }).collect()
}
