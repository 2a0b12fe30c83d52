//! A session's position in the store, and the start and the end of its gap.

mod replay;

use std::sync::Arc;
use std::time::Instant;

use sinew_core::Budget;
use sinew_core::session::{Messages, Session};

use super::acknowledgements::Acknowledged;
use super::exact::{Exact, UNDATED};
use super::fingerprints::{Recent, SKEW_MS, Sent};
use super::gap::{AFTER_FAULT_MS, Gap};
use super::held::Live;
use super::reading::Reading;
use super::store::View;
use crate::message::{Message, RESTORED};

/// An outage of the store that ends this long after a gap may have kept its messages back.
const SAME_FAULT_MS: u64 = 60_000;
/// A fault can keep the first stream from a node, so it counts if the node learns of one within this time.
const LEARNING_MS: u64 = 60_000;

/// A session saves what it has sent after the first time, and then at most once in the second.
const SAVE_DELAY_MS: u64 = 1_000;
const SAVE_PAUSE_MS: u64 = 5_000;
/// A session without messages saves its position when that has moved this far. An old one only makes a read longer.
const IDLE_ONLINE_MS: u64 = 50_000;
const IDLE_OFFLINE_MS: u64 = 3_600_000;

#[derive(Debug)]
pub(crate) struct Tracker {
    view: Arc<View>,
    /// The client has acknowledged all that was stored for it before this date.
    pub(crate) position_ms: u64,
    /// The date at which the session came to this node.
    made_ms: u64,
    pub(super) sent: Sent,
    recent: Recent,
    pub(crate) exact: Exact,
    /// When the last message of QoS 2 was sent that no known stream stores.
    unlisted_ms: Option<u64>,
    pub(crate) gap: Option<Box<Gap>>,
    /// A fault was reported without a time.
    pub(crate) is_fault_due: bool,
    /// The node has lost or found the leader since the session came to it.
    has_seen_outage: bool,
    /// When the last fault was noticed while the node knew no stream.
    early_fault_ms: Option<u64>,
    /// When the last message that has left the node's queue arrived there.
    pub(crate) taken_ms: u64,
    /// Counts the messages that only a stream has had.
    pub(crate) filled: u64,
    /// The node takes them after each read of the client's input.
    pub(crate) acknowledged: Vec<Acknowledged>,
    /// Counts the reasons to save the session.
    pub(crate) changes: u64,
    pub(super) saved_position_ms: u64,
    saved_ms: u64,
    save_at_ms: Option<u64>,
}

impl Tracker {
    pub(crate) fn new(view: Arc<View>, now: Instant) -> Box<Self> {
        let position_ms = view.clock.date(now);
        Box::new(Self {
            view,
            position_ms,
            made_ms: position_ms,
            sent: Sent::default(),
            recent: Recent::default(),
            exact: Exact::default(),
            unlisted_ms: None,
            gap: None,
            is_fault_due: false,
            has_seen_outage: false,
            early_fault_ms: None,
            taken_ms: 0,
            filled: 0,
            acknowledged: Vec::new(),
            changes: 0,
            saved_position_ms: position_ms,
            saved_ms: 0,
            save_at_ms: None,
        })
    }

    pub(crate) fn date(&self, at: Instant) -> u64 {
        self.view.clock.date(at)
    }

    /// If a clock that was ahead has dated a message, it may have arrived at any time since the position.
    pub(crate) fn arrival_ms(&self, message: &Message<'_>, now: Instant) -> u64 {
        let is_future = self.gap.is_some() && message.arrived_ms > self.date(now) + SKEW_MS;
        if is_future { self.position_ms } else { message.arrived_ms }
    }

    #[inline]
    pub(crate) fn has_sources(&self) -> bool {
        self.view.sources.as_ref().is_some_and(|sources| !sources.is_empty())
    }

    /// The first date that the node's own clock has given to this session, while the store's date is unknown.
    pub(crate) fn guessed_from_ms(&self) -> Option<u64> {
        self.view.is_guess.then_some(self.made_ms)
    }

    pub(crate) fn can_fill(&self, topic: &str, session: &impl Session) -> bool {
        let stream = self.view.sources.as_ref().and_then(|sources| sources.stream_of(topic));
        stream.is_some_and(|stream| session.may_read(stream, topic))
    }

    /// Notes that messages have left the node's queue. Returns their arrival, or 0 if no stream could replace them.
    #[inline]
    pub(crate) fn take(&mut self, run: &Messages<'_>, is_filled: bool, session: &impl Session, now: Instant) -> u64 {
        if self.view.sources.is_none()
            && is_filled
            && !run.retained
            && let Some(gap) = &mut self.gap
        {
            // Whether its topic is stored is decided when it is sent.
            gap.hold_from_ms = 0;
            return RESTORED;
        } else if !self.has_sources() || run.retained {
            return 0;
        }

        self.taken_ms = self.date(run.received.unwrap_or(now));
        if is_filled && self.can_fill(run.topic, session) { self.taken_ms } else { 0 }
    }

    pub(crate) fn set_view(&mut self, view: Arc<View>, now: Instant) {
        if view.sources.as_ref().map(Arc::as_ptr) != self.view.sources.as_ref().map(Arc::as_ptr) {
            self.reading().into_iter().for_each(|reading| reading.version = None);

            // The node may have learned late of their stream.
            if let Some(unlisted_ms) = self.unlisted_ms.take() {
                let age_ms = self.date(now).saturating_sub(unlisted_ms);
                let date = if view.is_guess { UNDATED } else { view.clock.date(now).saturating_sub(age_ms) + SKEW_MS };
                self.exact.doubt_before(date);
            }
        }

        // The clock may have been set back. What was saved by the old one would hide the next messages.
        let date = view.clock.date(now);
        let before = self.date(now);
        if date + SKEW_MS < before {
            // A restored position was right, whatever the node has guessed since.
            if !self.view.is_guess || self.position_ms >= self.made_ms {
                self.position_ms = self.position_ms.saturating_sub(before - date);
            }
            self.position_ms = self.position_ms.min(date);
            self.changes += 1;
            if let Some(gap) = &mut self.gap {
                gap.from_ms = gap.from_ms.min(self.position_ms);
                gap.until_ms = gap.until_ms.min(date + AFTER_FAULT_MS);
                gap.noticed_ms = 0;
                gap.outage_ms = gap.outage_ms.min(date);
                gap.retry_ms = None;
                gap.reading = None;
                gap.held.set_back(date, self.position_ms);
            }
        } else if let Some(gap) = self.gap.as_mut().filter(|_| before + SKEW_MS < date) {
            // Late messages still need their time.
            gap.until_ms = gap.until_ms.max(date + AFTER_FAULT_MS);
        }
        self.has_seen_outage |= view.outage_ms != self.view.outage_ms;
        self.view = view;
        if !self.view.is_guess {
            self.exact.set_date(date);
        }

        if self.has_sources() && self.early_fault_ms.take().is_some_and(|at| date < at + LEARNING_MS) {
            self.note_fault(now);
        }
    }

    fn reading(&mut self) -> Option<&mut Reading> {
        self.gap.as_mut()?.reading.as_deref_mut()
    }

    /// Moves the position on. `open_ms` is the arrival of the oldest message that the client has not acknowledged.
    pub(crate) fn advance(&mut self, open_ms: u64, is_online: bool) {
        if !self.has_sources() {
            return;
        }

        self.start_over_if_due();
        let mut limit = self.view.settled_ms.min(open_ms.saturating_sub(SKEW_MS));
        if let Some(gap) = &self.gap {
            limit = limit.min(gap.reached_ms());
        }

        self.position_ms = self.position_ms.max(limit);
        self.sent.forget_before(self.position_ms.saturating_sub(SKEW_MS));
        self.recent.forget_before(self.position_ms);
        self.exact.forget_before(self.position_ms);
        if self.gap.is_none() {
            self.sent.shrink();
        }

        let step = if is_online { IDLE_ONLINE_MS } else { IDLE_OFFLINE_MS };
        if self.position_ms.abs_diff(self.saved_position_ms) >= step {
            self.saved_position_ms = self.position_ms;
            self.changes += 1;
        }
    }

    /// Any message since the position may be missing.
    pub(crate) fn note_fault(&mut self, now: Instant) {
        if self.view.sources.as_ref().is_some_and(|sources| sources.is_empty()) {
            self.early_fault_ms = Some(self.date(now));
            return;
        }

        let date = self.date(now);
        // What is still in the node's queue may be newer than what that has dropped.
        let hold_from_ms = self.taken_ms;
        let gap =
            self.gap.get_or_insert_with(|| Box::new(Gap { from_ms: self.position_ms, hold_from_ms, ..Gap::default() }));
        if gap.from_ms > self.position_ms {
            gap.from_ms = self.position_ms;
            gap.reading = None;
        }

        gap.until_ms = date + AFTER_FAULT_MS;
        gap.is_fault = true;
        gap.noticed_ms = date;
        gap.active_ms = date;
        gap.retry_ms = None;
    }

    /// The session has dropped a message for lack of room.
    pub(crate) fn note_dropped(&mut self, arrived_ms: u64, now: Instant) {
        let date = self.date(now);
        let gap = self.gap.get_or_insert_with(|| {
            let last_sent = self.sent.messages.back().map_or(0, |(_, date)| *date);
            let known_ms = if arrived_ms == RESTORED { last_sent } else { arrived_ms };
            Box::new(Gap { from_ms: self.position_ms.max(known_ms.saturating_sub(SKEW_MS)), ..Gap::default() })
        });

        gap.owed = gap.owed.saturating_add(1);
        gap.hold_from_ms = 0;
        // In steps, because a shared subscription has to claim each extension.
        if gap.covered_ms() <= date {
            gap.until_ms = date + 2 * SKEW_MS;
        }

        // An outage makes the gap a fault, and the session may move before the next tick.
        self.tick(now);
    }

    /// Whether the session has seen an outage of the store since a message has arrived.
    pub(crate) fn has_outage_since(&self, arrived_ms: u64, now: Instant) -> bool {
        self.has_seen_outage && (arrived_ms..=self.date(now)).contains(&self.view.outage_ms)
    }

    /// `is_unmet` says that a fill may yet find the message in its stream.
    pub(crate) fn note_sent(&mut self, print: u64, date: u64, is_unmet: bool, budget: &Arc<Budget>, now: Instant) {
        let date = if date == RESTORED { self.position_ms } else { date };
        match self.reading().filter(|reading| is_unmet && reading.has_begun) {
            Some(reading) => reading.delivered.insert(print, date),
            None => self.sent.push(print, date, budget),
        }

        if self.save_at_ms.is_none() {
            self.save_at_ms = Some((self.date(now) + SAVE_DELAY_MS).max(self.saved_ms + SAVE_PAUSE_MS));
        }
    }

    /// Forgets a sent message that the client has not acknowledged, and will not get again.
    pub(crate) fn forget_sent(&mut self, print: u64) {
        if let Some(place) = self.sent.messages.iter().rposition(|(other, _)| *other == print) {
            self.sent.messages.remove(place);
        }
    }

    /// Notes a message of QoS 2 on a topic that no known stream stores.
    pub(crate) fn note_unlisted(&mut self, now: Instant) {
        self.unlisted_ms = Some(self.date(now));
    }

    /// Lists a live message of QoS 2. Returns `false` if the client may have had it already.
    pub(crate) fn list_live(&mut self, print: u64, arrived_ms: u64, now: Instant) -> bool {
        let date = if self.view.is_guess { UNDATED } else { arrived_ms.max(self.position_ms).min(self.date(now)) };
        let is_covered = self.gap.as_ref().is_some_and(|gap| arrived_ms <= gap.covered_ms());
        self.changes += 1;

        let is_first = self.exact.list_live(print, date, !is_covered);
        if !is_first && !is_covered {
            // Only the stream knows whether this is a new message with the same payload.
            self.note_fault(now);
        }
        is_first
    }

    /// Whether the client has had this live message from its stream.
    pub(crate) fn was_filled(&mut self, print: u64, arrived_ms: u64) -> bool {
        let is_covered = self.gap.as_ref().is_some_and(|gap| {
            let reads_all = gap.reading.as_ref().is_some_and(|reading| reading.shares.is_empty());
            reads_all && gap.is_holding() && arrived_ms <= gap.covered_ms()
        });
        let was_filled = self.recent.take(print, arrived_ms, is_covered);
        if let Some(gap) = &mut self.gap {
            gap.active_ms = gap.active_ms.max(arrived_ms);
        }
        was_filled
    }

    /// After a fault, a shared subscription gets its new messages at once: it has no order to keep, and the member that
    /// replays waits for their acknowledgements. Older ones wait, because that member may have got them meanwhile.
    pub(crate) fn must_hold(&self, message: &Message<'_>, now: Instant) -> bool {
        let is_new_share = || message.share_key != 0 && message.arrived_ms.saturating_add(SKEW_MS) > self.date(now);
        let Some(gap) = self.gap.as_ref().filter(|gap| !(gap.is_fault && is_new_share())) else { return false };
        let may_be_behind = message.share_key != 0 || message.arrived_ms >= gap.hold_from_ms;
        gap.held.oldest_ms().is_some() || (gap.is_holding() && may_be_behind)
    }

    pub(crate) fn hold(&mut self, live: Live) {
        if let Some(gap) = &mut self.gap {
            gap.held.push(live);
        }
    }

    /// Forgets the open read.
    pub(crate) fn go_offline(&mut self) {
        self.save_at_ms = None;
        self.start_over_if_due();
        if let Some(gap) = &mut self.gap {
            gap.retry_ms = None;
        }
        if let Some(reading) = self.reading() {
            reading.turn = None;
            reading.lanes.values_mut().for_each(|lane| lane.at_end = false);
        }
    }

    #[inline]
    pub(crate) const fn is_idle(&self) -> bool {
        self.gap.is_none() && self.save_at_ms.is_none() && !self.is_fault_due
    }

    pub(crate) fn tick(&mut self, now: Instant) {
        if std::mem::take(&mut self.is_fault_due) {
            self.note_fault(now);
        }

        let date = self.date(now);
        // The gap may have come from a node whose clock was ahead.
        if let Some(gap) = self.gap.as_mut().filter(|_| !self.view.is_guess) {
            gap.until_ms = gap.until_ms.min(date + AFTER_FAULT_MS);
        }

        // Around an outage of the store, messages are stored late or withdrawn, even if no node has failed.
        let outage_ms = self.view.outage_ms;
        if let Some(gap) = self.gap.as_mut().filter(|gap| outage_ms <= date && (gap.is_fault || self.has_seen_outage))
            && (gap.from_ms.saturating_sub(SKEW_MS)..=gap.until_ms.saturating_add(SAME_FAULT_MS)).contains(&outage_ms)
        {
            gap.is_fault = true;
            gap.until_ms = gap.until_ms.max(outage_ms + AFTER_FAULT_MS);
            gap.outage_ms = outage_ms;
        }

        if self.save_at_ms.take_if(|at| *at <= date).is_some() {
            self.saved_ms = date;
            self.saved_position_ms = self.position_ms;
            self.changes += 1;
        }
    }
}
