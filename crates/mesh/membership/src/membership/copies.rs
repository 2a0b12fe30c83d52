//! Fetches the state of members from a neighbour, which saves a handshake with each. The digest in a member's signed
//! record proves the copy.

use std::time::{Duration, Instant};

use sinew_wire::{PeerId, codec};

use super::Membership;
use super::member::Pull;
use super::pending::Purpose;
use crate::state::{self, Change};
use crate::wire::{Blob, MAX_ASKED, PAGE_ROOM, Page, Request, StateCopy};
use crate::{Key, Refused, Value};

/// After this many tries, the state is pulled from its origin.
const TRIES: u32 = 10;

/// The pause grows by this with each try. The neighbour may be fetching the state itself.
const PAUSE: Duration = Duration::from_millis(40);

impl Membership {
    /// The member to ask for a copy of `peer`'s state: the one that brought its record, and now and then another.
    pub(super) fn copy_source(&self, peer: &PeerId, now: Instant) -> Option<PeerId> {
        let member = self.table.get(peer).filter(|member| member.record.digest.is_some())?;
        let neighbours = self.detector.neighbours();

        // The neighbours of a member on a thin link need longer for their own pulls, and all others would dial it at once.
        let patience = self.detector.patience(Duration::ZERO, peer);
        let has_waited = member.copy_tries >= TRIES && member.stalled.is_none_or(|since| since + patience <= now);
        if !self.detector.is_large() || has_waited || neighbours.contains(peer) {
            return None;
        }

        let is_up = self.table.get(&member.source).is_some_and(|one| one.is_up());
        let source = if is_up && member.copy_tries % 3 < 2 {
            member.source
        } else {
            *neighbours.iter().cycle().nth(member.copy_tries as usize)?
        };
        (source != *peer).then_some(source)
    }

    pub(super) fn ask_copies(&mut self, source: PeerId, peers: &[PeerId], now: Instant) {
        for peers in peers.chunks(MAX_ASKED) {
            let request = Request::Copies { peers: peers.to_vec() };
            let number = self.ask(source, &request, Purpose::Copies { asked: peers.to_vec() }, now);
            self.pulls_paused |= number.is_none();

            for peer in peers {
                if let Some(member) = self.table.get_up(peer) {
                    member.pull = number.map_or(Pull::Later(now + PAUSE), Pull::Asked);
                }
            }
        }
    }

    /// The complete replicas of `peers`, as many as fit into a response.
    pub(super) fn copies_of(&self, peers: &[PeerId]) -> Vec<StateCopy> {
        let mut copies = Vec::new();
        let mut size = 0;
        for member in peers.iter().filter_map(|peer| self.table.get(peer)).filter(|member| member.is_up()) {
            if size > PAGE_ROOM {
                break;
            }
            if member.version() != member.record.version || member.replica.bytes() > state::MAX_COPIED {
                continue;
            }

            let entries = state::encode(member.published());
            size += entries.len() + member.record.signed.len();
            if member.record.digest == Some(state::digest(&entries)) {
                let record = Blob(member.record.signed.clone());
                copies.push(StateCopy { peer: member.record.peer(), record, entries: Blob(entries.into()) });
            }
        }
        copies
    }

    /// Applies the copies that have come, and schedules another try for the rest.
    pub(super) fn on_copies(
        &mut self,
        from: PeerId,
        asked: &[PeerId],
        copies: &[StateCopy],
        now: Instant,
    ) -> Result<(), Refused> {
        let mut wanted = copies.iter().filter(|copy| asked.contains(&copy.peer));
        let outcome = wanted.try_for_each(|copy| self.on_copy(from, copy, now));

        let was_fruitful = asked.iter().filter_map(|peer| self.table.get(peer)).any(|one| one.pull == Pull::Idle);
        let pause = PAUSE * self.detector.slowness();
        for peer in asked {
            if let Some(member) = self.table.get_up(peer).filter(|member| matches!(member.pull, Pull::Asked(_))) {
                // It may only have lacked room in the response.
                member.copy_tries += u32::from(!was_fruitful);
                member.pull = Pull::Later(now + pause * member.copy_tries);
                self.pulls_paused = true;
            }
        }
        outcome
    }

    fn on_copy(&mut self, from: PeerId, copy: &StateCopy, now: Instant) -> Result<(), Refused> {
        match self.on_record(from, &copy.record.0, now) {
            Err(refused) if refused.is_hostile() => return Err(refused),
            _ => {}
        }

        let Some(member) = self.table.get_up(&copy.peer) else { return Ok(()) };
        let version = member.record.version;
        if member.record.signed != copy.record.0 || member.version() >= version {
            return Ok(());
        }
        if member.record.digest != Some(state::digest(&copy.entries.0)) {
            return Err(Refused::Signature);
        }

        let entries: Vec<(Key, Value)> = codec::decode(&copy.entries.0)?;
        let changes: Vec<_> =
            entries.into_iter().map(|(key, value)| Change { version, key, value: Some(value) }).collect();
        if let Some(problem) = changes.iter().find_map(Change::problem) {
            return Err(Refused::Key(problem));
        }

        let id = member.identity();
        let cursor = member.replica.next();
        self.apply_page(
            id,
            cursor,
            Page { epoch: id.epoch, reset: true, version, upto: version, more: false, changes },
            now,
        )
    }
}
