//! Where peers may be reached: the addresses in their signed records, and those at which they have answered.

use std::net::IpAddr;
use std::num::NonZeroUsize;

use hashbrown::HashSet;
use libp2p::Multiaddr;
use lru::LruCache;
use sinew_wire::PeerId;

use crate::address;
use crate::rank::{Approach, Rank};

/// Maximum number of peers. The least recently used one is evicted.
const PEERS: usize = 4096;

/// Maximum addresses per peer.
pub(crate) const PER_PEER: usize = 16;

/// Maximum addresses per peer that have answered. The oldest is dropped.
const ANSWERED: usize = 4;

/// Maximum failures that are kept per peer. The oldest is dropped.
const FAILURES: usize = 8;

#[derive(Default)]
struct Entry {
    listed: Vec<Multiaddr>,
    /// The latest first. A peer behind a NAT may not know these, so they outlast its records.
    answered: Vec<Multiaddr>,
    /// Why each address failed, since the last direct connection. The latest first.
    failures: Vec<(Multiaddr, String)>,
    /// It has been declared failed since its addresses were set.
    gone: bool,
    /// The membership lists it as up.
    live: bool,
    /// It has gone down as a member since its addresses were set.
    departed: bool,
    approach: Approach,
}

/// The address book.
pub(crate) struct AddressBook {
    entries: LruCache<PeerId, Entry>,
    /// Members that have come, moved or gone since the routing table was told. At most [`PEERS`].
    changed: HashSet<PeerId>,
}

impl AddressBook {
    pub(crate) fn new() -> Self {
        Self { entries: LruCache::new(const { NonZeroUsize::new(PEERS).unwrap() }), changed: HashSet::new() }
    }

    fn entry(&mut self, peer: PeerId) -> &mut Entry {
        self.entries.get_or_insert_mut(peer, Entry::default)
    }

    /// Replaces a peer's listed addresses. Returns how many were rejected as not dialable.
    pub(crate) fn set(&mut self, peer: PeerId, texts: &[String]) -> u64 {
        let libp2p_id = crate::peer_id::to_libp2p(&peer);
        let mut refused = 0;
        let mut known = Vec::with_capacity(texts.len().min(PER_PEER));
        for text in texts {
            match address::parse(text) {
                Ok(address) if !address::is_local_only(&address) => {
                    let (bare, of) = address::split_peer(address);
                    if of.is_some_and(|of| of != libp2p_id) {
                        refused += 1;
                    } else if known.len() < PER_PEER && !known.contains(&bare) {
                        known.push(bare);
                    }
                }
                _ => refused += 1,
            }
        }

        let entry = self.entry(peer);
        entry.listed = known;
        entry.gone = false;
        entry.departed = false;
        refused
    }

    /// The addresses to dial.
    pub(crate) fn get(&mut self, peer: &PeerId) -> Vec<Multiaddr> {
        let Some(entry) = self.entries.get(peer) else { return Vec::new() };
        let rest = entry.listed.iter().filter(|one| !entry.answered.contains(one));
        entry.answered.iter().chain(rest).cloned().collect()
    }

    pub(crate) fn answered(&mut self, peer: PeerId, at: Multiaddr) {
        let answered = &mut self.entry(peer).answered;
        answered.retain(|one| *one != at);
        answered.insert(0, at);
        answered.truncate(ANSWERED);
    }

    /// Another port of the peer has answered at this host, so its listed ports are tried there too.
    pub(crate) fn host_answered(&mut self, peer: PeerId, host: IpAddr) {
        let listed = self.entry(peer).listed.clone();
        let direct = listed.iter().rev().filter(|one| !address::is_relayed(one) && address::ip(one).is_some());

        for at in direct.filter_map(|one| one.replace(0, |_| Some(host.into()))) {
            self.answered(peer, at);
        }
    }

    /// The host at which the peer answered last.
    pub(crate) fn host(&self, peer: &PeerId) -> Option<IpAddr> {
        self.entries.peek(peer)?.answered.iter().find_map(address::ip)
    }

    pub(crate) fn failed(&mut self, peer: &PeerId, at: Multiaddr, problem: String) {
        // libp2p also dials the loopback addresses of a peer on another host, and the hostless end of a detour. Their
        // failures explain nothing.
        if let Some(Entry { failures, listed, .. }) = self.entries.peek_mut(peer)
            && (!address::is_loopback(&at) || listed.contains(&at))
            && address::check(&at).is_ok()
        {
            failures.retain(|(one, _)| *one != at);
            failures.insert(0, (at, problem));
            failures.truncate(FAILURES);
        }
    }

    pub(crate) fn clear_failures(&mut self, peer: &PeerId) {
        if let Some(entry) = self.entries.peek_mut(peer) {
            entry.failures = Vec::new();
        }
    }

    pub(crate) fn failures(&self, peer: &PeerId) -> Vec<String> {
        let failures = self.entries.peek(peer).into_iter().flat_map(|entry| &entry.failures);
        let mut lines: Vec<_> = failures.map(|(at, problem)| format!("{at}: {problem}")).collect();
        lines.sort();
        lines
    }

    /// `approach` is `None` for a member that is down.
    pub(crate) fn set_member(&mut self, peer: PeerId, approach: Option<Approach>) {
        let entry = self.entry(peer);
        entry.live = approach.is_some();
        entry.departed = !entry.live;

        // A member is likely to return on the same link. But a public one may be unable to dial the others then.
        let is_thin = entry.approach.is_thin && entry.approach.rank > Rank::Public;
        entry.approach = approach.unwrap_or_else(|| Approach { is_thin, ..Approach::default() });

        if self.changed.len() < PEERS {
            self.changed.insert(peer);
        }
    }

    /// Whether the member has gone down without having failed.
    pub(crate) fn has_left(&self, peer: &PeerId) -> bool {
        self.entries.peek(peer).is_some_and(|entry| entry.departed && !entry.gone)
    }

    /// Removes the members that have gone down, except those that are remembered.
    pub(crate) fn forget_departed(&mut self, is_remembered: impl Fn(&PeerId) -> bool) {
        let departed = self.entries.iter().filter(|(_, entry)| entry.departed).map(|(peer, _)| *peer);

        for peer in departed.filter(|peer| !is_remembered(peer)).collect::<Vec<_>>() {
            self.entries.pop(&peer);
            self.changed.remove(&peer);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn take_changed(&mut self, most: usize) -> Vec<PeerId> {
        self.changed.extract_if(|_| true).take(most).collect()
    }

    pub(crate) fn is_live(&self, peer: &PeerId) -> bool {
        self.entries.peek(peer).is_some_and(|entry| entry.live)
    }

    pub(crate) fn anchors(&self, peer: &PeerId) -> Vec<PeerId> {
        self.entries.peek(peer).map(|entry| entry.approach.anchors.clone()).unwrap_or_default()
    }

    pub(crate) fn is_thin(&self, peer: &PeerId) -> bool {
        self.entries.peek(peer).is_some_and(|entry| entry.approach.is_thin)
    }

    pub(crate) fn rank(&self, peer: &PeerId) -> Rank {
        self.entries.peek(peer).map(|entry| entry.approach.rank).unwrap_or_default()
    }

    /// The first of the members that all can dial, in an order on which all nodes agree.
    pub(crate) fn best_carriers(&self, most: usize) -> Vec<PeerId> {
        let ranked = self.entries.iter().map(|(peer, entry)| (entry.approach.rank, *peer));
        let mut public: Vec<_> = ranked.filter(|(rank, _)| *rank <= Rank::Public).collect();
        public.sort_unstable();
        public.into_iter().take(most).map(|(_, peer)| peer).collect()
    }

    pub(crate) fn set_gone(&mut self, peer: PeerId) {
        self.entry(peer).gone = true;
    }

    pub(crate) fn is_gone(&self, peer: &PeerId) -> bool {
        self.entries.peek(peer).is_some_and(|entry| entry.gone)
    }
}

#[cfg(test)]
mod tests {
    use sinew_link::Identity;

    use super::*;

    #[test]
    fn keeps_what_can_be_dialled() {
        let mut book = AddressBook::new();
        let (peer, other) = (Identity::generate().peer_id(), Identity::generate().peer_id());
        let refused = book.set(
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
        let texts: Vec<String> = book.get(&peer).iter().map(Multiaddr::to_string).collect();
        assert_eq!(texts, ["/ip4/10.0.0.1/tcp/1".to_owned(), format!("/ip4/10.0.0.3/tcp/1/p2p/{other}/p2p-circuit")]);
        let many: Vec<String> = (0..100).map(|port| format!("/ip4/10.0.0.1/tcp/{port}")).collect();
        assert_eq!(book.set(peer, &many), 0);
        assert_eq!(book.get(&peer).len(), PER_PEER);
        book.set(peer, &[]);
        assert!(book.get(&peer).is_empty());
    }
}
