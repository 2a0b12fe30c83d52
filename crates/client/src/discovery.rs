//! The addresses of other nodes, which a client learns from its node and tries after its configured ones.

use std::collections::VecDeque;

use rand::seq::SliceRandom;
use sinew_link::Address;
use sinew_wire::{NodeAddresses, PeerId};
use tokio::sync::watch;

/// Beyond this, the nodes that have not been listed for longest are forgotten.
const MAX_NODES: usize = 2 * NodeAddresses::MAX_NODES;

/// Whether an address leads straight to a node over the network.
///
/// A Unix socket gives other permissions than the network, and a client on a WebSocket is meant to stay behind its proxy.
pub(crate) fn is_direct(server: &Address) -> bool {
    matches!(server, Address::Quic { .. } | Address::Tls { .. }) && server.web().is_none()
}

/// Whether the list from `sender` shows that it is in contact with its realm. A node that is not names itself.
pub(crate) fn shows_contact(listed: &[NodeAddresses], sender: PeerId) -> bool {
    !listed.is_empty() && listed.iter().all(|entry| entry.node != sender)
}

#[derive(Debug, Default)]
pub(crate) struct Discovered {
    /// Those of the latest list come first.
    nodes: VecDeque<(PeerId, Vec<Address>)>,
    /// How many nodes the latest list has.
    listed: usize,
    /// That list as it has come.
    pub(crate) latest: watch::Sender<Vec<NodeAddresses>>,
}

impl Discovered {
    /// Takes a list that has come from `server`.
    ///
    /// Nodes that are missing from it stay known. A node that is cut off lists few others, and its clients need the rest.
    pub(crate) fn learn(&mut self, mut listed: Vec<NodeAddresses>, server: &Address) {
        self.latest.send_replace(listed.clone());

        // The clients of a failed node must not all move to the same one.
        listed.shuffle(&mut rand::rng());

        let is_usable = |address: &Address| is_direct(address) && (server.is_loopback() || !address.is_loopback());
        self.listed = 0;
        for NodeAddresses { node, addresses } in listed {
            let parsed = addresses.iter().filter_map(|text| text.parse().ok());
            self.nodes.retain(|(known, _)| *known != node);
            self.nodes.push_front((node, parsed.filter(is_usable).collect()));
            self.listed += 1;
        }
        self.nodes.truncate(MAX_NODES);
    }

    /// The addresses of the nodes that are `wanted`, in the order in which to dial them.
    pub(crate) fn addresses(&self, wanted: impl Fn(&PeerId) -> bool) -> Vec<Address> {
        let mut ranked = Vec::new();
        for (position, (_, addresses)) in self.nodes.iter().enumerate().filter(|(_, (node, _))| wanted(node)) {
            // Each listed node gets one try before any gets a second, because one dead node may have many addresses.
            ranked
                .extend(addresses.iter().enumerate().map(|(rank, address)| ((position >= self.listed, rank), address)));
        }
        ranked.sort_by_key(|(rank, _)| *rank);

        let mut unique = Vec::new();
        for (_, address) in ranked {
            if !unique.contains(address) {
                unique.push(address.clone());
            }
        }
        unique
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u8, addresses: &[&str]) -> NodeAddresses {
        let addresses = addresses.iter().map(|address| (*address).to_owned()).collect();
        NodeAddresses { node: PeerId::from_public_key([number; 32]), addresses }
    }

    fn learn(known: &mut Discovered, listed: Vec<NodeAddresses>) -> Vec<String> {
        known.learn(listed, &"quic://first:1".parse().expect("is an address"));
        known.addresses(|_| true).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn only_direct_addresses_of_other_hosts_are_kept() {
        let all = ["unix:///a", "memory://a", "wss://a/b", "quic://127.0.0.1:1", "name=a", "tls://a:1"];
        assert_eq!(learn(&mut Discovered::default(), vec![node(1, &all)]), ["tls://a:1"]);
    }

    #[test]
    fn a_node_that_is_no_longer_listed_comes_last_until_others_replace_it() {
        let mut known = Discovered::default();
        learn(&mut known, vec![node(1, &["quic://a:1"])]);

        let expected = ["quic://b:1", "tls://b:1", "quic://a:1"];
        assert_eq!(learn(&mut known, vec![node(2, &["quic://b:1", "tls://b:1"])]), expected);
        assert_eq!(learn(&mut known, Vec::new()).len(), 3);

        for number in 3..100 {
            assert!(learn(&mut known, vec![node(number, &[&format!("quic://c:{number}")])]).len() <= MAX_NODES + 1);
        }
        assert!(learn(&mut known, Vec::new()).iter().all(|address| address.starts_with("quic://c:")));
    }
}
