//! Decides whether peers can dial this node, from AutoNAT tests and the addresses that peers observe.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use hashbrown::HashSet;
use libp2p::Multiaddr;

use crate::{Nat, address};

/// Maximum number of stored addresses per outcome.
const TESTED: usize = 64;

/// The connections that a restarted node opens by itself have all been made within this time.
const OWN_DIALS: Duration = Duration::from_secs(10);

/// How a connection came about on which a peer sees this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// This node has dialled, and so has opened a hole in its NAT.
    Dialled,
    /// The peer has dialled while the two had no other connection.
    Unaided,
    /// The peer has dialled, perhaps through a punched hole.
    Aided,
}

/// A NAT with a public address. It is remembered while no peer outside is connected, as during an outage.
#[derive(Debug)]
struct Router {
    address: IpAddr,
    /// When a peer first got in by itself.
    entered: Option<Instant>,
    /// Whether that peer may have come through a hole that this node had opened.
    has_holes: bool,
}

/// AutoNAT results by IP address.
///
/// AutoNAT also tests private addresses, so two hosts behind one NAT would confirm each other as public. The node knows
/// that it is behind a NAT when a peer observes it at an address that it does not own. Then only tests of that external
/// address count.
#[derive(Debug, Default)]
pub(crate) struct Reachability {
    reached: HashSet<IpAddr>,
    missed: HashSet<IpAddr>,
    router: Option<Router>,
    /// The same facts about a public address of this host itself.
    firewall: Option<Router>,
}

impl Reachability {
    /// Records that a peer sees this node at `seen`, while this node owns the addresses `own`.
    pub(crate) fn observed(&mut self, seen: IpAddr, origin: Origin, own: &HashSet<IpAddr>, now: Instant) {
        // A load balancer or a second uplink does not hide a host that has a public address.
        let is_exposed =
            |router: IpAddr| own.iter().any(|ip| address::is_global(*ip) && ip.is_ipv4() == router.is_ipv4());
        self.router.take_if(|router| is_exposed(router.address));
        if !address::is_global(seen) || (is_exposed(seen) && !own.contains(&seen)) {
            return;
        }

        // The hosts of one site share their IPv4 address.
        let known = if own.contains(&seen) { &mut self.firewall } else { &mut self.router };
        known.take_if(|router| router.address != seen && (seen.is_ipv4() || router.address.is_ipv6()));
        let router = known.get_or_insert(Router { address: seen, entered: None, has_holes: false });
        match origin {
            Origin::Dialled => router.has_holes |= router.entered.is_none_or(|entered| now < entered + OWN_DIALS),
            Origin::Unaided => _ = router.entered.get_or_insert(now),
            Origin::Aided => {}
        }
    }

    pub(crate) fn router(&self) -> Option<IpAddr> {
        self.router.as_ref().map(|router| router.address)
    }

    /// Records that a peer, which observes this node at `seen`, tried to dial it at `tested`.
    pub(crate) fn tested(&mut self, tested: &Multiaddr, seen: Option<IpAddr>, reached: bool) {
        let Some(ip) = address::ip(tested) else { return };
        // A peer behind the same NAT may succeed through hairpinning.
        if reached && seen != Some(ip) {
            return;
        }

        // One open port is enough, whichever is tested first. No address is tested twice.
        let outcomes = if reached { &mut self.reached } else { &mut self.missed };
        if outcomes.len() < TESTED {
            outcomes.insert(ip);
        }
    }

    /// Whether all tests so far have failed. An incoming connection does not refute that: a firewall lets a peer in
    /// while this node is dialling it.
    pub(crate) fn is_firewalled(&self) -> bool {
        // A test also fails if the tester has too many connections, and it is never repeated. So an IPv4 address stays
        // open once a peer has got in without a hole. Over IPv6, that peer may be a neighbour behind the same firewall.
        let firewall = self.firewall.as_ref().filter(|firewall| firewall.address.is_ipv4());
        let is_open = firewall.is_some_and(|firewall| firewall.entered.is_some() && !firewall.has_holes);
        !is_open && self.reached.is_empty() && !self.missed.is_empty()
    }

    /// The verdict for a node that owns the addresses `own` and is observed at `seen`. `dialled` means that it has a
    /// direct incoming connection.
    pub(crate) fn verdict(&self, own: &HashSet<IpAddr>, seen: &HashSet<IpAddr>, dialled: bool) -> Nat {
        let seen = seen.iter().copied().chain(self.router());
        let outer: Vec<IpAddr> = seen.filter(|ip| !own.contains(ip) && !ip.is_loopback()).collect();
        let (reached, missed) = if !outer.is_empty() {
            let missed = outer.iter().any(|ip| self.missed.contains(ip));

            // AutoNAT tests only through connections that this node has opened, and a server may have none.
            let is_open = self.router.as_ref().is_some_and(|router| router.entered.is_some() && !router.has_holes);
            (outer.iter().any(|ip| self.reached.contains(ip)) || (is_open && !missed), missed)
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

    /// Each sighting is (second, address at which the node is seen, origin).
    fn sighted(sightings: &[(u64, &str, Origin)]) -> Reachability {
        let start = Instant::now();
        let mut reach = Reachability::default();
        for (second, seen, origin) in sightings {
            reach.observed(seen.parse().unwrap(), *origin, &set(&[INNER]), start + Duration::from_secs(*second));
        }
        reach
    }

    #[test]
    fn a_node_stays_behind_its_nat_while_only_its_neighbours_are_connected() {
        let reach = sighted(&[(0, OUTER, Origin::Dialled), (1, INNER, Origin::Unaided)]);
        assert_eq!(reach.router(), OUTER.parse().ok());
        assert_eq!(reach.verdict(&set(&[INNER]), &set(&[INNER]), true), Nat::Unknown);
    }

    #[test]
    fn a_server_behind_a_nat_is_public_if_peers_get_in_without_a_hole() {
        let verdict = |sightings| sighted(sightings).verdict(&set(&[INNER]), &set(&[OUTER]), true);
        assert_eq!(verdict(&[(0, OUTER, Origin::Unaided), (60, OUTER, Origin::Dialled)]), Nat::Public);
        assert_eq!(verdict(&[(0, OUTER, Origin::Dialled), (60, OUTER, Origin::Unaided)]), Nat::Unknown);
        // After a restart, the hole of the earlier process is still open.
        assert_eq!(verdict(&[(0, OUTER, Origin::Unaided), (1, OUTER, Origin::Dialled)]), Nat::Unknown);
    }

    #[test]
    fn a_node_that_moves_to_a_public_address_forgets_its_nat() {
        let mut reach = sighted(&[(0, OUTER, Origin::Dialled)]);
        reach.observed("11.9.0.9".parse().unwrap(), Origin::Dialled, &set(&["11.9.0.9"]), Instant::now());
        assert_eq!(reach.router(), None);
    }

    #[test]
    fn a_forwarded_port_makes_public() {
        assert_eq!(verdict(&[(INNER, INNER, false), (OUTER, OUTER, true)], &[OUTER]), Nat::Public);
        assert_eq!(
            verdict(&[(OUTER, OUTER, false), (OUTER, OUTER, true)], &[OUTER]),
            Nat::Public,
            "one port is enough"
        );
        assert_eq!(verdict(&[(OUTER, OUTER, true), (OUTER, OUTER, false)], &[OUTER]), Nat::Public);
    }

    #[test]
    fn an_untested_node_is_unknown() {
        assert_eq!(verdict(&[], &[]), Nat::Unknown);
        assert_eq!(verdict(&[], &[OUTER]), Nat::Unknown);
        assert_eq!(verdict(&[(INNER, INNER, false)], &[INNER]), Nat::Private);
    }
}
