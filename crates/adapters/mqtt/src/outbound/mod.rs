//! Messages to the client: flow control, resending, and storage while the client is offline.

mod backlog;
mod confirmations;
mod fill;
mod merge;
mod saved;
mod shares;
mod window;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use bytes::BytesMut;
use sinew_core::Budget;
use sinew_core::session::Session;

use self::confirmations::Confirmations;
use self::window::{InFlight, Window};
use crate::connect::Connect;
use crate::error::Reason;
use crate::fill::acknowledgements::Acknowledged;
use crate::fill::tracker::Tracker;
use crate::history::History;
use crate::message::{Encoder, Message, Stored};
use crate::names;
use crate::packet::{self, Qos, Version, write};

/// The most messages in flight, whatever Receive Maximum the client states.
const MAX_IN_FLIGHT: usize = 1024;
/// A persistent session gets no further messages while its copies of those in flight exceed this.
const MAX_IN_FLIGHT_BYTES: usize = 1 << 20;

/// What a persistent session stores while its client is offline. Beyond either limit the oldest messages are dropped,
/// those of QoS 0 first.
#[derive(Debug, Clone, Copy)]
pub struct OfflineLimits {
    /// Their number.
    pub messages: usize,
    /// Their bytes. A single message may be larger.
    pub bytes: usize,
    /// Whether all messages of QoS 0 are stored too.
    pub qos0: bool,
}

#[derive(Debug)]
pub(crate) struct Outbound {
    pub(crate) encoder: Encoder,
    pub(crate) budget: Arc<Budget>,
    pub(crate) limits: OfflineLimits,
    pub(crate) is_online: bool,
    is_persistent: bool,
    receive_maximum: usize,
    window: Window,
    /// Messages that were in flight on an earlier connection. They go first, with their old identifiers.
    to_resend: VecDeque<InFlight>,
    /// Messages that arrived while the client was offline, with their confirmation tokens.
    backlog: VecDeque<(Arc<Stored>, Option<u64>)>,
    /// The number of the oldest of them. It counts all that have left the backlog.
    first: u64,
    backlog_bytes: usize,
    /// The part of them that has QoS 0.
    fire_bytes: usize,
    /// Only in a persistent session.
    history: Option<Box<History>>,
    confirmations: Confirmations,
    /// Only in a session that fills its gaps from the store.
    pub(crate) tracker: Option<Box<Tracker>>,
}

impl Outbound {
    /// Starts offline.
    pub(crate) fn new(version: Version, budget: Arc<Budget>, limits: OfflineLimits) -> Self {
        Self {
            encoder: Encoder::new(version),
            budget,
            limits,
            is_online: false,
            is_persistent: false,
            receive_maximum: 0,
            window: Window::default(),
            to_resend: VecDeque::new(),
            backlog: VecDeque::new(),
            first: 0,
            backlog_bytes: 0,
            fire_bytes: 0,
            history: None,
            confirmations: Confirmations::default(),
            tracker: None,
        }
    }

    pub(crate) fn go_online(&mut self, connect: &Connect) {
        self.encoder.start(connect);
        self.is_online = true;
        self.is_persistent = !connect.session_expiry.is_zero();
        self.receive_maximum = connect.receive_maximum.min(MAX_IN_FLIGHT);
    }

    pub(crate) fn go_offline(&mut self, is_persistent: bool) {
        (self.is_online, self.is_persistent) = (false, is_persistent);
        let mut sent = self.window.take_all();
        sent.append(&mut self.to_resend);
        self.to_resend = sent;
        self.pause_fill();
    }

    /// The messages that were never sent.
    pub(crate) fn stored(&self) -> usize {
        self.backlog.len()
    }

    /// How many new messages [`Self::send`] can take. For a connected client this is 0 while older messages wait.
    pub(crate) fn room(&self) -> usize {
        match self.is_online {
            true if !self.backlog.is_empty() => 0,
            // The live copies of what a fill sends must not fall behind in the queue, where they would not be recognised.
            true if self.is_holding() => MAX_IN_FLIGHT,
            _ => self.window_room(),
        }
    }

    fn window_room(&self) -> usize {
        match self.is_online {
            true if self.window.bytes() < MAX_IN_FLIGHT_BYTES => self.receive_maximum.saturating_sub(self.window.len()),
            false if self.is_persistent => usize::MAX,
            _ => 0,
        }
    }

    /// Announces that the next `messages` messages have this confirmation token.
    pub(crate) fn begin_run(&mut self, confirm: Option<u64>, messages: usize) {
        self.confirmations.open(confirm, messages);
    }

    /// The client must be connected.
    #[inline]
    pub(crate) fn send(
        &mut self,
        message: &Message<'_>,
        confirm: Option<u64>,
        session: &mut impl Session,
        out: &mut BytesMut,
        now: Instant,
    ) {
        let id = if message.qos == Qos::Zero { 0 } else { self.window.next_id() };
        if !self.encoder.write_head(message, id, false, out, now) {
            return self.drop_one(confirm, session);
        }
        session.write_payload(message.payload, out);
        if let Some(history) = self.history.as_mut().filter(|_| message.mark.is_set()) {
            history.note_sent(message.mark.id, message.mark.time);
        }

        let awaits = match message.qos {
            Qos::Zero => return self.confirmations.settle(confirm, true, session),
            Qos::One => packet::PUBACK,
            Qos::Two => packet::PUBREC,
        };
        // The copies of one large message for many clients must not use up the queue memory.
        let is_kept = self.is_persistent && message.payload.len() <= self.budget.free() / 2;
        let copy = if is_kept { Stored::new(message, &self.budget) } else { None };
        self.window.push(InFlight { id, awaits, confirm, copy, share: None });
    }

    pub(crate) fn drop_one(&mut self, confirm: Option<u64>, session: &mut impl Session) {
        self.encoder.missed = self.encoder.missed.saturating_add(1);
        self.confirmations.settle(confirm, false, session);
        session.count_dropped(1);
    }

    /// Fills the window with the messages from before this connection. The permissions may have changed since they came.
    /// Returns whether more wait only for room in `out`.
    pub(crate) fn catch_up(&mut self, session: &mut impl Session, out: &mut BytesMut, now: Instant) -> bool {
        while self.is_online && self.window_room() > 0 {
            if let Some(message) = self.to_resend.pop_front() {
                self.resend(message, session, out, now);
                continue;
            }
            // QoS 0 takes no place in the window, so only this keeps a long backlog from being copied at once.
            if out.len() >= MAX_IN_FLIGHT_BYTES && !self.backlog.is_empty() {
                return true;
            }

            let Some((copy, confirm)) = self.pop_backlog() else { break };
            match copy.message() {
                Message { expires: Some(at), .. } if at <= now => self.drop_one(confirm, session),
                message if !session.may_receive(&names::sources(message.topic)) => self.drop_one(confirm, session),
                message => self.offer(&message, confirm, session, out, now),
            }
        }
        false
    }

    fn resend(&mut self, message: InFlight, session: &mut impl Session, out: &mut BytesMut, now: Instant) {
        if message.awaits == packet::PUBCOMP {
            write::ack(packet::PUBREL, self.encoder.version, message.id, Reason::Success, out);
        } else if let Some(copy) = message.copy.as_ref().map(|copy| copy.message())
            && session.may_receive(&names::sources(copy.topic))
            && self.encoder.write_head(&copy, message.id, true, out, now)
        {
            session.write_payload(copy.payload, out);
        } else {
            // Another member may be able to take what this client cannot.
            if message.share.is_some_and(|ticket| session.hand_over(ticket, false)) {
                return self.confirmations.settle(message.confirm, false, session);
            }
            message.share.into_iter().for_each(|ticket| session.release_share(ticket));
            return self.drop_one(message.confirm, session);
        }
        self.window.push(message);
    }

    /// Handles a PUBACK, PUBREC or PUBCOMP. `accepted` is false if its reason code is an error.
    #[inline]
    pub(crate) fn acknowledge(
        &mut self,
        kind: u8,
        id: u16,
        accepted: bool,
        session: &mut impl Session,
        out: &mut BytesMut,
    ) {
        let message = self.window.remove(kind, id);
        if let Some(message) = &message {
            self.confirmations.settle(message.confirm, accepted, session);
            message.share.into_iter().for_each(|ticket| session.release_share(ticket));
            if let Some((history, copy)) = self.history.as_mut().zip(message.copy.as_ref()) {
                history.note_acknowledged(copy.mark.process, copy.mark.time);
            }
            if let Some(copy) = message.copy.as_ref().map(|copy| copy.message())
                && copy.share_key != 0
                && copy.arrived_ms > 0
                && let Some(tracker) = &mut self.tracker
            {
                tracker.acknowledged.push(Acknowledged { key: copy.share_key, arrived_ms: copy.arrived_ms });
            }
        }
        if kind == packet::PUBREC && accepted {
            let is_known = message.or_else(|| self.window.remove(packet::PUBCOMP, id)).is_some();
            if is_known {
                self.window.push(InFlight { id, awaits: packet::PUBCOMP, confirm: None, copy: None, share: None });
            }
            let reason = if is_known { Reason::Success } else { Reason::PacketIdentifierNotFound };
            write::ack(packet::PUBREL, self.encoder.version, id, reason, out);
        }
    }
}
