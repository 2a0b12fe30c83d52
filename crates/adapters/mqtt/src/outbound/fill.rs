//! Keeps live messages behind those that a session reads from the store.

use std::sync::Arc;
use std::time::Instant;

use bytes::BytesMut;
use sinew_core::session::Session;

use super::{MAX_IN_FLIGHT_BYTES, Outbound};
use crate::fill::fingerprints::{SKEW_MS, fingerprint};
use crate::fill::held::Live;
use crate::fill::store::View;
use crate::message::{Message, RESTORED, Stored};
use crate::names;
use crate::packet::Qos;

/// The live messages that wait for a fill, unless an offline session may have more. Beyond that the oldest are dropped.
const MAX_HELD: usize = 8_192;

impl Outbound {
    /// Whether live messages on stored topics wait.
    #[inline]
    pub(super) fn is_holding(&self) -> bool {
        self.tracker.as_ref().and_then(|tracker| tracker.gap.as_ref()).is_some_and(|gap| gap.is_holding())
    }

    fn can_fill(&self, message: &Message<'_>, session: &impl Session) -> bool {
        if message.arrived_ms != RESTORED {
            return self.tracker.is_some() && message.arrived_ms > 0;
        }

        message.qos != Qos::Zero && self.is_stored(message.topic, session)
    }

    /// Whether a stream that the client may read stores a topic, which is in MQTT's form.
    pub(crate) fn is_stored(&self, topic: &str, session: &impl Session) -> bool {
        let Some(tracker) = self.tracker.as_ref().filter(|tracker| tracker.has_sources()) else { return false };
        names::sources(topic).iter().any(|name| tracker.can_fill(name, session))
    }

    /// Sends a live message to the connected client, unless a fill has sent it or goes first.
    #[inline]
    pub(crate) fn offer(
        &mut self,
        message: &Message<'_>,
        confirm: Option<u64>,
        session: &mut impl Session,
        out: &mut BytesMut,
        now: Instant,
    ) {
        if message.arrived_ms == 0 && message.qos != Qos::Two {
            self.send(message, confirm, session, out, now);
        } else if let Some(message) = self.divert(message, confirm, session, now)
            && self.is_first_copy(&message, confirm, session, now)
        {
            self.send(&message, confirm, session, out, now);
        }
    }

    /// Call it before sending a live message. Returns `false` for one of QoS 2 that the client has had from its stream.
    pub(crate) fn is_first_copy(
        &mut self,
        message: &Message<'_>,
        confirm: Option<u64>,
        session: &mut impl Session,
        now: Instant,
    ) -> bool {
        if message.qos != Qos::Two {
            return true;
        }

        // It may have been queued before the node knew of its stream.
        let is_stored = message.arrived_ms > RESTORED || (!message.retain && self.is_stored(message.topic, session));
        let Some(tracker) = &mut self.tracker else { return true };
        if !is_stored {
            tracker.note_unlisted(now);
            return true;
        }

        let is_first = tracker.list_live(fingerprint(message.topic, message.payload), message.arrived_ms, now);
        if !is_first {
            self.confirmations.settle(confirm, true, session);
        }
        is_first
    }

    /// Notes that the client gets a message of QoS 2 from a stream, which another copy of the session may have queued.
    pub(crate) fn note_unmarked(&mut self, now: Instant) {
        self.history.iter_mut().for_each(|history| history.doubt(now));
    }

    /// As [`Self::offer`], for a session with a gap. That takes messages from its queue even while its window is full.
    pub(crate) fn offer_or_queue(
        &mut self,
        message: &Message<'_>,
        confirm: Option<u64>,
        session: &mut impl Session,
        out: &mut BytesMut,
        now: Instant,
    ) {
        let is_held =
            self.can_fill(message, session) && self.tracker.as_ref().is_some_and(|it| it.must_hold(message, now));
        if self.backlog.is_empty() && (is_held || self.window_room() > 0) {
            return self.offer(message, confirm, session, out, now);
        }

        let Some(copy) = Stored::new(message, &self.budget) else { return self.evict(message, confirm, session, now) };
        self.push_backlog(copy, confirm);
    }

    /// Returns the message if it is to be sent now.
    fn divert<'a>(
        &mut self,
        message: &Message<'a>,
        confirm: Option<u64>,
        session: &mut impl Session,
        now: Instant,
    ) -> Option<Message<'a>> {
        let can_fill = self.can_fill(message, session);
        let Some(tracker) = self.tracker.as_mut().filter(|_| can_fill) else { return Some(*message) };

        let print = fingerprint(message.topic, message.payload);
        let arrived_ms = tracker.arrival_ms(message, now);
        // The copy needs the date of its fingerprint, which would otherwise be saved while the copy is in flight.
        let dated = Message { arrived_ms, ..*message };
        let may_repeat = message.qos != Qos::Two;
        if may_repeat && tracker.was_filled(print, arrived_ms) {
            self.confirmations.settle(confirm, true, session);
            return None;
        } else if !tracker.must_hold(message, now) {
            if may_repeat {
                tracker.note_sent(print, arrived_ms, true, &self.budget, now);
            }
            return Some(dated);
        }

        match Stored::new(&dated, &self.budget) {
            Some(copy) => tracker.hold(Live { copy, confirm, print, arrived_ms }),
            None => self.evict(message, confirm, session, now),
        }
        while let Some(oldest) = self.excess_held() {
            self.evict(&oldest.copy.message(), oldest.confirm, session, now);
        }
        None
    }

    fn excess_held(&mut self) -> Option<Live> {
        let held = &mut self.tracker.as_mut()?.gap.as_mut()?.held;
        let is_large = held.len() > 1 && held.bytes() > self.limits.bytes.min(self.budget.free() / 2);
        if is_large || held.len() > MAX_HELD.max(self.limits.messages) { held.remove(0) } else { None }
    }

    /// Drops a message for lack of room. If a stream should have it, it does not count as missed yet.
    pub(super) fn evict(
        &mut self,
        message: &Message<'_>,
        confirm: Option<u64>,
        session: &mut impl Session,
        now: Instant,
    ) {
        let can_fill = self.can_fill(message, session);
        let Some(tracker) = self.tracker.as_mut().filter(|_| can_fill) else { return self.drop_one(confirm, session) };

        // Older messages may stay queued. The gap includes them, so that the stream orders them too.
        let mut queued = self.backlog.iter().map(|(copy, _)| copy.arrived_ms);
        let oldest_ms = tracker.gap.is_none().then(|| queued.find(|date| *date > 0)).flatten();
        tracker.note_dropped(oldest_ms.unwrap_or(u64::MAX).min(message.arrived_ms), now);
        self.confirmations.settle(confirm, false, session);
    }

    /// Puts the held messages back at the front of the backlog, where they are saved.
    pub(super) fn pause_fill(&mut self) {
        let Some(tracker) = &mut self.tracker else { return };
        tracker.go_offline();
        let Some(gap) = tracker.gap.as_mut().filter(|gap| gap.held.oldest_ms().is_some()) else { return };

        // A record takes new messages only at its end, so all get new numbers.
        self.first += self.backlog.len() as u64;
        let held = std::iter::from_fn(|| gap.held.remove(0)).map(|live| (live.copy, live.confirm));
        self.backlog = held.chain(self.backlog.drain(..)).collect();
        self.count_backlog();
    }

    /// Moves the dates of the queued messages back, if a clock that was ahead has guessed them. Otherwise those messages
    /// would later pass for new ones. Call it before the tracker takes the view.
    pub(crate) fn correct_dates(&mut self, view: &View, now: Instant) {
        let Some(tracker) = &self.tracker else { return };
        let error_ms = tracker.date(now).saturating_sub(view.clock.date(now));
        let Some(guessed_from_ms) = tracker.guessed_from_ms().filter(|_| error_ms > SKEW_MS) else { return };

        for (copy, _) in self.backlog.iter_mut().filter(|(copy, _)| copy.arrived_ms >= guessed_from_ms) {
            let dated = Message { arrived_ms: copy.arrived_ms.saturating_sub(error_ms), ..copy.message() };
            *copy = Stored::new(&dated, &self.budget).unwrap_or_else(|| Arc::clone(copy));
        }

        // A record takes new messages only at its end, so all get new numbers.
        self.first += self.backlog.len() as u64;
    }

    pub(crate) fn may_fill(&self) -> bool {
        self.is_online && self.backlog.is_empty() && self.to_resend.is_empty() && self.window_room() > 0
    }

    pub(crate) fn is_output_full(out: &BytesMut) -> bool {
        out.len() >= MAX_IN_FLIGHT_BYTES
    }

    /// Sends a message that a fill has read or released. See `Tracker::note_sent` for `is_unmet`.
    pub(crate) fn send_filled(
        &mut self,
        message: &Message<'_>,
        confirm: Option<u64>,
        is_unmet: bool,
        session: &mut impl Session,
        out: &mut BytesMut,
        now: Instant,
    ) {
        if message.expires.is_some_and(|at| at <= now) || !session.may_receive(&names::sources(message.topic)) {
            return self.drop_one(confirm, session);
        }

        if let Some(tracker) = self.tracker.as_mut().filter(|_| message.qos != Qos::Two) {
            let print = fingerprint(message.topic, message.payload);
            tracker.note_sent(print, message.arrived_ms, is_unmet, &self.budget, now);
        }
        self.send(message, confirm, session, out, now);
    }

    /// Leaves a message to another member. A merge must not bring it back.
    pub(crate) fn cede(&mut self, live: &Live, session: &mut impl Session) {
        if let Some(history) = &mut self.history {
            history.note_acknowledged(live.copy.mark.process, live.copy.mark.time);
        }
        self.pass_over(live.confirm, session);
    }

    /// Forgets a message that has no subscription in this session.
    pub(crate) fn pass_over(&mut self, confirm: Option<u64>, session: &mut impl Session) {
        self.confirmations.settle(confirm, false, session);
    }

    /// The arrival of the oldest message on a stored topic that awaits its PUBACK; `u64::MAX` if none does.
    pub(crate) fn in_flight_ms(&self) -> u64 {
        let open = self.window.iter().chain(&self.to_resend).filter(|message| message.awaits == crate::packet::PUBACK);
        let dates = open.map(|message| message.copy.as_ref().map_or(RESTORED, |copy| copy.arrived_ms));
        dates.filter(|date| *date > 0).min().unwrap_or(u64::MAX)
    }

    /// Like [`Self::in_flight_ms`], with the messages that were never sent.
    pub(crate) fn open_ms(&self, now: Instant) -> u64 {
        let oldest = self.backlog.iter().find(|(copy, _)| copy.arrived_ms > 0);
        let stored =
            self.tracker.as_ref().zip(oldest).map(|(tracker, (copy, _))| tracker.arrival_ms(&copy.message(), now));
        let held = self.tracker.as_ref().and_then(|tracker| tracker.gap.as_ref()?.held.oldest_ms());
        stored.into_iter().chain(held).fold(self.in_flight_ms(), u64::min)
    }
}
