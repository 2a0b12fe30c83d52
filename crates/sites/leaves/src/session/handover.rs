//! Moves a leaf to another of the hub's nodes, without a gap or a repeat.
//!
//! 1. The old node says `Leave`, and goes on serving.
//! 2. The leaf greets a new node with its wants and offers. That one welcomes it when the hub knows them, and queues.
//! 3. The leaf says `Left`, and keeps its new messages and calls. Both ends finish the old session.
//! 4. The leaf starts the new session with what it has kept, and skips the messages that it gets for the second time.
//!
//! Without a new node, the leaf still keeps its messages and calls.

use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_access::Permit;
use sinew_uplink::message::{Cause, Message, Succession, encode};
use sinew_uplink::{Lane, Pipe, WAIT_TIME};

use super::handover_state::{Handover, Phase};
use super::{Event, Finish, Session};
use crate::copies::link::Copies;
use crate::held_calls::HeldCalls;
use crate::retained::RetainedSync;

/// More wants and offers would not fit into a hello.
const MAX_INTEREST_BYTES: usize = 256 << 10;

/// How long a node that is cut off may take to finish. One that drains has its own limit.
const FINISH_TIME: Duration = Duration::from_secs(3);

/// The hub's part.
impl Session {
    /// Returns whether the leaf can be asked.
    pub(crate) fn ask_to_leave(&mut self, cause: Cause) -> bool {
        let can_move = self.is_up();
        if can_move {
            self.pipe.send(Lane::Control, encode(&Message::Leave(cause), &[]));
        }
        can_move
    }

    /// Finishes although the next node may not have the leaf's subscriptions yet. The leaf could not tell.
    pub(crate) fn finish_early(&mut self) {
        self.outflow.miss_some();
        self.finish();
    }

    /// Takes over although some nodes may not send the leaf's messages here yet. The leaf could not tell.
    pub(crate) fn start_early(&mut self) {
        self.outflow.miss_some();
    }

    /// Makes the publishers look the same in all sessions of the leaf's process.
    pub(crate) const fn set_process(&mut self, process: u64) {
        self.outflow.seed = process;
    }

    /// Subscribes and serves for a leaf that is still at another node.
    pub(crate) fn prepare(&mut self, interest: Vec<Message>) {
        for message in interest {
            if matches!(message, Message::Wants(_) | Message::Watches(_) | Message::Offer(..)) {
                let _fails_again_in_the_session = self.handle((message, Bytes::new()), Instant::now());
            }
        }
        self.inherit();
    }
}

/// The leaf's part.
impl Session {
    /// Starts a search for another node. Returns what to tell that one.
    pub(crate) fn succession(&mut self, cause: Cause) -> Succession {
        self.handover.seen.get_or_insert_default();
        let interest = Some(self.interest()).filter(|all| encode(all, &[]).len() <= MAX_INTEREST_BYTES);
        Succession { cause, interest }
    }

    /// Ends a search without moving.
    pub(crate) fn stay(&mut self) {
        self.handover.seen = None;
    }

    /// Ends a search, and lets the old node finish. [`Event::Parted`] follows.
    pub(crate) fn leave(&mut self, cause: Cause, has_successor: bool) {
        self.hold();
        if has_successor {
            self.outflow.allowance = Some(0);
        }
        self.handover.deadline = (cause == Cause::NoStore).then(|| Instant::now() + FINISH_TIME);
        self.pipe.send(Lane::Control, encode(&Message::Left, &[]));
    }

    /// Keeps new messages and calls for the next session.
    pub(super) fn hold(&mut self) {
        self.handover.phase = Phase::Leaving;
        self.outflow.allowance.get_or_insert(self.outflow.waiting.0);
        self.calls.held.get_or_insert_default();
    }

    /// Ends the old session. What was kept waits as it does while a link is broken.
    pub(super) fn part(&mut self) -> Event {
        let Finish { is_sent, is_received, .. } = std::mem::take(&mut self.finish);
        let is_complete = is_sent && is_received && self.pipe.has_delivered(Lane::Topics);
        if !is_sent {
            self.calls.abandon(Instant::now());
        }
        self.handover.phase = Phase::Between { is_complete };
        self.handover.deadline = None;

        if let Some(connection) = self.detach() {
            self.board.context.spawn(connection.close());
        }
        Event::Parted
    }

    pub(crate) const fn has_parted(&self) -> bool {
        matches!(self.handover.phase, Phase::Between { .. })
    }

    /// Begins the next session, after [`Event::Parted`]. For `is_seamless` see [`Succession::is_seamless`].
    pub(crate) fn restart(&mut self, id: u64, copies: Copies, is_seamless: bool) {
        let now = Instant::now();
        let before = std::mem::take(&mut self.handover);
        self.handover.skipped = before.seen.map(|seen| (seen, now + WAIT_TIME));
        if !is_seamless {
            self.report_gap();
        } else if before.phase != (Phase::Between { is_complete: true }) {
            // The new node expects no gap, so it has to be told.
            self.report_gap();
            self.outflow.miss_some();
        }

        self.id = id;
        self.copies = copies;
        self.pipe = Pipe::default();
        self.ttl_from = None;
        self.settle_asked = None;
        self.settling = None;
        self.suspended.clear();
        self.outflow.allowance = None;
        self.outflow.token_mask = rand::random::<u64>() >> 2;
        self.inherit();

        let context = &self.board.context;
        context.counters.sessions.inc();
        let pubsub = context.services.pubsub.clone();
        self.retained = RetainedSync::new(pubsub, Permit::unrestricted(), &self.mailbox.terms, &mut self.pipe);
        self.status.lock().lost_here = None;
        self.status.lock().lost_there = None;

        self.settle_sent += 1;
        self.mailbox.news.lock().is_settling = true;
        for message in self.interest().into_iter().chain([Message::Settle(self.settle_sent)]) {
            self.pipe.send(Lane::Control, encode(&message, &[]));
        }

        // This drops the held calls that have timed out meanwhile.
        let _fails_again_in_the_session = self.calls.flush(&mut self.pipe, now);
        for call in self.calls.held.take().into_iter().flat_map(HeldCalls::into_messages) {
            self.pipe.send(Lane::Control, call);
        }
    }

    /// How many messages at the start of a run the previous session has brought already.
    pub(super) fn repeated(&mut self, publisher: u64, topic: &str, run: Range<u64>, now: Instant) -> u64 {
        let Handover { seen, skipped, .. } = &mut self.handover;
        if seen.as_mut().is_some_and(|seen| !seen.note(publisher, topic, run.clone())) {
            self.board.context.counters.untracked.inc_by(run.end - run.start);
        }

        skipped.take_if(|(_, until)| *until <= now);
        skipped.as_mut().map_or(0, |(skipped, _)| skipped.repeated(publisher, topic, run))
    }

    fn interest(&self) -> Vec<Message> {
        let wanted = &self.mailbox.news.lock().wanted;
        let mut messages = Self::want_messages(wanted, &wanted.told());
        messages.extend(self.calls.offered.iter().map(|name| Message::Offer(name.to_string(), true)));
        messages
    }
}

/// Both ends.
impl Session {
    /// Tells the subscribers that nobody knows what the other realm has published before this session.
    pub(crate) fn report_gap(&self) {
        let patterns = self.mailbox.news.lock().wanted.patterns();
        patterns.iter().for_each(|pattern| self.outflow.far.report_missed(pattern, None, None));
    }

    fn inherit(&mut self) {
        self.handover.has_inherited = true;
        self.outflow.inherit();
        self.calls.inherit();
    }

    /// Call it when the other end has told all its wants and offers.
    pub(super) fn end_inherited(&mut self, now: Instant) {
        if std::mem::take(&mut self.handover.has_inherited) {
            self.outflow.end_inherited();
            self.calls.end_inherited(now);
        }
    }
}
