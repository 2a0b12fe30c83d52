//! Which members show that a starting node has reached its realm.

use std::net::IpAddr;

use hashbrown::HashSet;
use sinew_membership::{Record, Tag};
use sinew_wire::PeerId;

use crate::nearby::Found;
use crate::parts::JoinParts;

/// The members that are known to run on this host. A program that leaves is a member for longer than it has a note.
#[derive(Debug, Default)]
pub(crate) struct LocalMembers(HashSet<PeerId>);

impl LocalMembers {
    fn update(&mut self, parts: &JoinParts) {
        self.0.retain(|peer| parts.host.member(peer).is_some());
        self.0.extend(parts.config.local_nodes.iter().flat_map(|nodes| nodes.list()));
        self.0.extend(parts.overlay.status().meeting_port.iter().filter_map(|entry| entry.peer));
    }
}

/// Whether the seeds or the invite name another node.
pub(crate) fn expects_realm(parts: &JoinParts) -> bool {
    let seeds = parts.overlay.status().bootstrap;
    let is_own_seed = !seeds.is_empty() && seeds.iter().all(|seed| seed.ourselves);

    let hosts = parts.invitation.hosts();
    let is_invited = (hosts.count > 0 && !hosts.includes_own) || parts.invitation.joining().answering.is_some();
    (parts.config.has_seeds() && !is_own_seed) || is_invited
}

/// Any member will do, except for another program on this host that may be just as far from the realm.
pub(crate) fn has_reached_realm(parts: &JoinParts, local: &mut LocalMembers) -> bool {
    let members = parts.host.members();
    if members.is_empty() || parts.config.local_nodes.is_none() {
        return !members.is_empty();
    }

    local.update(parts);
    let named = named_nodes(parts);
    let leads_to_realm = |member: &Record| {
        if is_joining(member) {
            is_on_another_host(parts, member.peer())
        } else {
            // All invites of a realm lead to the same nodes. But a program may have other seeds than this one, or none.
            !parts.config.has_seeds() || !local.0.contains(&member.peer())
        }
    };
    members.iter().any(|member| named.contains(&member.peer()) || leads_to_realm(member))
}

pub(crate) fn found_nearby(parts: &JoinParts) -> Found {
    let named = named_nodes(parts);
    let members = parts.host.members();

    Found {
        informed_member: members.iter().any(|member| !is_joining(member) || named.contains(&member.peer())),
        candidate: parts.overlay.status().nearby.iter().any(|peer| parts.host.member(peer).is_none()),
    }
}

pub(crate) fn awaits_local_node(parts: &JoinParts) -> bool {
    parts.config.local_nodes.as_ref().is_some_and(|nodes| nodes.are_awaited())
}

/// Whether a node has answered that may become a member.
pub(crate) fn is_answered(parts: &JoinParts) -> bool {
    is_greeting(parts) || parts.invitation.is_answered()
}

/// Whether a connection is open to a node that is neither a member nor refused.
pub(crate) fn is_greeting(parts: &JoinParts) -> bool {
    let peers = parts.overlay.peers();
    let is_decided = |peer| parts.host.member(peer).is_some() || parts.knowledge.borrow().is_refused(peer);
    let decided = peers.iter().filter(|peer| is_decided(&peer.peer));
    parts.overlay.status().connections > decided.map(|peer| peer.addresses.len()).sum()
}

/// The nodes that have answered at the seeds, or at the hosts of the invite.
fn named_nodes(parts: &JoinParts) -> Vec<PeerId> {
    let mut named = parts.invitation.hosts().answered;
    named.extend(parts.overlay.status().bootstrap.iter().filter_map(|seed| seed.peer));
    named
}

fn is_joining(member: &Record) -> bool {
    Tag::Joining.is_in(&member.info)
}

/// Only a connection shows that. The holder of the meeting port has no note, and the notes of other users are private.
fn is_on_another_host(parts: &JoinParts, member: PeerId) -> bool {
    let own: Vec<IpAddr> = parts.overlay.listen_addresses().iter().filter_map(|address| direct_ip(address)).collect();
    let is_here = |address: &String| direct_ip(address).is_some_and(|ip| ip.is_loopback() || own.contains(&ip));

    let peers = parts.overlay.peers();
    peers.iter().any(|peer| peer.peer == member && !peer.addresses.is_empty() && !peer.addresses.iter().any(is_here))
}

/// The IP address in a multiaddress, unless it is that of a relay.
pub fn direct_ip(multiaddress: &str) -> Option<IpAddr> {
    let host = multiaddress.split('/').nth(2).filter(|_| !multiaddress.contains("/p2p-circuit"))?;
    host.parse().ok()
}
