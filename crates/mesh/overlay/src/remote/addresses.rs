//! Where the overlay may reach a peer: at the addresses in its signed record, and at those at which it has answered.

use std::net::IpAddr;

use libp2p::Multiaddr;
use sinew_wire::PeerId;

use crate::{address, peer_id};

/// Maximum addresses per peer.
pub(crate) const PER_PEER: usize = 16;

/// Maximum addresses per peer that have answered. The oldest is dropped.
const ANSWERED: usize = 4;

/// Maximum failures that are kept per peer. The oldest is dropped.
const FAILURES: usize = 8;

#[derive(Default)]
pub(crate) struct Addresses {
    listed: Vec<Multiaddr>,
    /// The latest first. A peer behind a NAT may not know these, so they outlast its records.
    answered: Vec<Multiaddr>,
    /// Why each address failed, since the last direct connection. The latest first.
    failures: Vec<(Multiaddr, String)>,
}

impl Addresses {
    /// Replaces the listed addresses. Returns how many were rejected as not dialable.
    pub(super) fn set(&mut self, peer: PeerId, texts: &[String]) -> u64 {
        let libp2p_id = peer_id::to_libp2p(&peer);
        let mut refused = 0;
        self.listed.clear();
        for text in texts {
            let address = address::parse(text).ok().filter(|address| !address::is_local_only(address));
            match address.map(address::split_peer).filter(|(_, of)| of.is_none_or(|of| of == libp2p_id)) {
                Some((bare, _)) if self.listed.len() < PER_PEER && !self.listed.contains(&bare) => {
                    self.listed.push(bare)
                }
                Some(_) => {}
                None => refused += 1,
            }
        }
        refused
    }

    pub(super) fn listed(&self) -> &[Multiaddr] {
        &self.listed
    }

    /// The addresses to dial.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Multiaddr> {
        self.answered.iter().chain(self.listed.iter().filter(|one| !self.answered.contains(one)))
    }

    pub(crate) fn answered(&mut self, at: Multiaddr) {
        self.answered.retain(|one| *one != at);
        self.answered.insert(0, at);
        self.answered.truncate(ANSWERED);
    }

    /// Another port of the peer has answered at this host, so its listed ports are tried there too.
    pub(crate) fn host_answered(&mut self, host: IpAddr) {
        let direct = self.listed.iter().rev().filter(|one| !address::is_relayed(one) && address::ip(one).is_some());
        for at in direct.filter_map(|one| one.replace(0, |_| Some(host.into()))).collect::<Vec<_>>() {
            self.answered(at);
        }
    }

    /// The host at which the peer answered last.
    pub(crate) fn host(&self) -> Option<IpAddr> {
        self.answered.iter().find_map(address::ip)
    }

    pub(crate) fn failed(&mut self, at: Multiaddr, problem: String) {
        // libp2p also dials the loopback addresses of a peer on another host, and the hostless end of a detour. Their
        // failures explain nothing.
        if (!address::is_loopback(&at) || self.listed.contains(&at)) && address::check(&at).is_ok() {
            self.failures.retain(|(one, _)| *one != at);
            self.failures.insert(0, (at, problem));
            self.failures.truncate(FAILURES);
        }
    }

    pub(crate) fn clear_failures(&mut self) {
        self.failures = Vec::new();
    }

    pub(crate) fn failures(&self) -> Vec<String> {
        let mut lines: Vec<_> = self.failures.iter().map(|(at, problem)| format!("{at}: {problem}")).collect();
        lines.sort();
        lines
    }
}

#[cfg(test)]
mod tests {
    use sinew_link::Identity;

    use super::*;

    #[test]
    fn keeps_what_can_be_dialled() {
        let mut known = Addresses::default();
        let (peer, other) = (Identity::generate().peer_id(), Identity::generate().peer_id());
        let refused = known.set(
            peer,
            &[
                format!("/ip4/10.0.0.1/tcp/1/p2p/{peer}"),
                "/ip4/10.0.0.1/tcp/1".into(),
                format!("/ip4/10.0.0.2/tcp/1/p2p/{other}"),
                format!("/ip4/10.0.0.3/tcp/1/p2p/{other}/p2p-circuit/p2p/{peer}"),
                "/ip4/0.0.0.0/tcp/1".into(),
                "nonsense".into(),
            ],
        );
        assert_eq!(refused, 3);
        let texts: Vec<String> = known.iter().map(Multiaddr::to_string).collect();
        assert_eq!(texts, ["/ip4/10.0.0.1/tcp/1".to_owned(), format!("/ip4/10.0.0.3/tcp/1/p2p/{other}/p2p-circuit")]);
        let many: Vec<String> = (0..100).map(|port| format!("/ip4/10.0.0.1/tcp/{port}")).collect();
        assert_eq!(known.set(peer, &many), 0);
        assert_eq!(known.iter().count(), PER_PEER);
        known.set(peer, &[]);
        assert_eq!(known.iter().count(), 0);
    }
}
