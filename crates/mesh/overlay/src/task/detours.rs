//! Looks for detours to peers that can't be dialled, and carries those of others.

use std::sync::Arc;
use std::time::{Duration, Instant};

use libp2p::swarm::Stream;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use rand::seq::SliceRandom;
use sinew_wire::PeerId;

use super::detour_state::{Request, Search, Step};
use super::messages::Slot;
use super::peer::Peer;
use super::{Opening, Task, TaskResult, count};
use crate::detour::{self, Header};
use crate::streams::Kind;
use crate::{Rank, Reserve, peer_id};

/// How long a dial may try before a detour is looked for as well.
pub(super) const DIRECT_FIRST: Duration = Duration::from_millis(1500);

/// The same, if only a peer in this node's own network can answer the dial.
const NEIGHBOUR_FIRST: Duration = Duration::from_millis(250);

/// Peers that one search asks, one per tick. The next search picks others.
const CANDIDATES: usize = 8;

/// How many of them are picked regardless of their rank.
const AT_RANDOM: usize = 3;

/// Maximum searches at once. Other peers get their turn when they are dialled again.
const SEARCHES: usize = 64;

/// Maximum detours that this node carries or is setting up. Further ones are refused, and ask another node.
const CARRIED: usize = 1024;

/// How long a carrier hesitates whose own path to the destination is relayed, so that a shorter detour comes first.
const SHORTER_FIRST: Duration = Duration::from_secs(2);

/// In a large realm a detour is made only when work needs it. This is how long the work and the carrier wait for it.
const ON_DEMAND: Duration = Duration::from_secs(3);

/// How often a carrier looks whether its own dial has succeeded.
const DIAL_POLL: Duration = Duration::from_millis(50);

impl Task {
    pub(super) fn takes_detours(&self) -> bool {
        self.config.reserve != Reserve::Never
    }

    /// Looks for a detour to a peer from `start` on, unless a connection to it works by then.
    pub(super) fn seek_detour(&mut self, to: PeerId, start: Instant) {
        // From behind a NAT, a member without a public address answers at once or not at all.
        let is_doubtful = self.reach.router().is_some()
            && self.shared.remote(&to).approach().rank > Rank::Public
            && !self.may_dial_through_relay(&to);
        let start =
            if is_doubtful { start.min(Instant::now() + NEIGHBOUR_FIRST * self.slowness_towards(&to)) } else { start };

        if let Some(search) = self.detours.searches.get_mut(&to) {
            search.start = search.start.min(start);
        } else if self.takes_detours()
            && self.detours.searches.len() < SEARCHES
            && self.shared.remote(&to).detours.may_dial(start)
        {
            self.detours.searches.insert(to, Search { start, candidates: None, paused_until: None });

            let anchors = self.shared.remote(&to).approach().anchors.clone();
            self.connect_carriers(anchors, Instant::now());
        }
    }

    /// After a failed dial, keeps the work for a member while a detour is sought. Returns whether it does.
    pub(super) fn await_detour(&mut self, to: PeerId, now: Instant) -> bool {
        if !self.is_on_demand(&to) || !self.detours.searches.contains_key(&to) {
            return false;
        }

        self.seek_detour(to, now);
        let until = now + ON_DEMAND * self.slowness();
        if let Some(peer) = self.peers.get_mut(&to) {
            peer.detour_until.get_or_insert(until);
        }
        true
    }

    pub(super) fn connect_carriers(&mut self, carriers: Vec<PeerId>, now: Instant) {
        for carrier in carriers {
            if self.is_on_demand(&carrier) {
                self.peer_mut(carrier, now).used = now;
                self.connect(carrier, now);
            }
        }
    }

    /// Lets each search ask its next candidate.
    pub(super) fn advance_searches(&mut self, now: Instant) {
        if self.detours.searches.is_empty() {
            return;
        }

        self.stirred = now;
        let mut searches = std::mem::take(&mut self.detours.searches);
        searches.retain(|to, search| {
            if self.peers.get(to).is_some_and(Peer::answers) {
                self.shared.remote_mut(*to).detours.reset();
                return false;
            }
            if now < search.start || search.paused_until.is_some_and(|until| now < until) {
                return true;
            }
            if self.slowness() > 1 && !self.has_spare_handshakes() {
                return true;
            }
            let anchors = self.shared.remote(to).approach().anchors.clone();
            let is_connecting = |anchor: &PeerId| self.peers.get(anchor).is_some_and(|peer| !peer.is_member());
            if !anchors.is_empty() && anchors.iter().all(is_connecting) && now < search.start + DIRECT_FIRST {
                return true;
            }

            let Some(carrier) = search.candidates.get_or_insert_with(|| self.carriers(to)).pop() else {
                self.shared.remote_mut(*to).detours.failed(now);
                return false;
            };
            self.open_stream(carrier, Kind::Detour, Opening::Detour { carrier, to: *to });
            true
        });
        self.detours.searches = searches;
    }

    /// Some connected members, the best last.
    ///
    /// They include the anchors of `to`, and the oldest peer, because this node probably joined through it, and others may
    /// reach nobody else. Some are picked at random, so that repeated searches find any member that can help.
    fn carriers(&self, to: &PeerId) -> Vec<PeerId> {
        let anchors = self.shared.remote(to).approach().anchors.clone();
        let is_near =
            |peer: &&Peer| peer.is_member() && peer.answers() && (peer.is_direct() || anchors.contains(&peer.id));
        let mut near: Vec<&Peer> = self.peers.values().filter(is_near).collect();
        near.shuffle(&mut rand::rng());

        let oldest = near.iter().min_by_key(|peer| peer.since).map(|peer| peer.id);
        let is_likely = |peer: &Peer| anchors.contains(&peer.id) || Some(peer.id) == oldest;
        near.sort_by_cached_key(|peer| (!is_likely(peer), self.rank(peer)));
        if let Some(rest) = near.get_mut(CANDIDATES - AT_RANDOM..) {
            rest.shuffle(&mut rand::rng());
        }
        near.truncate(CANDIDATES);

        // The anchors are the best of the members that `to` is known to reach.
        near.sort_by_cached_key(|peer| {
            (!anchors.contains(&peer.id), self.rank(peer), !is_likely(peer), peer.least_rtt())
        });
        near.iter().rev().map(|peer| peer.id).collect()
    }

    /// A relay says that it is one when it identifies itself, which may be before its record arrives.
    pub(super) fn rank(&self, peer: &Peer) -> Rank {
        if peer.relays { Rank::Relay } else { self.shared.remote(&peer.id).approach().rank }
    }

    pub(super) fn ask_for_detour(&mut self, carrier: PeerId, to: PeerId, stream: Stream) {
        if carrier == to {
            return self.send_offers(to, stream);
        }

        self.spawn_step(async move {
            detour::ask(stream, to).await.map_or(Step::Over, |stream| Step::Granted { carrier, to, stream })
        });
    }

    pub(super) fn on_detour_stream(&mut self, by: PeerId, mut stream: Stream) {
        let Some(slot) = Slot::take(&self.shared.carried, CARRIED).filter(|_| self.takes_detours()) else {
            return count!(self, refused_detours);
        };
        self.spawn_step(async move {
            Header::read(&mut stream).await.map_or(Step::Over, |header| Step::Announced { by, header, stream, slot })
        });
    }

    pub(super) fn on_detour_step(&mut self, step: Step, now: Instant) {
        match step {
            Step::Granted { carrier, to, stream } => self.take_detour(carrier, to, stream, now),
            Step::Announced { by, header: Header::To(to), stream, slot } => {
                self.consider(Request { from: by, to, stream, slot }, now);
            }
            Step::Announced { by, header: Header::From(from), stream, .. } => {
                if !self.detours.entrance.arrive(peer_id::to_libp2p(&by), peer_id::to_libp2p(&from), stream) {
                    count!(self, refused_detours);
                }
            }
            Step::Announced { by, header: Header::Compare(current), stream, .. } => {
                self.read_offers(by, current, stream, now);
            }
            Step::Offered { by, current, offers, stream } => self.on_offers(by, current, &offers, stream, now),
            Step::Chosen { by, carrier } => self.on_choice(by, carrier, now),
            Step::Waited(request) => self.open_stream(request.to, Kind::Detour, Opening::Carry(request)),
            Step::Dialling(request, until) => self.carry_once_connected(request, until, now),
            Step::Ended(ends) => self.circuit_closed(ends.map(|end| peer_id::to_libp2p(&end))),
            Step::Over => {}
        }
    }

    fn take_detour(&mut self, carrier: PeerId, to: PeerId, stream: Stream, now: Instant) {
        if self.peers.get(&to).is_some_and(|peer| peer.answers() && peer.review.asked != Some(carrier)) {
            return;
        }

        // The carriers may agree only after the search has run out of candidates.
        if !self.peers.get(&to).is_some_and(Peer::answers) && self.detours.searches.len() < SEARCHES {
            let ended = Search { start: now, candidates: Some(Vec::new()), paused_until: None };
            self.detours.searches.entry(to).or_insert(ended);
        }
        if let Some(search) = self.detours.searches.get_mut(&to) {
            // Several slow carriers may agree, and their connections would leave no room for a direct one.
            if search.paused_until.is_some_and(|until| now < until) {
                return;
            }
            search.paused_until = Some(now + DIRECT_FIRST);
        }
        tracing::debug!(peer = %to, %carrier, "taking a detour");
        count!(self, detours_taken);
        let through = vec![detour::address(peer_id::to_libp2p(&carrier))];
        let options = DialOpts::peer_id(peer_id::to_libp2p(&to)).condition(PeerCondition::Always).addresses(through);
        self.detours.entrance.set_departure(Some(stream));
        let _the_search_goes_on = self.dial(options.build());
        self.detours.entrance.set_departure(None);
    }

    /// Carries a detour if this node has a working connection to its destination. In a large realm it may dial that.
    fn consider(&mut self, request: Request, now: Instant) {
        let destination = self.peers.get(&request.to).filter(|peer| peer.is_member() && peer.id != request.from);
        let path = destination.and_then(|peer| peer.best(self.own)).filter(|path| !path.stalled);
        match path.map(|path| path.relay) {
            Some(None) => self.open_stream(request.to, Kind::Detour, Opening::Carry(request)),
            Some(Some(relay)) if relay != peer_id::to_libp2p(&request.from) => self.carry_later(request),
            None if !self.peers.contains_key(&request.to)
                && self.is_on_demand(&request.to)
                && !self.shared.is_path_thin(&request.to)
                && self.has_spare_handshakes()
                && self.budget.has_spare(now) =>
            {
                if self.dial_nearby(peer_id::to_libp2p(&request.to), now) {
                    self.budget.take(now);
                }
                self.carry_once_connected(request, now + ON_DEMAND, now);
            }
            _ => {}
        }
    }

    fn carry_once_connected(&mut self, request: Request, until: Instant, now: Instant) {
        if self.peers.get(&request.to).is_some_and(|peer| peer.is_member() && peer.is_direct()) {
            self.open_stream(request.to, Kind::Detour, Opening::Carry(request));
        } else if now < until {
            self.spawn_step(async move {
                tokio::time::sleep(DIAL_POLL).await;
                Step::Dialling(request, until)
            });
        }
    }

    fn carry_later(&mut self, request: Request) {
        self.spawn_step(async move {
            tokio::time::sleep(SHORTER_FIRST).await;
            Step::Waited(request)
        });
    }

    pub(super) fn carry(&mut self, request: Request, destination: Stream) {
        let Request { from, to, stream, slot } = request;
        count!(self, detours_carried);
        self.circuit_opened([from, to].map(|end| peer_id::to_libp2p(&end)));
        let counters = Arc::clone(&self.shared.counters);
        self.spawn_step(async move {
            detour::carry(from, stream, destination, &counters.detour_bytes_carried).await;
            drop(slot);
            Step::Ended([from, to])
        });
    }

    pub(super) fn spawn_step(&mut self, step: impl Future<Output = Step> + Send + 'static) {
        self.tasks.spawn(async move { TaskResult::Detour(step.await) });
    }
}
