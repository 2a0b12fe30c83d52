//! Keeps a node reachable that can't be dialled, in a realm too large for connections to all.
//!
//! Such a node stays connected to two members that can be dialled, its *anchors*, and names them in its record. Others
//! ask these for a detour. In a small realm the tag only saves the others the wait for a dial that will fail.
//!
//! The same tags tell the others how well the node is suited to carry their traffic.

use std::net::IpAddr;
use std::time::Duration;

use sinew_membership::{NodeInfo, Tag, Tags, Trait};
use sinew_overlay::{Approach, Nat, OverlayPeer, Rank, Status, client_addresses, is_public_address, is_websocket};
use sinew_wire::PeerId;

use crate::realm::context::Context;

/// Well below the time after which an unused connection is closed.
pub(super) const INTERVAL: Duration = Duration::from_secs(5);

const ANCHORS: usize = 2;

/// What a record says about the ways to its node.
pub(super) fn of(info: &NodeInfo) -> Approach {
    let named = Tag::Anchors.of(info).into_iter().flat_map(|list| list.split(','));
    let anchors = named.take(ANCHORS).filter_map(|id| id.parse().ok()).collect();

    Approach { rank: rank(info), anchors, is_thin: Trait::Thin.is_in(info), clients: client_addresses(&info.data) }
}

pub(crate) fn rank(info: &NodeInfo) -> Rank {
    // Behind a NAT, a public address in the record may be a punched hole, or an IPv6 address behind the same firewall.
    let is_public = match router(info) {
        Some(_) => Trait::Public.is_in(info),
        None => info.mesh.iter().any(|address| is_public_address(address)),
    };

    if Trait::Relay.is_in(info) {
        Rank::Relay
    } else if cannot_be_dialled(info) {
        Rank::Hidden
    } else if is_public {
        Rank::Public
    } else {
        Rank::Local
    }
}

pub(crate) fn router(info: &NodeInfo) -> Option<IpAddr> {
    Tag::Router.of(info)?.parse().ok()
}

/// Brings the tags up to date that say where this node is. Returns whether they have changed.
pub(crate) fn describe_place(context: &Context, status: &Status, tags: &mut Tags) -> bool {
    let router = context.overlay.router().map(|router| router.to_string());
    let mut has_changed = tags.set_trait(Trait::Relay, context.overlay.is_relay());
    has_changed |= tags.set_trait(Trait::Public, router.is_some() && status.nat == Nat::Public);
    has_changed | tags.set(Tag::Router, router)
}

/// Whether the node has said that it cannot be dialled from outside its own network.
pub(crate) fn cannot_be_dialled(info: &NodeInfo) -> bool {
    Tag::Anchors.is_in(info)
}

/// Chooses and publishes this node's anchors. Returns the members to contact: these, and a candidate if one is missing.
pub(super) fn review(context: &Context, turn: usize) -> Vec<PeerId> {
    let peers = context.overlay.peers();
    let is_large = context.overlay.neighbours().is_some();
    let status = context.overlay.status();
    context.tags.send_if_modified(|tags| describe_place(context, &status, tags));

    let is_hidden = is_hidden(&status, &peers, is_large);
    let rank_of = |peer: &PeerId| context.members.get(peer).map(|member| rank(&member.record.load().info));
    let is_open =
        |peer: &PeerId| context.members.get(peer).is_some_and(|member| !cannot_be_dialled(&member.record.load().info));

    // This node probably joined through its oldest peer, which the others then reach too.
    let mut direct: Vec<_> = peers.iter().filter(|peer| is_hidden && peer.direct && is_open(&peer.peer)).collect();
    direct.sort_by_cached_key(|peer| (rank_of(&peer.peer), peer.since));
    let mut anchors: Vec<PeerId> = direct.iter().take(ANCHORS).map(|peer| peer.peer).collect();

    let list = anchors.iter().map(PeerId::to_string).collect::<Vec<_>>().join(",");
    context.tags.send_if_modified(|tags| tags.set(Tag::Anchors, is_hidden.then_some(list)));

    // In a small realm all members stay connected anyway.
    if !is_large {
        return Vec::new();
    }

    // A node that gets out only through a WebSocket would try in vain.
    if is_hidden && anchors.len() < ANCHORS && !peers.iter().any(is_on_websocket) {
        let open: Vec<PeerId> = context.members.list().iter().map(|member| member.peer).filter(is_open).collect();
        anchors.extend(open.get(turn % open.len().max(1)));
    }
    anchors
}

fn is_hidden(status: &Status, peers: &[OverlayPeer], is_large: bool) -> bool {
    let needs_help = is_large && peers.iter().any(|peer| !peer.direct || is_on_websocket(peer));
    status.firewalled || status.nat == Nat::Private || (status.nat == Nat::Unknown && needs_help)
}

pub(crate) fn is_on_websocket(peer: &OverlayPeer) -> bool {
    peer.direct && peer.addresses.first().is_some_and(|address| is_websocket(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rank_of(host: &str, tags: &[&str]) -> Rank {
        let peer = PeerId::from_public_key([1; 32]);
        let data = tags.iter().map(ToString::to_string).collect();
        let mesh = vec![format!("/ip4/{host}/tcp/4500")];
        rank(&NodeInfo { peer, epoch: 1, data, mesh, region: String::new(), features: 0 })
    }

    #[test]
    fn a_record_without_the_new_tags_is_ranked_by_its_addresses() {
        assert_eq!(rank_of("203.0.113.1", &[]), Rank::Public);
        assert_eq!(rank_of("192.168.1.2", &[]), Rank::Local);
        assert_eq!(rank_of("203.0.113.1", &["via="]), Rank::Hidden);
    }

    #[test]
    fn a_node_behind_a_nat_is_public_only_if_it_says_so() {
        assert_eq!(rank_of("203.0.113.1", &["router=203.0.113.1"]), Rank::Local);
        assert_eq!(rank_of("10.0.0.2", &["router=203.0.113.1", "traits=public,"]), Rank::Public);
        assert_eq!(rank_of("10.0.0.2", &["traits=saved-key,relay,"]), Rank::Relay);
    }
}
