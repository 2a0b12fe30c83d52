//! Moves bytes between a connection and its codec, and items from the session's queue to the codec.
//!
//! One task does both. Messages leave the queue only while the output buffer has room, so a slow client's backlog
//! stays under the queue's limits, and a busy client's writes are large.

use std::cell::Cell;
use std::future::{poll_fn, ready};
use std::io;
use std::pin::pin;
use std::sync::LazyLock;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::{Buf, BytesMut};
use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture};
use sinew_connection::{CLOSE_TIMEOUT, End};
use sinew_core::session::Codec;
use sinew_wire::Refusal;
use tokio::task::yield_now;
use tokio::time::{sleep_until, timeout};
use tracing::warn;

use crate::connection::Connection;
use crate::context::LARGE_BUFFER;
use crate::intake::{FREE_BYTES, Ticket};
use crate::session::ClientSession;
use crate::stranded::Stranded;

/// Reading from a client pauses while this many bytes wait to be written to it. Otherwise replies would pile up for a
/// client that sends but never reads.
const MAX_OUTPUT: usize = 4 << 20;

/// The task yields after a read of this size, so that subscribers run while the messages are still in the CPU cache.
const YIELD_BYTES: usize = 16 << 10;

/// Empty buffers are freed at most this long after they were first used.
const SHRINK_AFTER: Duration = Duration::from_secs(1);

/// The longest wait for input that may have arrived while the node stood still.
const MAX_CATCH_UP: Duration = Duration::from_millis(250);

/// The longest sleep, when nothing has a deadline.
const MAX_SLEEP: Duration = Duration::from_secs(3_600);

thread_local! {
    /// An empty buffer that a connection borrows, and keeps only if its write has to wait. So a thousand subscribers
    /// share one buffer, which stays in the CPU cache.
    static SPARE_OUTPUT: Cell<BytesMut> = Cell::default();
}

/// Serves a client until its connection is over. The caller then closes the connection. Cancel safe.
pub(crate) async fn drive(connection: &mut Connection, codec: &mut impl Codec, session: &mut ClientSession) -> End {
    connection.end_handshake();
    let (shrink_at, stranded, ticket, awaited_ticket) = Default::default();
    let Err(end) = Driver { connection, codec, session, shrink_at, stranded, ticket, awaited_ticket }.run().await;
    end
}

struct Driver<'a, C> {
    connection: &'a mut Connection,
    codec: &'a mut C,
    session: &'a mut ClientSession,
    shrink_at: Option<Instant>,
    stranded: Stranded,
    /// Pays for the input while that is large. The connection is not read while it waits for one.
    ticket: Option<Box<Ticket>>,
    awaited_ticket: Option<BoxFuture<'static, Result<Box<Ticket>, Refusal>>>,
}

enum Event {
    Read(io::Result<()>),
    Written(io::Result<()>),
    Session(Result<(), Refusal>),
    Ticket(Result<Box<Ticket>, Refusal>),
    Timer,
}

impl<C: Codec> Driver<'_, C> {
    async fn run(&mut self) -> Result<std::convert::Infallible, End> {
        let mut now = Instant::now();
        let mut timer = pin!(sleep_until((now + MAX_SLEEP).into()));
        if !self.connection.input.is_empty() {
            self.read(now)?;
        }
        loop {
            if C::CLOSES_ON_OVERFLOW && self.session.queue().has_overflowed() {
                return Err(self.close_slow_consumer());
            }
            if self.codec.awaits_realm() {
                now = Box::pin(self.settle()).await;
            }
            let has_more = self.write(now).await?;
            if self.session.is_drained() {
                return Err(self.finish_drain().await);
            }
            if self.stranded.due.is_none() && self.session.awaits_store() {
                self.stranded.watch(full_second(now));
            }
            // Deadlines mostly move later. Letting the timer fire early is cheaper than resetting it each time.
            let deadlines = [self.codec.deadline(), self.session.deadline(), self.shrink_at, self.stranded.due];
            let deadline = deadlines.into_iter().flatten().fold(now + MAX_SLEEP, Instant::min);
            if deadline < timer.deadline().into_std() || timer.is_elapsed() {
                let early = full_second(deadline);
                timer.as_mut().reset(if early > now { early } else { deadline }.into());
            }
            let is_paused = self.codec.is_paused();
            let room = self.input_room();
            // In random order, because each of the first three may always be ready.
            let event = tokio::select! {
                event = poll_fn(|cx| poll_connection(self.connection, room, has_more, cx)) => event,
                changed = self.session.changed() => Event::Session(changed),
                () = ready(()), if is_paused => Event::Read(Ok(())),
                Some(ticket) = OptionFuture::from(self.awaited_ticket.as_mut()) => Event::Ticket(ticket),
                () = &mut timer => Event::Timer,
            };
            let due = deadline.max(now);
            now = Instant::now();
            self.handle(event, now).await?;
            if now >= deadline {
                if self.codec.deadline().is_some_and(|at| at <= now) {
                    now = self.catch_up(now.saturating_duration_since(due)).await?;
                }
                self.tick(now)?;
            }
        }
    }

    /// Neither reads nor writes meanwhile, so that no answer overtakes another. Returns the time afterwards.
    async fn settle(&mut self) -> Instant {
        let is_known = self.session.context().settle().await;
        let now = Instant::now();
        self.codec.realm_answered(is_known);
        self.codec.excuse_silence(now);
        now
    }

    async fn handle(&mut self, event: Event, now: Instant) -> Result<(), End> {
        match event {
            Event::Read(Ok(())) => {
                let is_large = self.connection.input.len() >= YIELD_BYTES;
                self.read(now)?;
                if is_large || self.codec.is_paused() {
                    yield_now().await;
                }
            }
            Event::Read(Err(error)) => return Err(lost(error)),
            Event::Written(Err(error)) => return Err(self.write_failed(error).await),
            Event::Ticket(Ok(ticket)) => (self.ticket, self.awaited_ticket) = (Some(ticket), None),
            Event::Session(Err(reason)) | Event::Ticket(Err(reason)) => {
                self.codec.close(&reason, &mut self.connection.output);
                return Err(End::Refused(reason));
            }
            Event::Session(Ok(())) if self.session.is_draining() => self.codec.announce_drain(),
            Event::Written(Ok(())) | Event::Session(Ok(())) | Event::Timer => {}
        }
        Ok(())
    }

    /// The most bytes to read now.
    fn input_room(&mut self) -> usize {
        let is_held = self.codec.is_paused() || self.awaited_ticket.is_some();
        let may_read = !is_held && self.connection.output.len() < MAX_OUTPUT;
        if may_read { self.session.input_room().min(self.session.rate_room()) } else { 0 }
    }

    /// Runs before the codec's timeouts, because a client is not silent if its ping lies unread: the node may be
    /// overloaded, or may hold a publisher back. Returns the time afterwards.
    async fn catch_up(&mut self, late_by: Duration) -> Result<Instant, End> {
        let room = self.input_room();
        let mut now = Instant::now();
        if room > 0 {
            // The runtime polls its sockets before it fires a new timer. A yield does not wait for that.
            let patience = late_by.clamp(Duration::from_millis(1), MAX_CATCH_UP);
            let input = poll_fn(|cx| self.connection.poll_fill(room, cx));
            // Boxed, so that an idle session keeps no room for the timer.
            if let Ok(read) = Box::pin(timeout(patience, input)).await {
                read.map_err(lost)?;
                now = Instant::now();
                self.read(now)?;
            }
        } else if self.connection.output.is_empty() {
            // A client that takes no output could be held back forever, so it has no excuse.
            self.codec.excuse_silence(now);
        }
        Ok(now)
    }

    fn read(&mut self, now: Instant) -> Result<(), End> {
        self.shrink_later(now);
        let used = self.codec.read(&self.connection.input, self.session, &mut self.connection.output, now);
        self.session.flush(now);
        // A client that says goodbye has sent its bytes too.
        self.session.charge(*used.as_ref().unwrap_or(&self.connection.input.len()), now);
        self.connection.input.advance(used.map_err(ended_by_codec)?);
        if self.connection.input.len() > LARGE_BUFFER || self.connection.input_memory.is_some() {
            self.charge_input()?;
        }

        if self.connection.input.len() <= FREE_BYTES {
            self.awaited_ticket = None;
            self.return_ticket_if(Ticket::is_scarce);
        } else if self.ticket.is_none() && self.awaited_ticket.is_none() {
            let context = self.session.context();
            let ticket = context.intake.clone().ticket(context.max_payload.min(LARGE_BUFFER));
            self.awaited_ticket = Some(ticket.map(|ticket| ticket.map(Box::new)).boxed());
        }
        Ok(())
    }

    /// Frees the large buffer with its ticket. While nobody needs the ticket, both serve the next message too.
    fn return_ticket_if(&mut self, is_due: impl Fn(&Ticket) -> bool) {
        if self.connection.input.len() <= FREE_BYTES && self.ticket.take_if(|ticket| is_due(ticket)).is_some() {
            self.connection.input = BytesMut::from(&self.connection.input[..]);
        }
    }

    /// Charges the part of a large message that has arrived to the queue memory, and frees its buffer afterwards.
    /// Without memory the connection ends, because clients that waited for each other's might never get it.
    #[cold]
    fn charge_input(&mut self) -> Result<(), End> {
        let Connection { input, input_memory, output, .. } = self.connection;
        *input_memory = None;
        if input.len() <= LARGE_BUFFER {
            *input = BytesMut::from(&input[..]);
            return Ok(());
        }
        let reserved = self.session.context().reserve_buffer(input.len(), 4).inspect_err(|reason| {
            warn!(%reason, "closed a connection, because there is no memory for its large message");
            *input = BytesMut::new();
            self.codec.close(reason, output);
        });
        *input_memory = Some(reserved.map_err(End::Refused)?);
        Ok(())
    }

    /// Encodes queued items and writes what the stream takes at once. Returns whether more is queued.
    async fn write(&mut self, now: Instant) -> Result<bool, End> {
        let is_borrowed = self.connection.output.is_empty();
        if is_borrowed {
            self.swap_output();
        }
        let has_more = self.session.deliver_to(self.codec, self.connection, now);
        if let Some(wait) = self.codec.before_output() {
            wait.await;
        }
        let written = match self.connection.output.is_empty() {
            true => Poll::Ready(Ok(())),
            false => poll_fn(|cx| Poll::Ready(self.connection.poll_flush(cx))).await,
        };
        if is_borrowed && self.connection.output.is_empty() {
            self.swap_output();
        }
        if self.connection.output.capacity() > 0 {
            self.shrink_later(now);
        }
        match written {
            Poll::Ready(Err(error)) => return Err(self.write_failed(error).await),
            Poll::Ready(Ok(())) if has_more => yield_now().await,
            _ => {}
        }
        Ok(has_more)
    }

    fn swap_output(&mut self) {
        self.connection.output = SPARE_OUTPUT.replace(std::mem::take(&mut self.connection.output));
    }

    fn shrink_later(&mut self, now: Instant) {
        self.shrink_at.get_or_insert_with(|| full_second(now + SHRINK_AFTER));
    }

    fn tick(&mut self, now: Instant) -> Result<(), End> {
        if self.shrink_at.take_if(|at| *at <= now).is_some() {
            self.return_ticket_if(|_| true);
            self.connection.shrink();
            self.session.shrink();
        }
        self.session.advance(now);
        if self.stranded.due.is_some_and(|at| at <= now) {
            self.check_store(now)?;
        }
        self.codec.tick(&mut self.connection.output, now).map_err(ended_by_codec)
    }

    fn check_store(&mut self, now: Instant) -> Result<(), End> {
        let context = self.session.context();
        let waited = self.stranded.check(self.session.awaits_store(), context.may_be_cut_off(), now);
        if context.store_timeout.is_zero() || waited < context.store_timeout {
            return Ok(());
        }

        context.store_timeouts.inc();
        let reason =
            Refusal::Unavailable("this node has not reached the store within protocols.store_timeout".to_owned());
        warn!(session = self.session.number(), %reason, "closed a connection, so that its client tries another node");
        self.codec.close(&reason, &mut self.connection.output);
        Err(End::Closed(reason))
    }

    #[cold]
    fn close_slow_consumer(&mut self) -> End {
        let reason = Refusal::Unavailable("slow consumer: the client's queue has overflowed".to_owned());
        warn!(session = self.session.number(), %reason, "closed a connection, so that its client learns of the loss");
        self.codec.close(&reason, &mut self.connection.output);
        End::Closed(reason)
    }

    async fn finish_drain(&mut self) -> End {
        self.codec.close(&Refusal::Draining, &mut self.connection.output);
        let abort = self.session.context().abort.clone();
        if let Some(Ok(())) = abort.run_until_cancelled(self.connection.shutdown()).await {
            // Keep reading: the client may go on publishing until it sees that our side is closed.
            self.read_to_end().await;
            // Boxed, so that an idle session keeps no room for it.
            abort.run_until_cancelled(Box::pin(self.session.forward_late_answers())).await;
        }
        End::Closed(Refusal::Draining)
    }

    /// Handles a failed write by reading the remaining input. The client may have sent its last messages and its
    /// goodbye before it closed the connection, and those must still be processed.
    async fn write_failed(&mut self, error: io::Error) -> End {
        self.read_to_end().await.unwrap_or_else(|| lost(error))
    }

    /// Handles the remaining input, without answering. Returns how the codec ended the connection, if it did.
    async fn read_to_end(&mut self) -> Option<End> {
        let answered = self.connection.output.len();
        let reading = async {
            loop {
                match self.codec.is_paused() {
                    true => yield_now().await,
                    false => self.connection.fill().await.ok()?,
                }
                if let Err(end) = self.read(Instant::now()) {
                    return Some(end);
                }
                self.connection.output.truncate(answered);
                Box::pin(self.session.room_for_late_requests()).await;
            }
        };
        timeout(CLOSE_TIMEOUT, reading).await.ok().flatten()
    }
}

/// Reading comes first, because every turn of the loop writes anyway.
fn poll_connection(connection: &mut Connection, room: usize, has_more: bool, cx: &mut Context<'_>) -> Poll<Event> {
    if room > 0
        && let Poll::Ready(read) = connection.poll_fill(room, cx)
    {
        return Poll::Ready(Event::Read(read));
    }
    if has_more || !connection.output.is_empty() {
        connection.poll_flush(cx).map(Event::Written)
    } else {
        Poll::Pending
    }
}

/// Rounds a time down, so that the timers of all connections fire together. Waking a sleeping thread costs far more
/// than running a task.
fn full_second(at: Instant) -> Instant {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    at - Duration::new(0, at.saturating_duration_since(*START).subsec_nanos())
}

fn ended_by_codec(reason: Refusal) -> End {
    if reason == Refusal::Closed { End::Goodbye(reason) } else { End::Refused(reason) }
}

fn lost(error: io::Error) -> End {
    if error.kind() == io::ErrorKind::UnexpectedEof { End::Eof } else { End::Broken(error.into()) }
}
