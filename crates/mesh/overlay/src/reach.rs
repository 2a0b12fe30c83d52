//! Decides whether peers can dial this node, from AutoNAT tests and the addresses that peers observe.

use std::collections::HashSet;
use std::net::IpAddr;

use libp2p::Multiaddr;

use crate::{Nat, address};

/// Maximum number of stored addresses per outcome.
const TESTED: usize = 64;

/// AutoNAT results by IP address.
///
/// AutoNAT also tests private addresses, so two hosts behind one NAT would confirm each other as public. The node knows
/// that it is behind a NAT when a peer observes it at an address that it does not own. Then only tests of that external
/// address count.
#[derive(Debug, Default)]
pub(crate) struct Reachability {
    reached: HashSet<IpAddr>,
    missed: HashSet<IpAddr>,
}

impl Reachability {
    /// Records that a peer, which observes this node at `seen`, tried to dial it at `tested`.
    pub(crate) fn tested(&mut self, tested: &Multiaddr, seen: Option<IpAddr>, reached: bool) {
        let Some(ip) = address::ip(tested) else { return };
        // A peer behind the same NAT may succeed through hairpinning.
        if reached && seen != Some(ip) {
            return;
        }
        let (into, from) =
            if reached { (&mut self.reached, &mut self.missed) } else { (&mut self.missed, &mut self.reached) };
        from.remove(&ip);
        if into.len() < TESTED {
            into.insert(ip);
        }
    }

    /// Whether all tests so far have failed. An incoming connection does not refute that: a firewall lets a peer in
    /// while this node is dialling it.
    pub(crate) fn is_firewalled(&self) -> bool {
        self.reached.is_empty() && !self.missed.is_empty()
    }

    /// The verdict for a node that owns the addresses `own` and is observed at `seen`. `dialled` means that it has a
    /// direct incoming connection.
    pub(crate) fn verdict(&self, own: &HashSet<IpAddr>, seen: &HashSet<IpAddr>, dialled: bool) -> Nat {
        let outer: Vec<&IpAddr> = seen.iter().filter(|ip| !own.contains(*ip) && !ip.is_loopback()).collect();
        let (reached, missed) = if !outer.is_empty() {
            (outer.iter().any(|ip| self.reached.contains(*ip)), outer.iter().any(|ip| self.missed.contains(*ip)))
        } else {
            (dialled || !self.reached.is_empty(), !self.missed.is_empty())
        };
        match (reached, missed) {
            (true, _) => Nat::Public,
            (false, true) => Nat::Private,
            (false, false) => Nat::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INNER: &str = "192.168.1.2";
    const OUTER: &str = "11.9.0.3";

    fn set(ips: &[&str]) -> HashSet<IpAddr> {
        ips.iter().map(|ip| ip.parse().expect("an IP address")).collect()
    }

    /// Each test is (tested address, address that the tester observes, success).
    fn verdict(tests: &[(&str, &str, bool)], seen: &[&str]) -> Nat {
        let mut reach = Reachability::default();
        for (tested, by, reached) in tests {
            let tested = format!("/ip4/{tested}/udp/4500/quic-v1").parse().expect("an address");
            reach.tested(&tested, by.parse().ok(), *reached);
        }
        reach.verdict(&set(&["127.0.0.1", INNER]), &set(seen), false)
    }

    #[test]
    fn a_test_from_behind_the_same_nat_does_not_mean_public() {
        let by_neighbour = (INNER, INNER, true);
        assert_eq!(verdict(&[by_neighbour], &[INNER]), Nat::Public, "nobody is farther away");
        assert_eq!(verdict(&[by_neighbour], &[INNER, OUTER]), Nat::Unknown);
        assert_eq!(verdict(&[by_neighbour, (OUTER, OUTER, false)], &[INNER, OUTER]), Nat::Private);
        // Hairpinning.
        assert_eq!(verdict(&[by_neighbour, (OUTER, INNER, true)], &[INNER, OUTER]), Nat::Unknown);
    }

    #[test]
    fn an_incoming_connection_means_public_unless_behind_a_nat() {
        let verdict = |seen: &[&str]| Reachability::default().verdict(&set(&[INNER]), &set(seen), true);
        assert_eq!((verdict(&[]), verdict(&[INNER]), verdict(&[OUTER])), (Nat::Public, Nat::Public, Nat::Unknown));
    }

    #[test]
    fn a_forwarded_port_makes_public() {
        assert_eq!(verdict(&[(INNER, INNER, false), (OUTER, OUTER, true)], &[OUTER]), Nat::Public);
        assert_eq!(
            verdict(&[(OUTER, OUTER, false), (OUTER, OUTER, true)], &[OUTER]),
            Nat::Public,
            "one port is enough"
        );
    }

    #[test]
    fn an_untested_node_is_unknown() {
        assert_eq!(verdict(&[], &[]), Nat::Unknown);
        assert_eq!(verdict(&[], &[OUTER]), Nat::Unknown);
        assert_eq!(verdict(&[(INNER, INNER, false)], &[INNER]), Nat::Private);
    }
}
