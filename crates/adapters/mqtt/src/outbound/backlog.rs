//! Queues messages for an offline client. A message of QoS 0 never displaces one of QoS 1 or 2, nor keeps it out.

use std::sync::Arc;
use std::time::Instant;

use sinew_core::session::Session;

use super::Outbound;
use crate::message::{Message, Stored, offline_room};
use crate::packet::Qos;

/// Dropping from the middle of the backlog saves all of it anew. So each time frees this fraction of it, and QoS 0 stays
/// out once the others have left no more than this fraction of the limit.
const STEP: usize = 8;

impl Outbound {
    /// Returns whether the message is queued.
    pub(crate) fn store(
        &mut self,
        message: &Message<'_>,
        confirm: Option<u64>,
        session: &mut impl Session,
        now: Instant,
    ) -> bool {
        // Each class stops growing when it is as large as what is left, so that one session cannot take it all.
        let is_fire = message.qos == Qos::Zero;
        let max_alike = offline_room(message.qos, &self.budget).max(self.bytes_of(is_fire));

        let copy = Stored::offline(message, &self.budget);
        let Some(copy) = copy.filter(|copy| self.make_room(copy, max_alike, session, now)) else {
            self.evict(message, confirm, session, now);
            return false;
        };
        self.push_backlog(copy, confirm);
        true
    }

    const fn bytes_of(&self, is_fire: bool) -> usize {
        if is_fire { self.fire_bytes } else { self.backlog_bytes - self.fire_bytes }
    }

    /// Returns `false` if the message has to stay out.
    fn make_room(&mut self, copy: &Stored, max_alike: usize, session: &mut impl Session, now: Instant) -> bool {
        let (is_fire, max_bytes) = (copy.is_fire(), self.limits.bytes);
        let others = self.bytes_of(false);
        if is_fire && others > 0 && others + copy.bytes() > max_bytes - max_bytes / STEP {
            return false;
        }

        // A session that has moved brings all that was queued for it, which may be more than the limit.
        let max_messages = self.limits.messages.max(self.backlog.len());
        loop {
            let is_full = self.backlog.len() >= max_messages || self.backlog_bytes + copy.bytes() > max_bytes;
            let lacks_memory = self.bytes_of(is_fire) > 0 && self.bytes_of(is_fire) + copy.bytes() > max_alike;
            let Some((oldest, _)) = self.backlog.front().filter(|_| is_full || lacks_memory) else { return true };

            if self.fire_bytes > 0 && !oldest.is_fire() && (is_full || is_fire) {
                self.thin_out(session, now);
            } else if is_fire && !oldest.is_fire() {
                return false;
            } else if let Some((oldest, confirm)) = self.pop_backlog() {
                self.evict(&oldest.message(), confirm, session, now);
            }
        }
    }

    /// Drops the oldest messages of QoS 0.
    fn thin_out(&mut self, session: &mut impl Session, now: Instant) {
        // A record takes new messages only at its end, so all get new numbers.
        self.first += self.backlog.len() as u64;

        let mut wanted = self.backlog_bytes.div_ceil(STEP);
        let mut dropped = Vec::new();
        self.backlog.retain(|(copy, confirm)| {
            let stays = wanted == 0 || !copy.is_fire();
            if !stays {
                wanted = wanted.saturating_sub(copy.bytes());
                dropped.push((Arc::clone(copy), *confirm));
            }
            stays
        });
        self.count_backlog();

        for (copy, confirm) in dropped {
            self.evict(&copy.message(), confirm, session, now);
        }
    }

    pub(super) fn push_backlog(&mut self, copy: Arc<Stored>, confirm: Option<u64>) {
        self.backlog_bytes += copy.bytes();
        self.fire_bytes += if copy.is_fire() { copy.bytes() } else { 0 };
        self.backlog.push_back((copy, confirm));
    }

    pub(super) fn pop_backlog(&mut self) -> Option<(Arc<Stored>, Option<u64>)> {
        let (copy, confirm) = self.backlog.pop_front()?;
        self.first += 1;
        self.backlog_bytes -= copy.bytes();
        self.fire_bytes -= if copy.is_fire() { copy.bytes() } else { 0 };
        Some((copy, confirm))
    }

    /// Call it after any other change of the backlog.
    pub(super) fn count_backlog(&mut self) {
        let copies = || self.backlog.iter().map(|(copy, _)| copy);
        self.backlog_bytes = copies().map(|copy| copy.bytes()).sum();
        self.fire_bytes = copies().filter(|copy| copy.is_fire()).map(|copy| copy.bytes()).sum();
    }
}
