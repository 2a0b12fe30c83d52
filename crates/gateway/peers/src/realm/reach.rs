//! Which members show that a starting node has reached its realm.

use std::net::IpAddr;

use hashbrown::HashSet;
use sinew_membership::tags;
use sinew_wire::PeerId;

use crate::realm::context::Context;
use crate::realm::member::Member;
use crate::realm::search::Found;

/// The members that are known to run on this host. A program that leaves is a member for longer than it has a note.
#[derive(Debug, Default)]
pub(super) struct LocalMembers(HashSet<PeerId>);

impl LocalMembers {
    fn update(&mut self, context: &Context) {
        self.0.retain(|peer| context.members.get(peer).is_some());
        self.0.extend(context.config.local_nodes.iter().flat_map(|nodes| nodes.list()));
        self.0.extend(context.overlay.status().meeting_port.iter().filter_map(|entry| entry.peer));
    }
}

/// Whether the seeds or the invite name another node.
pub(super) fn expects_realm(context: &Context) -> bool {
    let seeds = context.overlay.status().bootstrap;
    let is_own_seed = !seeds.is_empty() && seeds.iter().all(|seed| seed.ourselves);

    let hosts = context.config.access.invite_hosts();
    let is_invited = (hosts.count > 0 && !hosts.includes_own) || context.config.access.joining().answering.is_some();
    (context.config.has_seeds && !is_own_seed) || is_invited
}

/// Any member will do, except for another program on this host that may be just as far from the realm.
pub(super) fn has_reached_realm(context: &Context, local: &mut LocalMembers) -> bool {
    let members = context.members.list();
    if members.is_empty() || context.config.local_nodes.is_none() {
        return !members.is_empty();
    }

    local.update(context);
    let named = named_nodes(context);
    let leads_to_realm = |member: &Member| {
        if is_joining(member) {
            is_on_another_host(context, member.peer)
        } else {
            // All invites of a realm lead to the same nodes. But a program may have other seeds than this one, or none.
            !context.config.has_seeds || !local.0.contains(&member.peer)
        }
    };
    members.iter().any(|member| named.contains(&member.peer) || leads_to_realm(member))
}

pub(super) fn found_nearby(context: &Context) -> Found {
    let named = named_nodes(context);
    let members = context.members.list();

    Found {
        informed_member: members.iter().any(|member| !is_joining(member) || named.contains(&member.peer)),
        candidate: context.overlay.status().nearby.iter().any(|peer| context.members.get(peer).is_none()),
    }
}

/// The nodes that have answered at the seeds, or at the hosts of the invite.
fn named_nodes(context: &Context) -> Vec<PeerId> {
    let mut named = context.config.access.invite_hosts().answered;
    named.extend(context.overlay.status().bootstrap.iter().filter_map(|seed| seed.peer));
    named
}

fn is_joining(member: &Member) -> bool {
    tags::get(&member.record.load().info, tags::JOINING).is_some()
}

/// Only a connection shows that. The holder of the meeting port has no note, and the notes of other users are private.
fn is_on_another_host(context: &Context, member: PeerId) -> bool {
    let own: Vec<IpAddr> = context.overlay.listen_addresses().iter().filter_map(|address| direct_ip(address)).collect();
    let is_here = |address: &String| direct_ip(address).is_some_and(|ip| ip.is_loopback() || own.contains(&ip));

    let peers = context.overlay.peers();
    peers.iter().any(|peer| peer.peer == member && !peer.addresses.is_empty() && !peer.addresses.iter().any(is_here))
}

fn direct_ip(multiaddress: &str) -> Option<IpAddr> {
    let host = multiaddress.split('/').nth(2).filter(|_| !multiaddress.contains("/p2p-circuit"))?;
    host.parse().ok()
}
