//! Moves relayed traffic to the best carrier.
//!
//! While a relayed link is in use, the end with the smaller id starts a [comparison](crate::detour::offers) at regular
//! times. If that yields another carrier, this end takes a detour through it. The link moves to the new connection as it
//! would to a direct one, and only then is the old connection closed.

use std::time::{Duration, Instant};

use libp2p::swarm::{ConnectionId, Stream};
use sinew_wire::PeerId;

use super::detour_state::Step;
use super::peer::{Connection, Peer};
use super::{Opening, Task, count};
use crate::detour::offers::{self, Candidate, OFFERS, Offers};
use crate::streams::Kind;
use crate::{Rank, peer_id};

/// The time between two comparisons. It is shorter than the life of an unused connection in a large realm.
const ROUND: Duration = Duration::from_secs(15);

/// The most comparisons that one sweep starts.
const PER_SWEEP: usize = 8;

/// A peer gets one answer in this time.
const LEAST_PAUSE: Duration = Duration::from_secs(2);

/// How long a carrier is left out that has not granted a detour.
const REFUSED: Duration = Duration::from_secs(55);

/// How long the old connection stays open beside the new one, so that links can move without a break.
const HANDOVER: Duration = Duration::from_secs(15);

/// In a large realm the two ends may share no good carrier. Every so many rounds, both connect to the best members.
const SCOUTING_ROUNDS: u32 = 3;
const SCOUTED: usize = 4;

impl Task {
    /// Whether a link to the peer carries traffic. Only that is worth a search for a better path.
    pub(super) fn is_in_use(&self, peer: &Peer) -> bool {
        peer.links() > usize::from(self.shared.remote(&peer.id).has_idle_link())
    }

    /// Starts the comparisons that are due, and closes the connections that a better one has replaced.
    pub(super) fn review_carriers(&mut self, now: Instant) {
        for peer in self.peers.values_mut() {
            // A carrier that has granted its detour has not refused, even if it fails before the next round.
            peer.review.asked = peer.review.asked.filter(|asked| peer.through(peer_id::to_libp2p(asked)).is_none());

            let replaced = if self.own < peer.id { replaced(peer, now) } else { Vec::new() };
            for connection in replaced {
                count!(self, closed_duplicate);
                self.swarm.close_connection(connection);
            }
        }

        let is_due = |peer: &&Peer| {
            self.own < peer.id && !peer.is_direct() && peer.answers() && peer.review.next <= now && self.is_in_use(peer)
        };
        let mut due: Vec<_> = self.peers.values().filter(is_due).map(|peer| (peer.review.next, peer.id)).collect();
        due.sort_unstable();
        for (_, peer) in due.into_iter().take(if self.takes_detours() { PER_SWEEP } else { 0 }) {
            self.compare_carriers(peer, now);
        }
    }

    fn compare_carriers(&mut self, id: PeerId, now: Instant) {
        let is_large = self.is_large();
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let Some(current) = current_carrier(peer) else { return };

        let scouts = is_large && peer.review.rounds.is_multiple_of(SCOUTING_ROUNDS);
        peer.review.rounds = peer.review.rounds.wrapping_add(1);
        peer.review.next = now + ROUND;
        peer.review.refusals.retain(|(_, until)| now < *until);
        if let Some(asked) = peer.review.asked.take().filter(|asked| *asked != current) {
            peer.review.refusals.push((asked, now + REFUSED));
        }

        self.prefer(id, current, now);
        let carriers = self.offers_for(id, current);
        if !scouts && carriers.iter().all(|(carrier, _)| *carrier == current) {
            return;
        }

        if scouts {
            self.scout(id, now);
        }
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.review.offers = Some(Offers { scouts, carriers });
        }
        self.open_stream(id, Kind::Detour, Opening::Detour { carrier: id, to: id });
    }

    /// The current carrier and the best others, without those of a worse rank.
    fn offers_for(&self, id: PeerId, current: PeerId) -> Vec<(PeerId, Duration)> {
        let refusals = self.peers.get(&id).map(|peer| peer.review.refusals.as_slice()).unwrap_or_default();
        let has_refused = |carrier: &PeerId| refusals.iter().any(|(refuser, _)| refuser == carrier);
        let worst = self.candidate(current).map_or(Rank::Hidden, |current| current.rank);

        let mut candidates: Vec<_> = self.peers.keys().filter_map(|peer| self.candidate(*peer)).collect();
        candidates.retain(|one| one.carrier == current || (one.rank <= worst && !has_refused(&one.carrier)));
        candidates.sort_unstable_by_key(|one| (one.carrier != current, *one));
        candidates.iter().take(OFFERS).map(|one| (one.carrier, one.rtt)).collect()
    }

    /// `None` unless this node has a working direct connection to the carrier.
    fn candidate(&self, carrier: PeerId) -> Option<Candidate> {
        let peer = self.peers.get(&carrier).filter(|peer| peer.is_member() && peer.answers() && peer.is_direct())?;
        Some(Candidate { rank: self.rank(peer), rtt: peer.least_rtt(), carrier })
    }

    fn scout(&mut self, peer: PeerId, now: Instant) {
        let mut carriers = self.shared.remotes.lock().best_carriers(SCOUTED);
        carriers.extend(self.shared.remote(&peer).approach().anchors.clone());
        self.connect_carriers(carriers, now);
    }

    pub(super) fn send_offers(&mut self, to: PeerId, stream: Stream) {
        let Some(peer) = self.peers.get_mut(&to) else { return };
        let Some((offers, current)) = peer.review.offers.take().zip(current_carrier(peer)) else { return };

        self.spawn_step(async move {
            offers.ask(stream, current).await.map_or(Step::Over, |carrier| Step::Chosen { by: to, carrier })
        });
    }

    pub(super) fn read_offers(&mut self, by: PeerId, current: PeerId, mut stream: Stream, now: Instant) {
        let Some(peer) = self.peers.get_mut(&by).filter(|peer| peer.review.next <= now) else {
            return count!(self, refused_streams);
        };

        peer.review.next = now + LEAST_PAUSE;
        self.spawn_step(async move {
            Offers::read(&mut stream).await.map_or(Step::Over, |offers| Step::Offered { by, current, offers, stream })
        });
    }

    pub(super) fn on_offers(&mut self, by: PeerId, current: PeerId, offers: &Offers, stream: Stream, now: Instant) {
        let whole_path = |(carrier, theirs): &(PeerId, Duration)| {
            let ours = self.candidate(*carrier)?;
            Some(Candidate { rtt: ours.rtt + *theirs, ..ours })
        };
        let common: Vec<_> = offers.carriers.iter().filter_map(whole_path).collect();
        let choice = offers::choose(current, &common);

        self.prefer(by, choice, now);
        if offers.scouts && self.has_spare_handshakes() {
            self.scout(by, now);
        }
        self.spawn_step(async move {
            let _asked_again = offers::answer(stream, choice).await;
            Step::Over
        });
    }

    pub(super) fn on_choice(&mut self, by: PeerId, carrier: PeerId, now: Instant) {
        if self.candidate(carrier).is_none() {
            return;
        }
        let Some(peer) = self.peers.get_mut(&by).filter(|peer| !peer.is_direct()) else { return };

        if peer.through(peer_id::to_libp2p(&carrier)).is_none() {
            tracing::debug!(peer = %by, %carrier, "found a better carrier");
            peer.review.asked = Some(carrier);
            self.open_stream(carrier, Kind::Detour, Opening::Detour { carrier, to: by });
        }
        self.prefer(by, carrier, now);
    }

    fn prefer(&mut self, id: PeerId, carrier: PeerId, now: Instant) {
        // The route to the carrier may have changed, so it is pinged in each round.
        for connection in self.peers.get_mut(&carrier).into_iter().flat_map(|peer| &mut peer.connections) {
            connection.pinged.take_if(|pinged| *pinged + ROUND / 2 < now);
        }

        let carrier = Some(peer_id::to_libp2p(&carrier));
        if let Some(peer) = self.peers.get_mut(&id).filter(|peer| peer.carrier != carrier) {
            peer.carrier = carrier;
            peer.review.changed = now;
            self.dirty = true;
        }
    }
}

/// The carrier that the peer's links take, or are moving to.
fn current_carrier(peer: &Peer) -> Option<PeerId> {
    let working = peer.connections.iter().filter(|one| one.relayed && one.works() && one.admitted);
    let current = working.min_by_key(|one| (one.relay != peer.carrier, one.links() == 0, one.opened))?;
    peer_id::from_libp2p(&current.relay?)
}

/// Marks and returns the connections through other carriers than the chosen one, once the links have had time to move.
fn replaced(peer: &mut Peer, now: Instant) -> Vec<ConnectionId> {
    let Some(kept) = peer.carrier.and_then(|carrier| peer.through(carrier)) else { return Vec::new() };
    let (heard, since) = (kept.heard, kept.opened.max(peer.review.changed));

    // The peer may have opened another connection because it has seen the chosen one break.
    let is_replaced = |one: &Connection| {
        one.relayed && one.relay != peer.carrier && one.opened < heard && since.max(one.opened) + HANDOVER < now
    };
    let replaced = peer.connections.iter_mut().filter(|one| !one.closing && is_replaced(one));
    replaced
        .map(|one| {
            one.closing = true;
            one.id
        })
        .collect()
}
