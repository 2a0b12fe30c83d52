//! Joins and periodic work.

use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_wire::PeerId;

use super::Membership;
use super::pending::{Join, Purpose};
use crate::packet::SwimId;
use crate::sample::sample;

/// Interval for checking timeouts and retries while any work is pending.
const BUSY: Duration = Duration::from_millis(50);

/// Maximum pending joins.
const MAX_JOINS: usize = 1_024;

/// Attempts per join, and the base of their exponential backoff.
const TRIES: u32 = 6;
const FIRST_PAUSE: Duration = Duration::from_millis(250);

/// A node that retries sparingly tries one failed member in this many rounds.
const SPARING_ROUNDS: u32 = 4;

impl Membership {
    /// Asks a node that is not a live member for its member list. Until one list has arrived, it asks members too.
    pub(super) fn join(&mut self, peer: PeerId, now: Instant) {
        let is_needless = self.has_compared && self.table.get_up(&peer).is_some();
        if peer == self.own.record().peer() || self.joins.contains_key(&peer) || is_needless {
            return;
        }
        // After its upgrade, a refused node sends its new record by itself.
        if self.note_outdated(&peer, now) || self.joins.len() >= MAX_JOINS {
            return;
        }

        // While many nodes join, a stranger is one whose news is still under way. Its first message brings its record.
        let pause = if self.has_compared { self.join_pause(now) } else { Duration::ZERO };
        self.joins.insert(peer, Join { tries: 0, again_at: now + pause.min(self.config.join_pause) });
        if pause.is_zero() {
            self.try_join(peer, now);
        }
    }

    fn try_join(&mut self, peer: PeerId, now: Instant) {
        let Some(join) = self.joins.get_mut(&peer) else { return };
        join.tries += 1;
        join.again_at = now + FIRST_PAUSE * 2u32.saturating_pow(join.tries.min(6));
        let down = self.table.get(&peer).filter(|member| !member.is_up()).map(|member| member.identity());
        self.start_comparison(peer, now);
        // If we have marked it as down, it must learn that in order to refute it. It may have done the same to us.
        if let Some(id) = down {
            self.detector.announce(id);
            self.apply_detector(now);
        }
    }

    pub(super) fn join_failed(&mut self, peer: PeerId, now: Instant) {
        let Some(join) = self.joins.get_mut(&peer) else { return };
        if join.tries >= TRIES {
            self.joins.remove(&peer);
        } else {
            join.again_at = join.again_at.max(now + FIRST_PAUSE);
        }
    }

    pub(super) fn lacks_first_comparison(&self) -> bool {
        !self.has_compared && self.table.up_len() > 0
    }

    /// Whether any join is still in its first attempts.
    pub(super) fn is_joining(&self) -> bool {
        self.joins.values().any(|join| join.tries <= 2)
    }

    pub(super) fn next_tick(&self) -> Option<Instant> {
        // The periodic jobs share the detector's timer.
        let idle = self.requests.is_empty() && self.settles.is_empty() && self.pulls.is_empty();
        if !idle || self.pulls_paused {
            return Some(self.schedule.busy_at);
        }

        self.joins.values().map(|join| join.again_at.max(self.schedule.busy_at)).min()
    }

    pub(super) fn tick(&mut self, now: Instant) {
        if self.schedule.busy_at <= now {
            self.schedule.busy_at = now + BUSY * self.slowness().pow(2).min(20);
            self.time_out(now);
            self.retry_joins(now);
            self.retry_pulls(now);
            self.ask_unconfirmed(now);
        }
        if self.schedule.compare_at <= now {
            self.schedule.compare_at = now + self.config.anti_entropy * self.slowness();
            self.repeat_recheck(now);
            self.start_comparisons(now);
            self.expire(now);
        }
        if self.schedule.retry_at <= now {
            let rounds = if self.retries_sparingly() { SPARING_ROUNDS } else { 1 };
            self.schedule.retry_at = now + self.config.retry_down * self.slowness() * rounds;
            if self.lacks_first_comparison() && self.joins.is_empty() {
                self.table.choose(1, &mut self.rng).into_iter().for_each(|peer| self.join(peer, now));
            }
            self.retry_lost(now);
            self.retry_down(now);
        }
    }

    /// Fails the requests that have timed out.
    fn time_out(&mut self, now: Instant) {
        let late: Vec<u64> = self.requests.iter().filter(|(_, ask)| ask.deadline <= now).map(|(id, _)| *id).collect();
        for id in late {
            if let Some(ask) = self.requests.remove(&id) {
                self.unanswered(ask, now);
            }
        }
    }

    fn retry_joins(&mut self, now: Instant) {
        let due: Vec<PeerId> =
            self.joins.iter().filter(|(_, join)| join.again_at <= now).map(|(peer, _)| *peer).collect();
        for peer in due {
            if self.is_asking(peer, |purpose| matches!(purpose, Purpose::Compare { .. })) {
                continue;
            }
            if self.joins.get(&peer).is_some_and(|join| join.tries >= TRIES) {
                self.joins.remove(&peer);
            } else {
                self.try_join(peer, now);
            }
        }
    }

    /// Forgets the members that have been down for too long, and the refused nodes that have been silent for as long.
    fn expire(&mut self, now: Instant) {
        let age = |since: Instant| now.saturating_duration_since(since);
        self.outdated.retain(|_, known| age(known.reported) < self.config.forget_down);

        let forgotten: Vec<SwimId> = self
            .table
            .iter_down()
            .filter(|member| age(member.since) >= self.config.forget_down)
            .map(|member| member.identity())
            .collect();
        for id in forgotten {
            self.give_up(id, now);
        }
    }

    /// Sends our record to a member that failed long ago. If it arrives, this node joins there like a new one.
    fn retry_lost(&mut self, now: Instant) {
        let Some(peer) = self.lost.take_turn(now) else { return };

        if self.filter.as_ref().is_none_or(|filter| filter.readmits(peer)) {
            self.send(peer, Bytes::new(), Vec::new());
        } else {
            self.lost.remove(peer);
        }
    }

    /// Each retry of a failed member costs a handshake. On a thin link, these delay the news of the same members that a
    /// live one can bring.
    fn retries_sparingly(&self) -> bool {
        self.is_link_thin && self.table.up_len() > 0
    }

    /// Tries some of the members that failed: a partition may have healed.
    fn retry_down(&mut self, now: Instant) {
        let failed = self.failed().map(|member| member.record.peer());
        let failed: Vec<PeerId> = failed.filter(|peer| self.detector.looks_for(*peer)).collect();
        let count = if self.retries_sparingly() { 1 } else { self.fan_out().max(2) };
        for peer in sample(&failed, count, &mut self.rng) {
            if let Some(id) = self.table.get(&peer).map(|member| member.identity()) {
                self.detector.announce(id);
            }
        }
        self.apply_detector(now);
    }
}
