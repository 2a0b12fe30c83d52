//! Finds the nodes that could take a replica, and chooses among them.

use std::cmp::Reverse;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use futures::StreamExt;
use sinew_connection::clock;

use super::calls::{Call, Info, PARALLEL, call_on};
use super::sites::{Rank, Sites};
use crate::network::{Peer, Purpose};
use crate::shared::{Offer, Shared};

/// Each write waits for a round trip, so nobody gets a longer one without asking for it.
const SHORT_PATH: Duration = Duration::from_millis(50);
/// A busy node is slow to answer, so the best of several round trips counts.
const PROBES: usize = 3;

#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) peer: Peer,
    info: Info,
    rank: Rank,
    /// See [`Sites::router`].
    router: Option<IpAddr>,
    /// Whether it is suitable, apart from its path.
    pub(super) is_willing: bool,
    /// Whether it may get a replica that nobody has asked for.
    pub(super) is_suitable: bool,
    /// See [`has_stayed`].
    pub(super) has_stayed: bool,
}

impl Candidate {
    pub(super) const fn is_newcomer(&self) -> bool {
        self.info.newcomer
    }
}

#[derive(Debug)]
pub(super) struct Candidates {
    /// The nodes that have a replica.
    used: Vec<Info>,
    /// Their routers, each as often as it has replicas behind it.
    used_routers: Vec<IpAddr>,
    pub(super) free: Vec<Candidate>,
    /// Whether a member is up, but has not answered.
    has_silent: bool,
}

impl Candidates {
    /// Asks all members that are up.
    pub(super) async fn find(shared: &Shared) -> Self {
        let members = shared.members();
        let own = Info::of(shared);
        let mut found = Self { used: vec![own.clone()], used_routers: Vec::new(), free: Vec::new(), has_silent: false };
        let mut peers = shared.peers();
        peers.retain(|peer| peer.up);
        if peers.iter().all(|peer| members.includes(peer.node)) {
            return found;
        }

        let probes = futures::stream::iter(peers).map(|peer| probe(shared, peer));
        let answers: Vec<_> = probes.buffer_unordered(PARALLEL).collect().await;
        found.has_silent = answers.iter().any(Option::is_none);

        let sites = Sites::of(shared, &own, answers.iter().flatten().map(|(peer, info, _)| (peer.node, info)));
        found.used_routers = members.placements.iter().filter_map(|it| sites.router(it.node)).collect();

        let paths = shared.paths();
        let votes = |peer: &Peer| members.newest_on(peer.node).is_some_and(|id| members.votes(id));
        let slowest_voter = answers.iter().flatten().filter(|(peer, ..)| votes(peer)).map(|(.., time)| *time).max();
        for (peer, info, round_trip) in answers.into_iter().flatten() {
            if members.includes(peer.node) {
                found.used.push(info);
            } else if info.obstacle(shared).is_none()
                && let Some(path) = paths.iter().find(|path| path.node == peer.node)
            {
                // Where the log is in a passing directory already, more such copies are better than one.
                let lasts = !info.ephemeral || own.ephemeral;
                let rank = sites.rank(peer.node);
                // A node whose disk hangs cannot even give up the replica that was replaced.
                let is_willing = info.offer == Offer::Auto && !info.has_replica && lasts && rank != Rank::Lone;
                let is_near = round_trip <= longest_path(&info, slowest_voter);
                let is_suitable = is_willing && is_near && !path.is_relayed;
                found.free.push(Candidate {
                    router: sites.router(peer.node),
                    peer,
                    info,
                    rank,
                    is_willing,
                    is_suitable,
                    has_stayed: has_stayed(shared, path.since),
                });
            }
        }
        found
    }

    /// Whether a newcomer may only be slow. On a busy machine it looks far away, or does not answer in time.
    pub(super) fn may_have_newcomer(&self) -> bool {
        self.has_silent || self.free.iter().any(|it| it.is_willing && it.is_newcomer())
    }

    /// Prefers volunteers, then the regions, sites and hosts with the fewest replicas, then public nodes, then nodes that
    /// have stayed, then free space. Among equals the first name wins, so that numbered nodes can be scaled down from the
    /// end.
    pub(super) fn choose(self, count: usize) -> Vec<Peer> {
        let Self { mut used, mut used_routers, mut free, .. } = self;
        let next = || {
            free.sort_by_cached_key(|Candidate { peer, info, rank, router, has_stayed, .. }| {
                let other_regions = used.iter().filter(|other| other.region != info.region).count();
                let other_hosts = used.iter().filter(|other| other.host != info.host).count();
                let gibibytes = info.free_bytes.map(|bytes| bytes >> 30);
                let at_its_site = used_routers.iter().filter(|other| Some(**other) == *router).count();
                let spread = (other_regions, *rank != Rank::Lone, Reverse(at_its_site), other_hosts);
                (info.fitness(), spread, *rank, *has_stayed, gibibytes, Reverse(peer.name.clone()))
            });
            let Candidate { peer, info, router, .. } = free.pop()?;
            used.push(info);
            used_routers.extend(router);
            Some(peer)
        };
        std::iter::from_fn(next).take(count).collect()
    }
}

/// Whether a member was there when the log was created, or has been up for long.
pub(super) fn has_stayed(shared: &Shared, since: Instant) -> bool {
    clock::since(since) >= shared.config.heal_after || shared.created.lock().is_some_and(|created| since <= created)
}

/// A rollout must not lose the store because its voters are far apart, or its leader is busy.
fn longest_path(candidate: &Info, slowest_voter: Option<Duration>) -> Duration {
    let usual = slowest_voter.filter(|_| candidate.newcomer).unwrap_or_default();
    SHORT_PATH.max(2 * usual)
}

/// Also returns the round trip.
async fn probe(shared: &Shared, peer: Peer) -> Option<(Peer, Info, Duration)> {
    let mut channel = shared.open(peer.node, Purpose::Calls).await.ok()?;
    let mut probes = 0;
    let mut best = Duration::MAX;
    loop {
        let sent = clock::now();
        let info = call_on(&mut channel, &Call::Info).await.ok()?;
        best = best.min(clock::since(sent));

        probes += 1;
        if best <= SHORT_PATH || probes == PROBES {
            return Some((peer, info, best));
        }
    }
}

#[test]
fn only_a_newcomer_may_be_as_far_away_as_the_voters() {
    let limit = |newcomer, voter_ms| {
        let info = Info { newcomer, ..Info::default() };
        longest_path(&info, Some(Duration::from_millis(voter_ms))).as_millis()
    };
    assert_eq!([limit(true, 1), limit(true, 80), limit(false, 80)], [50, 160, 50]);
}

#[test]
fn a_slow_or_silent_newcomer_is_not_given_up() {
    let may_have = |is_willing, has_silent| {
        let peer = Peer { node: sinew_wire::PeerId::from_public_key([0; 32]), name: "new".into(), up: true };
        let info = Info { newcomer: true, ..Info::default() };
        let slow = Candidate {
            peer,
            info,
            rank: Rank::Ordinary,
            router: None,
            is_willing,
            is_suitable: false,
            has_stayed: false,
        };
        Candidates { used: Vec::new(), used_routers: Vec::new(), free: vec![slow], has_silent }.may_have_newcomer()
    };
    assert_eq!([may_have(true, false), may_have(false, true), may_have(false, false)], [true, true, false]);
}

#[test]
fn replicas_spread_over_regions_then_hosts_then_by_free_space() {
    let node = |(name, region, host, free): (&str, &str, &str, u64)| Candidate {
        peer: Peer { node: sinew_wire::PeerId::from_public_key([0; 32]), name: name.into(), up: true },
        info: Info { region: region.into(), host: host.into(), free_bytes: Some(free << 30), ..Info::default() },
        rank: Rank::Ordinary,
        router: None,
        is_willing: true,
        is_suitable: true,
        has_stayed: true,
    };
    let others = [("same host", "a", "1", 9), ("small", "a", "2", 2), ("far", "b", "3", 1), ("large", "a", "4", 3)];

    let used = vec![node(("leader", "a", "1", 5)).info];
    let chosen =
        Candidates { used, used_routers: Vec::new(), free: others.map(node).into(), has_silent: false }.choose(3);
    assert_eq!(chosen.iter().map(|peer| &peer.name).collect::<Vec<_>>(), ["far", "large", "small"]);
}
