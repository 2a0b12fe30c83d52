//! Spreads suspicions and their refutations, and declares members down.

use std::time::{Duration, Instant};

use sinew_wire::PeerId;
use sinew_wire::round_trip::patience;

use super::contacts::SLOW_ROUND_TRIP;
use super::state::{Rumour, Suspicion, Verdict};
use super::{Detector, DetectorEvent};
use crate::packet::{Message, State, SwimId, Update};

/// For how many probe periods an update rides on other packets, in case its gossip is lost.
const RUMOUR_PERIODS: u32 = 4;

/// A far suspect gets this many times the usual six round trips. Its refutation may have to wait for a new connection,
/// whose handshakes take as long, and lose packets too.
const FAR_FACTOR: u32 = 3;

impl Detector {
    fn spread(&mut self, update: Update, now: Instant) {
        if self.rumours.get(&update.id.peer).is_none_or(|rumour| rumour.update != update) {
            let until = now + self.config.probe_period * RUMOUR_PERIODS * self.slowness();
            self.rumours.insert(update.id.peer, Rumour { update, until });
            self.news.insert(update.id.peer, update);
        }
    }

    /// Suspects a member that has missed this node's probes.
    pub(super) fn accuse(&mut self, peer: PeerId, now: Instant) {
        let Some(member) = self.members.get(&peer) else { return };
        self.apply(member.update(State::Suspect), now);

        if let Some(suspicion) = self.suspicions.get_mut(&peer) {
            suspicion.is_own = true;
        }
    }

    /// Handles a peer's claim that a member has failed.
    pub(crate) fn declared(&mut self, id: SwimId, now: Instant) {
        let Some(member) = self.members.get_mut(&id.peer).filter(|member| member.id == id) else { return };
        if let Some((verdict @ Verdict::Void, _)) = &mut member.failure {
            *verdict = Verdict::Firm;
        }

        let update = member.update(State::Down);
        self.apply(update, now);
    }

    /// Applies an update about another node, and spreads it if it is news.
    ///
    /// The author of a verdict may be the one that was cut off. So a verdict counts only once the member has had time
    /// to refute the suspicion here.
    pub(super) fn apply(&mut self, update: Update, now: Instant) {
        let peer = update.id.peer;
        let Some(member) = self.members.get_mut(&peer).filter(|held| held.id == update.id && held.is_up) else {
            return;
        };

        if update.incarnation < member.incarnation {
            let refutation = member.update(State::Alive);
            if update.state != State::Alive && !self.suspicions.contains_key(&peer) {
                self.spread(refutation, now);
            }
            return;
        }

        let mut is_news = update.incarnation > member.incarnation;
        if is_news {
            member.incarnation = update.incarnation;
            self.suspicions.remove(&peer);
            // It would end in a new suspicion, without the help of others.
            self.probes.remove(&peer);
        }

        if update.state != State::Alive {
            is_news |= !self.suspicions.contains_key(&peer);
            let new = Suspicion {
                since: now,
                is_own: false,
                is_declared: false,
                round_trip: Duration::ZERO,
                postponed: None,
            };
            let suspicion = self.suspicions.entry(peer).or_insert(new);

            if update.state == State::Down && !std::mem::replace(&mut suspicion.is_declared, true) {
                is_news = true;
                self.verdict_at = Some(now);
            }
            self.alert(now);
        }

        if is_news {
            self.spread(update, now);
        }
    }

    /// Answers an update about this node.
    pub(super) fn refute(&mut self, update: Update, may_renew: bool, now: Instant) {
        match (update.state, update.incarnation.checked_add(1)) {
            (State::Alive, _) => {}
            (State::Suspect, Some(next)) => {
                self.incarnation = self.incarnation.max(next);
                self.spread(Update { id: self.me, incarnation: self.incarnation, state: State::Alive }, now);
            }
            _ if may_renew => self.renew(now),
            _ => {}
        }
    }

    pub(crate) fn renew(&mut self, now: Instant) {
        self.note_return(now);
        if let Some(life) = self.me.life.checked_add(1) {
            self.rename(SwimId { life, ..self.me });
            self.events.push(DetectorEvent::Renewed(self.me));
        }
    }

    /// Ends the suspicions that have lasted long enough.
    pub(super) fn judge(&mut self, now: Instant) {
        let ends: Vec<_> = self.suspicions.iter().map(|(peer, one)| (*peer, self.end_of(peer, one))).collect();
        self.verdict_at = ends.iter().map(|(_, at)| *at).filter(|at| now < *at).min();

        let is_cut_off = ends.iter().any(|(_, at)| *at <= now) && self.is_outnumbered(now);

        for (peer, _) in ends.into_iter().filter(|(_, at)| *at <= now) {
            let Some(suspicion) = self.suspicions.remove(&peer) else { continue };
            let Some(verdict) = self.members.get(&peer).map(|member| member.update(State::Down)) else { continue };

            if suspicion.is_own || suspicion.is_declared {
                self.down(verdict.id);
                self.members.entry(peer).and_modify(|member| member.failure = Some((Verdict::Firm, now)));
            }
            if suspicion.is_own {
                self.spread(verdict, now);
            }
            if suspicion.is_own && !is_cut_off {
                self.send(verdict.id, Message::TurnUndead);
            }
        }

        // The first members were lost before this node could tell that it is cut off.
        if is_cut_off {
            self.change_verdicts(Verdict::Firm, Verdict::Local);
        }
    }

    fn end_of(&self, peer: &PeerId, suspicion: &Suspicion) -> Instant {
        let round_trip = self.contacts.distance(peer, suspicion.round_trip) * FAR_FACTOR;
        let time = patience(self.patience(self.config.suspicion, peer), round_trip);
        let silent_since = self.contacts.last_heard(peer).map_or(suspicion.since, |at| at.max(suspicion.since));

        // The first connection may have to cross a thin link. In a large realm, most members never need one.
        let is_distance_unknown = !self.is_large() && self.contacts.is_connecting(peer);

        let end = if suspicion.is_declared {
            silent_since + time * 3 / 4
        } else if suspicion.is_own && is_distance_unknown {
            silent_since + patience(time, SLOW_ROUND_TRIP)
        } else if suspicion.is_own {
            silent_since + time
        } else {
            // Its refutation was lost, so it lapses.
            suspicion.since + time * 3
        };
        suspicion.postponed.map_or(end, |at| at.max(end))
    }
}
