//! The state machine of one peer: its addresses, its best path, and when it is dialled, for both planes.
//!
//! It does no I/O, and takes the time as an argument. The membership tells it of the peer's record, the overlay's task of
//! its connections, and the pool of its link. The task and [the dialer of links](crate::links) ask it what to dial.

pub(crate) mod addresses;
mod crowd;
mod link;
pub(crate) mod plan;
pub(crate) mod table;
#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use libp2p::Multiaddr;
use sinew_wire::PeerId;

use self::addresses::Addresses;
use self::crowd::Crowd;
use self::link::LinkDials;
use self::plan::{Facts, Occasion, Plan};
use crate::address;
use crate::backoff::{Backoff, jittered};
use crate::config::DialConfig;
use crate::path::{BestPath, Goal, LinkNews, Path, is_quic};
use crate::rank::{Approach, Rank};

/// First delay before retrying a better path to a peer that is relayed or connected over TCP. It doubles each time.
const UPGRADE_DELAY: Duration = Duration::from_secs(10);
const MAX_UPGRADE_DELAY: Duration = Duration::from_secs(300);

/// Behind a NAT, the time between two dials of a relayed peer without traffic.
const IDLE_UPGRADE: Duration = Duration::from_secs(600);

/// The time between two dials of a peer whose connections are all stalled.
const REDIAL: Duration = Duration::from_secs(2);

/// The pause between two punches is a quarter of the time for which the peer has been relayed, within these limits.
const SHORTEST_PUNCH_PAUSE: Duration = Duration::from_secs(8);
const LONGEST_PUNCH_PAUSE: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(crate) struct Remote {
    pub(crate) addresses: Addresses,
    /// Spaces out the overlay's dials, and the searches for a detour.
    pub(crate) dials: Backoff,
    pub(crate) detours: Backoff,
    approach: Approach,
    /// The membership lists it as up.
    is_live: bool,
    /// It has gone down as a member since its addresses were set.
    has_departed: bool,
    /// It has been declared failed since its addresses were set.
    is_gone: bool,
    path: Option<BestPath>,
    search: Search,
    link: LinkDials,
    crowd: Crowd,
}

/// The attempts to find a better path for the overlay, since the peer has connected.
#[derive(Default)]
struct Search {
    upgrades: u32,
    next_upgrade: Option<Instant>,
    next_redial: Option<Instant>,
    /// Since when its link has been relayed and in use.
    relayed_since: Option<Instant>,
    punch_asked: Option<Instant>,
    punch_answered: Option<Instant>,
}

impl Remote {
    /// Returns how many addresses were rejected as not dialable.
    pub(crate) fn set_addresses(&mut self, peer: PeerId, texts: &[String]) -> u64 {
        (self.is_gone, self.has_departed) = (false, false);
        let before = self.addresses.listed().to_vec();
        let refused = self.addresses.set(peer, texts);
        if before != self.addresses.listed() {
            self.crowd.moved();
        }
        refused
    }

    /// This host has a new address, from which other ways may lead to the peer.
    pub(crate) const fn network_changed(&mut self, now: Instant) {
        self.dials.retry_now(now);
        self.crowd.moved();
    }

    fn set_member(&mut self, approach: Option<Approach>) {
        match &approach {
            Some(approach) if self.is_live && approach.clients == self.approach.clients => {}
            Some(_) if self.is_live => self.link.retry_now(),
            _ => self.link = LinkDials::default(),
        }
        (self.is_live, self.has_departed) = (approach.is_some(), approach.is_none());

        // A member is likely to return on the same link. But a public one may be unable to dial the others then.
        let is_thin = self.approach.is_thin && self.approach.rank > Rank::Public;
        self.approach = approach.unwrap_or_else(|| Approach { is_thin, ..Approach::default() });
    }

    /// The membership has declared it failed.
    pub(crate) const fn set_gone(&mut self) {
        self.is_gone = true;
        self.crowd.member_failed();
    }

    /// `None` once its last connection has closed.
    pub(crate) fn set_path(&mut self, path: Option<BestPath>) {
        let before = std::mem::replace(&mut self.path, path);
        let Some(path) = path else { return self.search = Search::default() };

        let has_new_sockets = path.sockets.is_some() && before.is_none_or(|before| before.sockets.is_none());
        if has_new_sockets || before.is_none_or(|before| before.is_direct != path.is_direct) {
            self.link.path_found(has_new_sockets);
        }
    }

    pub(crate) const fn is_live(&self) -> bool {
        self.is_live
    }

    pub(crate) const fn is_gone(&self) -> bool {
        self.is_gone
    }

    /// Whether the member has gone down without having failed.
    pub(crate) const fn has_left(&self) -> bool {
        self.has_departed && !self.is_gone
    }

    fn is_needless(&self, now: Instant) -> bool {
        let is_in_sight = self.is_live || self.path.is_some() || self.dials.recent(now).is_some();
        self.has_departed || (!is_in_sight && self.addresses.iter().next().is_none())
    }

    pub(crate) const fn approach(&self) -> &Approach {
        &self.approach
    }

    /// The path that a new link over the overlay would take, if the peer is connected.
    pub(crate) fn path(&self) -> Option<Path> {
        self.path.map(|path| path.kind)
    }

    /// The addresses that the overlay should dial now for a better path: the direct ones of a relayed peer, and those for
    /// QUIC of one that is connected over TCP.
    ///
    /// Behind a NAT, most such dials go to private addresses of other networks, and each costs 8 kB. So with `is_idle`, a
    /// relayed peer gets the next ones only rarely.
    pub(crate) fn take_upgrade(&mut self, is_idle: bool, now: Instant) -> Vec<Multiaddr> {
        let Search { upgrades, next_upgrade, .. } = &mut self.search;
        let Some(path) = self.path.filter(|path| !path.has_direct_quic) else {
            (*upgrades, *next_upgrade) = (0, None);
            return Vec::new();
        };
        let times = *upgrades;
        let is_early = is_idle && !path.is_direct && now < path.since + IDLE_UPGRADE * times.saturating_sub(1);
        if is_early || Some(now) < *next_upgrade {
            return Vec::new();
        }

        *upgrades = times.saturating_add(1);
        *next_upgrade = Some(now + jittered(UPGRADE_DELAY, times, MAX_UPGRADE_DELAY));

        // The dial that has led to this path has only just tried them.
        let is_better = |one: &&Multiaddr| !address::is_relayed(one) && (!path.is_direct || address::is_quic(one));
        self.addresses.iter().filter(|one| times > 0 && is_better(one)).cloned().collect()
    }

    /// Whether a peer whose connections are all stalled should be dialled now.
    pub(crate) fn take_redial(&mut self, slowness: u32, now: Instant) -> bool {
        let is_due = self.search.next_redial <= Some(now);
        if is_due {
            self.search.next_redial = Some(now + REDIAL * slowness);
        }
        is_due
    }

    /// When to punch a hole next. `moved` is when this node's own addresses last changed. Only that is worth another
    /// attempt for a peer without traffic.
    pub(crate) fn next_punch(&mut self, is_in_use: bool, moved: Instant, now: Instant) -> Option<Instant> {
        let path = self.path.filter(|path| !path.is_direct);
        let Search { relayed_since, punch_asked, punch_answered, .. } = &mut self.search;
        *relayed_since = relayed_since.or(Some(now)).filter(|_| is_in_use && path.is_some());

        let last = [*punch_asked, *punch_answered].into_iter().flatten().fold(path?.opened, Instant::max);
        if last < moved {
            return Some(last + SHORTEST_PUNCH_PAUSE);
        }
        let pause = last.saturating_duration_since((*relayed_since)?) / 4;
        Some(last + pause.clamp(SHORTEST_PUNCH_PAUSE, LONGEST_PUNCH_PAUSE))
    }

    pub(crate) const fn punch_asked(&mut self, now: Instant) {
        self.search.punch_asked = Some(now);
    }

    /// Whether to join a punch that the peer asks for. It gets one in each `pause`.
    pub(crate) fn answer_punch(&mut self, pause: Duration, now: Instant) -> bool {
        let is_due = self.search.punch_answered.is_none_or(|at| at + pause <= now);
        if is_due {
            self.search.punch_answered = Some(now);
        }
        is_due
    }

    /// Until when no link may be dialled.
    pub(crate) fn link_backoff(&self, now: Instant) -> Option<Instant> {
        self.link.backoff(now)
    }

    /// How long the dial of a link has to wait, so that all `members` of the realm do not dial the peer at once.
    pub(crate) fn link_pause(&mut self, members: u32, is_large: bool, now: Instant) -> Duration {
        self.crowd.pause(members, is_large, now)
    }

    pub(crate) fn plan_link(&mut self, occasion: &Occasion) -> Plan {
        let is_cut_short = occasion.goal == Goal::Any && self.link.take_cut_short();
        let (host, avoids_quic) = (self.addresses.host(), self.link.avoids_quic(occasion.now));
        Facts { approach: &self.approach, path: self.path, host, is_cut_short, avoids_quic }.plan(occasion)
    }

    /// Whether a link over the overlay would need a handshake of its own, although the listeners may yet answer.
    pub(crate) fn would_need_handshake(&self) -> bool {
        self.path.is_none() && self.approach.rank != Rank::Hidden
    }

    /// Whether it has recently answered a dial slowly, or is probably being dialled by many members.
    pub(crate) fn is_congested(&self, now: Instant) -> bool {
        self.crowd.is_congested(now)
    }

    /// Notes how fast a dial with [`Goal::Any`] was answered. Its greeting follows, and then its news.
    pub(crate) const fn link_dialled(&mut self, was_slow: bool) {
        self.link.was_slow = Some(was_slow);
    }

    pub(crate) fn note_link(&mut self, news: LinkNews, members: u32, config: &DialConfig, now: Instant) {
        match (news, self.link.was_slow.take()) {
            (LinkNews::Opened { dialled: true, .. }, Some(was_slow)) => self.crowd.linked(was_slow, now),
            (LinkNews::Failed | LinkNews::CutShort, Some(was_slow)) => self.crowd.dial_failed(was_slow, members, now),
            _ => {}
        }
        if let LinkNews::Opened { path, .. } = news {
            self.crowd.opened(path);
        }
        self.link.note(news, config, now);
    }

    /// Whether its link is relayed and has no traffic. Such a link starts no search for a better path.
    pub(crate) fn has_idle_link(&self) -> bool {
        self.link.is_idle()
    }

    /// The dial that should replace its link now, if any. [`Goal::Any`] moves the link to another carrier, which only one
    /// end `may_move`, so that it cannot go back and forth.
    pub(crate) fn review_link(&mut self, is_in_use: bool, may_move: bool, is_thin: bool, now: Instant) -> Option<Goal> {
        let carrier = self.path.and_then(|path| path.carrier).filter(|_| may_move);
        self.link.review(is_in_use, carrier, self.approach.clients.iter().any(is_quic), is_thin, now)
    }
}
