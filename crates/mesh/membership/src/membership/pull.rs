//! Pulls the published state of members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_wire::PeerId;

use super::Membership;
use super::member::Pull;
use super::pending::Purpose;
use crate::packet::SwimId;
use crate::record::check_changes;
use crate::replica::{KeyUpdate, PageCursor};
use crate::wire::{Page, Request};
use crate::{Event, Record, Refused};

/// Delay after the first failure. It doubles up to [`LONGEST`].
const PAUSE: Duration = Duration::from_millis(250);
const LONGEST: Duration = Duration::from_secs(1);

/// A member's changes are overdue if none of them has arrived for this long.
const OVERDUE: Duration = Duration::from_secs(2);

impl Membership {
    /// The members whose records announce changes that this node has been unable to fetch, with the announced version.
    pub fn overdue(&self, now: Instant) -> Vec<(PeerId, u64)> {
        if self.next_tick().is_none() {
            return Vec::new();
        }

        let patience = OVERDUE * self.slowness();
        let overdue = self.table.iter_up().filter(|member| member.stalled.is_some_and(|since| since + patience <= now));
        overdue.map(|member| (member.record.peer(), member.record.version)).collect()
    }

    /// Applies the changes that a record carries inline, and queues a pull if they are not enough.
    pub(super) fn apply_inline(&mut self, record: &Arc<Record>, now: Instant) {
        let spare = self.config.max_bytes.saturating_sub(self.held_bytes);
        let Some(member) = self.table.get_up(&record.peer()) else { return };
        let mut updates = Vec::new();
        let before = (member.replica.len(), member.replica.bytes());
        let taken =
            member.replica.apply(record.base, record.version, &record.changes, &self.config, spare, &mut updates);
        member.note_progress(false, now);
        let after = (member.replica.len(), member.replica.bytes());
        self.account(before, after);
        self.emit_changes(record.peer(), updates);
        if let Err(refused) = taken {
            self.count(&refused);
            self.make_room(&refused);
            self.pull_failed(super::member::identity(record), now);
            return;
        }
        self.queue_pull(record.peer());
        self.confirm_if_complete(record.peer());
    }

    fn make_room(&mut self, refused: &Refused) {
        if matches!(refused, Refused::TooMuchState(_)) {
            self.evict_oldest_replica();
        }
    }

    fn account(&mut self, before: (usize, usize), after: (usize, usize)) {
        self.held_entries = self.held_entries + after.0 - before.0;
        self.held_bytes = self.held_bytes + after.1 - before.1;
    }

    fn emit_changes(&mut self, peer: PeerId, updates: Vec<KeyUpdate>) {
        for KeyUpdate { key, value, version } in updates {
            self.event(Event::Changed { peer, key, value, version });
        }
    }

    /// Queues a pull if the member's replica is behind and no pull is pending.
    fn queue_pull(&mut self, peer: PeerId) {
        let Some(member) = self.table.get_up(&peer) else { return };
        if member.replica.version() < member.record.version && member.pull == Pull::Idle {
            member.pull = Pull::Queued;
            self.pulls.push_back(peer);
        }
    }

    /// Starts queued pulls, up to the request limit.
    pub(super) fn start_pulls(&mut self, now: Instant) {
        let mut copies: BTreeMap<PeerId, Vec<PeerId>> = BTreeMap::new();
        while self.requests.len() < self.config.max_requests && self.outputs.len() < self.config.max_outputs {
            let Some(peer) = self.pulls.pop_front() else { break };
            let Some(member) = self.table.get_up(&peer).filter(|member| member.pull == Pull::Queued) else { continue };
            let (id, asked) = (member.identity(), member.replica.next());
            if let Some(source) = self.copy_source(&peer, now) {
                copies.entry(source).or_default().push(peer);
                continue;
            }

            let request = Request::Pull { epoch: id.epoch, after: asked.after, since: asked.since };
            let number = self.ask(peer, &request, Purpose::Pull { id, asked }, now);
            self.pulls_paused |= number.is_none();
            if let Some(member) = self.table.get_up(&peer) {
                member.pull = number.map_or(Pull::Later(now + PAUSE), Pull::Asked);
            }
        }

        for (source, peers) in copies {
            self.ask_copies(source, &peers, now);
        }
    }

    pub(super) fn on_page(&mut self, id: SwimId, asked: PageCursor, page: Page, now: Instant) -> Result<(), Refused> {
        if self.table.get_up(&id.peer).is_none_or(|member| member.record.info.epoch != id.epoch) {
            return Ok(());
        }

        let start = if page.reset { 0 } else { asked.after };
        let valid = if page.epoch != id.epoch || page.upto < start || page.version < page.upto {
            Err(Refused::Malformed("a page that does not match the request".to_owned()))
        } else {
            check_changes(&page.changes, start, page.upto)
        };
        valid.inspect_err(|_| self.pull_failed(id, now))?;

        self.apply_page(id, asked, page, now)
    }

    /// Applies a validated page.
    pub(super) fn apply_page(
        &mut self,
        id: SwimId,
        asked: PageCursor,
        page: Page,
        now: Instant,
    ) -> Result<(), Refused> {
        let spare = self.config.max_bytes.saturating_sub(self.held_bytes);
        let Some(member) = self.table.get_up(&id.peer) else { return Ok(()) };
        member.pull = Pull::Idle;
        let before = (member.replica.len(), member.replica.bytes());
        let mut updates = Vec::new();
        let taken = member.replica.apply_page(asked, page, &self.config, spare, &mut updates);
        member.note_progress(taken.is_ok(), now);
        let after = (member.replica.len(), member.replica.bytes());
        self.account(before, after);
        self.emit_changes(id.peer, updates);
        match taken {
            Ok(more) => {
                let Some(member) = self.table.get_up(&id.peer) else { return Ok(()) };
                member.pull_failures = 0;
                if !more {
                    member.late_pulls = 0;
                    member.copy_tries = 0;
                }
                if more && member.pull == Pull::Idle {
                    member.pull = Pull::Queued;
                    self.pulls.push_back(id.peer);
                } else {
                    self.queue_pull(id.peer);
                }
                self.confirm_if_complete(id.peer);
                Ok(())
            }
            Err(refused) => {
                self.make_room(&refused);
                self.pull_failed(id, now);
                Err(refused)
            }
        }
    }

    /// Schedules a retry with backoff.
    pub(super) fn pull_failed(&mut self, id: SwimId, now: Instant) {
        let Some(member) = self.table.get_up(&id.peer) else { return };
        if member.record.info.epoch != id.epoch {
            return;
        }
        let pause = PAUSE.saturating_mul(1 << member.pull_failures.min(8)).min(LONGEST);
        member.pull_failures = member.pull_failures.saturating_add(1);
        member.pull = Pull::Later(now + pause);
        self.pulls_paused = true;
    }

    /// Queues the pulls whose retry is due.
    pub(super) fn retry_pulls(&mut self, now: Instant) {
        if !self.pulls_paused {
            return;
        }
        let (mut due, mut waiting) = (Vec::new(), false);
        for member in self.table.iter_mut() {
            match member.pull {
                Pull::Later(at) if at <= now => {
                    member.pull = Pull::Idle;
                    due.push(member.record.peer());
                }
                Pull::Later(_) => waiting = true,
                _ => {}
            }
        }
        self.pulls_paused = waiting;
        for peer in due {
            self.queue_pull(peer);
        }
    }
}
