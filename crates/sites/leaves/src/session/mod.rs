//! One end of one link, through all its connections.

mod handover;
mod handover_state;
mod news;
mod receive;

use std::sync::Arc;
use std::time::Instant;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use sinew_access::Permit;
use sinew_connection::{Channel, End, sleep_until};
use sinew_core::Interval;
use sinew_replica::serve::StoreClient;
use sinew_uplink::message::{Cause, Message, Violation, encode};
use sinew_uplink::{Lane, Pipe, SESSION_TIME, State, WAIT_TIME, Want};

use self::handover_state::Handover;
use crate::board::{Board, Mailbox, Terms};
use crate::calls::CallBridge;
use crate::connection::Connection;
use crate::copies::link::Copies;
use crate::copies::list;
use crate::jetstream::Publishes;
use crate::outflow::Outflow;
use crate::retained::RetainedSync;
use crate::status::LinkStatus;

/// The session ends if the other end leaves this many bytes of control messages unread.
const MAX_CONTROL_BYTES: usize = 32 << 20;

/// Why [`Session::serve`] has returned.
#[derive(Debug)]
pub(crate) enum Event {
    /// The connection is gone. The session goes on.
    Disconnected(End),
    /// It has been gone for [`WAIT_TIME`].
    Absent,
    /// The hub has told the keys above this realm.
    Above(Vec<u64>),
    /// The hub's node asks the leaf to look for another one.
    Leave(Cause),
    /// The leaf has done so, and the hub's node may finish.
    Left,
    /// The leaf's node at the hub is gone. What waits for the hub is kept for [`Session::restart`].
    Parted,
    /// The session is over, for this reason or in order.
    Ended(Option<String>),
}

impl From<Violation> for Event {
    fn from(violation: Violation) -> Self {
        Self::Ended(Some(violation.to_string()))
    }
}

/// How far an orderly end has come.
#[derive(Debug, Default)]
struct Finish {
    is_wanted: bool,
    is_sent: bool,
    is_received: bool,
}

pub(crate) struct Session {
    pub(crate) id: u64,
    board: Arc<Board>,
    mailbox: Arc<Mailbox>,
    pub(crate) status: Arc<Mutex<LinkStatus>>,
    is_leaf: bool,
    pipe: Pipe,
    /// The last [`Message::TtlFrom`], until its run arrives.
    ttl_from: Option<u64>,
    connection: Option<Connection>,
    /// When the last connection ended.
    disconnected: Instant,
    /// When the last frame or connection came.
    heard: Instant,
    outflow: Outflow,
    calls: CallBridge,
    /// In a hub.
    publishes: Option<Publishes>,
    retained: RetainedSync,
    has_digest: bool,
    copies: Copies,
    store: StoreClient,
    /// The wants of queue groups, while the link is absent.
    suspended: Vec<(Want, bool)>,
    /// The last [`Message::Settle`] that was sent.
    settle_sent: u64,
    /// The last one that was received, until its work starts.
    settle_asked: Option<u64>,
    settling: Option<BoxFuture<'static, u64>>,
    finish: Finish,
    handover: Handover,
    /// The live messages that the other end has sent, and that it has dropped.
    received: (u64, u64),
}

impl Session {
    pub(crate) fn new(
        id: u64,
        board: &Arc<Board>,
        (terms, permit): (Terms, Permit),
        copies: Copies,
        status: Arc<Mutex<LinkStatus>>,
    ) -> Self {
        let (context, now, mut pipe) = (&board.context, Instant::now(), Pipe::default());
        let (services, key) = (&context.services, terms.key);
        context.counters.sessions.inc();
        let far = services.pubsub.far_side(permit.clone(), key);
        let permitted = terms.permitted(&permit);
        let mailbox = board.join(far.number(), terms, &permitted);
        let retained = RetainedSync::new(services.pubsub.clone(), permit.clone(), &mailbox.terms, &mut pipe);
        // Its comparison finds again what is still lost.
        status.lock().lost_here = None;
        status.lock().lost_there = None;

        let is_leaf = matches!(copies, Copies::Leaf { .. });
        Self {
            id,
            board: Arc::clone(board),
            mailbox,
            status,
            is_leaf,
            pipe,
            ttl_from: None,
            connection: None,
            disconnected: now,
            heard: now,
            outflow: Outflow::new(Arc::clone(context), far, is_leaf),
            publishes: (!is_leaf).then(|| Publishes::new(context.jetstream.remote_clients(key, permit.clone()))),
            calls: CallBridge::new(services.clone(), key, permit.clone()),
            retained,
            has_digest: false,
            copies,
            store: context.store(key, permit),
            suspended: Vec::new(),
            settle_sent: 0,
            settle_asked: None,
            settling: None,
            finish: Finish::default(),
            handover: Handover::default(),
            received: (0, 0),
        }
    }

    pub(crate) fn terms(&self) -> &Terms {
        &self.mailbox.terms
    }

    pub(crate) const fn is_up(&self) -> bool {
        self.connection.is_some()
    }

    /// The count for the greeting of the next connection. `None` if the session is ending.
    pub(crate) fn resumable(&self) -> Option<u64> {
        (!self.finish.is_wanted && !self.has_parted()).then(|| self.pipe.received())
    }

    /// Continues on a new connection, to an end with these `features` that has `received` this many parts.
    pub(crate) fn attach(&mut self, channel: Channel, features: u64, received: u64) -> Result<(), Violation> {
        let is_current_release = features & sinew_uplink::message::RELEASE_0_3_0 != 0;
        self.outflow.is_current_release = is_current_release;
        self.outflow.far.queue().set_reads_arrays(is_current_release);
        self.calls.set_reads_arrays(is_current_release);
        self.store = self.store.reading_arrays(is_current_release);

        let now = Instant::now();
        self.pipe.resume(received)?;
        self.pipe.ping();
        self.heard = now;
        self.connection = Some(Connection::new(channel, self.is_leaf));
        if self.outflow.is_absent {
            // Only what comes from now on is sent.
            while self.outflow.flush(&mut self.pipe, &self.mailbox.terms, false, now) {}
            self.outflow.is_absent = false;
            self.outflow.new_wants.renew_all(now);
            self.calls.renew(now);
            for (want, is_watched) in std::mem::take(&mut self.suspended) {
                let _was_reported = self.outflow.want(want, Some(Interval::ZERO), is_watched, &self.mailbox.terms, now);
            }
        }
        self.mailbox.news.lock().is_up = true;
        self.status.lock().enter(State::Up);
        Ok(())
    }

    pub(crate) fn detach(&mut self) -> Option<Connection> {
        let connection = self.connection.take()?;
        self.disconnected = Instant::now();
        self.mailbox.news.lock().is_up = false;
        self.status.lock().enter(State::Reconnecting);
        Some(connection)
    }

    /// Asks the other end for a sign of life. Without one, the connection ends.
    pub(crate) const fn probe(&mut self) {
        self.pipe.ping();
    }

    /// Shows a problem to the operators of both realms.
    pub(crate) fn complain(&mut self, problem: String) {
        let mut status = self.status.lock();
        if status.problem.as_ref() != Some(&problem) {
            self.pipe.send(Lane::Control, encode(&Message::Problem(problem.clone()), &[]));
            status.complain(problem);
        }
    }

    fn report_lost(&mut self, lost: Option<String>) {
        self.status.lock().note_lost(true, lost.as_deref());
        self.pipe.send(Lane::Control, encode(&Message::Lost(lost), &[]));
    }

    fn withdraw_problem(&mut self) {
        if self.status.lock().problem.take().is_some() {
            self.pipe.send(Lane::Control, encode(&Message::Problem(String::new()), &[]));
        }
    }

    /// Lets across what the leaf's `permit` did not allow before.
    pub(crate) fn widen(&mut self, permit: &Permit) {
        if self.finish.is_wanted {
            return;
        }
        let (terms, now) = (&self.mailbox.terms, Instant::now());
        self.board.permit(&self.mailbox, &terms.permitted(permit));
        self.retained.compare_again(terms, &mut self.pipe);
        if !self.outflow.is_absent {
            self.calls.renew(now);
        }
        self.withdraw_problem();
        if let Err(problem) = self.outflow.retry_refused(&self.mailbox.terms, now) {
            self.complain(problem);
        }
    }

    /// Takes no new messages and calls, and ends when both ends have sent what they had.
    pub(crate) fn finish(&mut self) {
        self.finish.is_wanted = true;
        self.outflow.allowance.take_if(|_| !self.finish.is_sent);
        self.outflow.stop();
        self.calls.drain(Instant::now());
    }

    pub(crate) async fn close(mut self) {
        if let Some(connection) = self.connection.take() {
            drop(self);
            connection.close().await;
        }
    }

    /// Runs the session, with or without a connection, until its owner has to act. Cancel safe.
    pub(crate) async fn serve(&mut self) -> Event {
        loop {
            if let Err(event) = self.turn().await {
                if matches!(event, Event::Disconnected(_)) {
                    self.detach();
                } else if matches!(event, Event::Ended(None)) && self.handover.is_leaving() && !self.finish.is_wanted {
                    return self.part();
                }
                return event;
            }
            tokio::task::consume_budget().await;
        }
    }

    async fn turn(&mut self) -> Result<(), Event> {
        let due = self.flush(Instant::now())?;
        let [takes_calls, takes_pages] =
            [Lane::Control, Lane::Copies].map(|lane| self.is_up() && self.pipe.has_room(lane));
        let Self { connection, outflow, calls, copies, mailbox, settling, publishes, .. } = self;
        tokio::select! {
            Some(next) = async { Some(connection.as_mut()?.next().await) } => self.read(next)?,
            () = outflow.far.queue().ready() => {}
            () = outflow.far.woken() => self.outflow.far.advance(Instant::now()),
            () = mailbox.changed.notified() => {}
            () = calls.queue.woken(), if takes_calls => {}
            Some(event) = copies.next(takes_pages) => self.copies.handle(event, &mut self.pipe, &self.status),
            Some(answer) = async { Some(publishes.as_mut()?.answer().await) } => self.pipe.send(Lane::Control, answer),
            Some(number) = async { Some(settling.as_mut()?.await) } => {
                self.settling = None;
                self.pipe.send(Lane::Control, encode(&Message::Settled(number), &[]));
            }
            () = sleep_until(due.flatten()), if due.is_some() => {}
            () = tokio::task::yield_now(), if due.is_none() => {}
        }
        Ok(())
    }

    /// Sends what there is to send. Returns when that has to be repeated at the latest, or `None` for at once.
    fn flush(&mut self, now: Instant) -> Result<Option<Option<Instant>>, Event> {
        let absent_at = self.check_absence(now)?;
        self.outflow.is_paused = self.copies.are_in_doubt();
        let pause_due = self.outflow.is_paused.then(|| now + list::RETRY);

        // A message may follow at once on the answer to a new copy, so the plans come first.
        if let Some(patterns) = self.copies.follow_plans(&self.store, &self.status) {
            self.outflow.set_copied(&patterns);
            let told = patterns.into_iter().take(2_048).collect();
            self.pipe.send(Lane::Control, encode(&Message::Copied(told), &[]));
        }
        let (is_up, wants_due) = (self.is_up(), self.tell_news(now));
        if self.calls.renewal.is_some_and(|due| due <= now) {
            self.calls.renew(now);
        }
        let (mut has_more, mut retained_due, mut link_due) = (false, None, None);
        // Each write makes room in the pipe, which is filled again for the next one.
        for _ in 0..2 {
            let terms = &self.mailbox.terms;
            if is_up {
                self.calls.flush(&mut self.pipe, now)?;
            }
            if is_up && self.outflow.allowance != Some(0) {
                retained_due = self.retained.flush(&mut self.pipe, &self.outflow, terms, now);
            }
            has_more = self.outflow.flush(&mut self.pipe, terms, is_up, now);
            if let Some(problem) = self.retained.take_problem() {
                self.complain(problem);
            }
            self.check_finish();
            let counters = &self.board.context.counters;
            link_due = self
                .connection
                .as_mut()
                .map(|link| link.flush(&mut self.pipe, counters, now))
                .transpose()
                .map_err(|end| self.lost(end))?;
        }
        self.update_status();
        let is_written = self.connection.as_ref().is_none_or(|link| !link.is_writing() && self.pipe.is_empty());
        let is_over = self.is_ending() && is_written && (!is_up || (self.finish.is_sent && self.finish.is_received));
        if is_over || self.handover.deadline.is_some_and(|at| at <= now) {
            return Err(Event::Ended(None));
        } else if self.pipe.queued(Lane::Control) > MAX_CONTROL_BYTES {
            return Err(Violation::new("it does not read").into());
        }
        let due = [absent_at, pause_due, wants_due, self.calls.renewal, retained_due, link_due, self.handover.deadline]
            .into_iter()
            .flatten()
            .min();
        Ok((!has_more && due.is_none_or(|due| due > now)).then_some(due))
    }

    fn is_ending(&self) -> bool {
        self.finish.is_wanted || self.handover.is_leaving()
    }

    fn lost(&self, end: End) -> Event {
        if self.is_ending() { Event::Ended(None) } else { Event::Disconnected(end) }
    }

    fn check_absence(&mut self, now: Instant) -> Result<Option<Instant>, Event> {
        let due = self.disconnected + if self.outflow.is_absent { SESSION_TIME } else { WAIT_TIME };
        if self.is_up() || now < due {
            return Ok((!self.is_up()).then_some(due));
        } else if self.outflow.is_absent {
            return Err(Event::Ended(None));
        }
        (self.outflow.is_absent, self.suspended) = (true, self.outflow.end_groups());
        self.calls.suspend();
        self.status.lock().enter(State::Offline);
        Err(Event::Absent)
    }

    fn check_finish(&mut self) {
        let is_due = self.finish.is_wanted || self.finish.is_received;
        let has_answered = || self.publishes.as_ref().is_none_or(|publishes| publishes.clients.is_idle());
        if is_due && !self.finish.is_sent && has_answered() && self.outflow.is_empty() && self.calls.is_idle() {
            self.finish.is_sent = true;
            self.outflow.allowance = self.outflow.allowance.map(|_| 0);
            self.pipe.send(Lane::Topics, encode(&Message::Finish, &[]));
        }
        if is_due {
            self.pipe.hurry();
        }
    }

    fn update_status(&self) {
        let status = &mut *self.status.lock();
        // An idle leaf hears only its transport, which this does not count.
        status.heard = (!self.is_leaf).then_some(self.heard);
        status.round_trip = self.pipe.round_trip().filter(|_| self.is_up());
        (status.backlog, status.backlog_bytes) = (self.outflow.waiting.0, self.outflow.backlog_bytes() as u64);
        (status.sent, status.received) = (self.outflow.sent, self.received.0);
        status.missed = self.outflow.dropped.saturating_add(self.received.1);
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.mailbox.news.lock().is_up = false;
        self.board.leave(&self.mailbox);
        let status = &mut *self.status.lock();
        (status.backlog, status.backlog_bytes, status.round_trip) = (0, 0, None);
    }
}
