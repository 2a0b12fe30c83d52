//! What has come of a node's bootstrap addresses and of the hosts of its invite.

use std::collections::BTreeSet;
use std::sync::Arc;

use sinew_membership::Record;
use sinew_membership::knowledge::Standing;
use sinew_membership::view::Addresses;
use sinew_overlay::BootstrapStatus;

use crate::invitation::InviteHosts;
use crate::parts::JoinParts;

/// Stands for the addresses that an invite lacks.
const UNNAMED_REALM: &str = "the hosts of the realm, which the invite does not name";

/// A node is often listed for both QUIC and TCP, and one answer is enough.
pub fn place(address: &str) -> String {
    let without_id = address.split_once("/p2p/").map_or(address, |(address, _)| address);
    without_id.replace("/udp/", "/tcp/").replace("/quic-v1", "")
}

/// The bootstrap addresses that have not answered, and are not among those of the `members`.
pub fn silent_addresses<'a>(
    bootstrap: &'a [BootstrapStatus],
    members: impl IntoIterator<Item = &'a String>,
) -> Vec<String> {
    let reached = bootstrap.iter().filter(|entry| entry.peer.is_some() || entry.ourselves);
    let answered: Vec<_> = reached.map(|entry| &entry.address).chain(members).map(|address| place(address)).collect();
    let addresses = bootstrap.iter().map(|entry| &entry.address);
    addresses.filter(|address| !answered.contains(&place(address))).cloned().collect()
}

/// One reading of the overlay, the invitation and the members.
pub(crate) struct Sightings<'a> {
    parts: &'a JoinParts,
    seeds: Vec<BootstrapStatus>,
    places: BTreeSet<String>,
    hosts: InviteHosts,
    has_invite: bool,
    member_count: usize,
    /// The members that list a bootstrap address as their own. They may have dialled this node first.
    seed_members: Vec<Arc<Record>>,
}

impl<'a> Sightings<'a> {
    pub(crate) fn new(parts: &'a JoinParts, seeds: Vec<BootstrapStatus>, member_count: usize) -> Self {
        let places: BTreeSet<_> = parts.config.seeds.iter().map(|address| place(address)).collect();
        let mut seed_members = if places.is_empty() { Vec::new() } else { parts.host.members() };
        seed_members.retain(|member| member.info.mesh.iter().any(|address| places.contains(&place(address))));

        let (hosts, has_invite) =
            (parts.invitation.hosts(), parts.config.invite.is_some() || parts.invitation.has_invite());
        Self { parts, seeds, places, hosts, has_invite, member_count, seed_members }
    }

    pub(crate) fn addresses(&self, standing: Standing) -> Addresses {
        let Self { parts, seeds, hosts, .. } = self;
        let config = &parts.config;
        let holder = config.local_nodes.iter().flat_map(|nodes| nodes.holder_addresses());
        let invite = self.has_invite.then(|| "invite".to_owned());

        let members = self.seed_members.iter().map(|member| member.peer());
        let answered = seeds.iter().filter_map(|seed| seed.peer).chain(hosts.answered.iter().copied());
        let silent_seeds = silent_addresses(seeds, self.seed_members.iter().flat_map(|member| &member.info.mesh));

        let mut addresses = Addresses {
            configured: config.seeds.iter().cloned().chain(holder).chain(invite).collect(),
            count: self.count(),
            nodes: answered.chain(members).collect::<BTreeSet<_>>().into_iter().collect(),
            includes_own: self.is_first_on_host(standing)
                || hosts.includes_own
                || seeds.iter().any(|seed| seed.ourselves),
            is_answered: (hosts.count == 0 && seeds.is_empty())
                || !hosts.answered.is_empty()
                || silent_seeds.len() < seeds.len(),
            misses_earlier_hosts: self.misses_earlier_hosts(),
            silent: silent_seeds.into_iter().chain(self.silent_hosts()).collect(),
        };

        // Only a running realm makes a later invite. So it names that realm, and any member is the answer. A node without
        // a data directory does not remember that answer, and would wait again whenever it starts offline.
        if addresses.count == 0 && config.has_data_dir && config.invite.is_some_and(|invite| invite.is_later) {
            addresses.count = 1;
            addresses.is_answered = self.member_count > 0;
            addresses.silent.extend((self.member_count == 0).then(|| UNNAMED_REALM.to_owned()));
        }
        addresses
    }

    fn count(&self) -> usize {
        // One node may have several addresses, but only its own are known to be the same.
        let own = self.seeds.iter().filter(|seed| seed.ourselves).map(|seed| place(&seed.address));
        let repeated = own.collect::<BTreeSet<_>>().len().saturating_sub(1);
        let invited = self.parts.config.invite.map_or(0, |invite| invite.hosts);
        self.places.len().saturating_sub(repeated).max(self.hosts.count).max(invited)
    }

    /// A member may be a host that this node cannot dial, so silence counts only while nodes are missing.
    fn silent_hosts(&self) -> Vec<String> {
        if self.member_count + 1 < self.hosts.count {
            self.hosts.silent.clone()
        } else if self.member_count == 0 && !self.hosts.includes_own {
            self.parts.invitation.joining().hosts
        } else {
            Vec::new()
        }
    }

    /// The holder of the meeting port may have left before this node could meet it.
    fn is_first_on_host(&self, standing: Standing) -> bool {
        self.parts.config.local_nodes.is_some()
            && self.places.is_empty()
            && !self.has_invite
            && matches!(standing, Standing::Met | Standing::Rejoining)
            && self.member_count == 0
    }

    fn misses_earlier_hosts(&self) -> bool {
        let JoinParts { config, overlay, host, .. } = self.parts;
        let (own, others): (Vec<_>, Vec<_>) = self.hosts.answered.iter().partition(|node| **node == overlay.peer_id());
        let mut answered = others.into_iter().chain(self.seeds.iter().filter_map(|seed| seed.peer));

        // One host may be this node although it has not answered, as behind a NAT. And a firewall may let a host answer,
        // but keep it from becoming a member.
        config.invite.is_some_and(|invite| invite.is_later && invite.hosts > own.len().max(1))
            && !answered.any(|node| host.member(&node).is_some())
    }
}

#[cfg(test)]
mod tests {
    use sinew_wire::PeerId;

    use super::*;

    #[test]
    fn a_bootstrap_node_is_silent_only_if_nothing_is_heard_from_its_address() {
        let entry = |(address, answers): (&str, bool)| BootstrapStatus {
            address: address.to_owned(),
            peer: answers.then(|| PeerId::from_public_key([1; 32])),
            has_answered: answers,
            ourselves: false,
            failures: 0,
            problem: None,
        };
        let bootstrap = [
            ("/dns/a/udp/4500/quic-v1", false),
            ("/dns/a/tcp/4500", true),
            ("/ip4/10.0.0.2/tcp/4500", false),
            ("/ip4/10.0.0.3/tcp/4500", false),
        ];
        let members = ["/ip4/10.0.0.2/udp/4500/quic-v1".to_owned()];
        assert_eq!(silent_addresses(&bootstrap.map(entry), &members), ["/ip4/10.0.0.3/tcp/4500"]);
    }
}
