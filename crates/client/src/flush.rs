//! Flushing and closing: a ping follows the published messages, and its pong confirms them.

use std::time::Duration;

use sinew_wire::{Control, Refusal, RefusedRun};
use tokio::time::Instant;

use crate::client::Client;
use crate::clock::{deadline_in, wait_for};
use crate::error::messages::{FlushError, refused};
use crate::events::ConnectionEvent;
use crate::state::{LinkPhase, Shared, State};

/// A ping that awaits its pong.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ping {
    nonce: u64,
    link: u64,
    /// The number of messages published before it.
    messages: u64,
}

impl Client {
    /// Waits until the node has processed everything that was published before, and has stored what it knows to belong
    /// in a stream. It waits for the store for [`Builder::stream_timeout`](crate::Builder::stream_timeout).
    ///
    /// Waits while the client is disconnected. Cancel safe.
    ///
    /// # Errors
    /// [`FlushError::Disconnected`] if a connection was lost with unconfirmed messages since the last flush, and
    /// [`FlushError::Denied`] if the access list did not allow one of the messages. [`FlushError::NotStored`] if a message
    /// was not stored or retained, and [`FlushError::Unconfirmed`] if the store has not answered in time.
    pub async fn flush(&self) -> Result<(), FlushError> {
        let ping = self.shared().in_turn(State::flush_ping).await?;
        self.shared().wait_for_pong(ping, self.shared().config.stream_timeout).await
    }

    /// Why access control has shut this client out, or else why it last denied a publish. The text names the line of
    /// the access list.
    pub fn last_denial(&self) -> Option<Refusal> {
        let state = self.shared().state.lock();
        state.shut_out.as_ref().or(state.publish_denial.as_ref()).cloned()
    }

    /// Like [`Client::last_denial`], but only if the denial has closed the client.
    #[doc(hidden)]
    pub fn shut_out(&self) -> Option<Refusal> {
        self.shared().state.lock().shut_out.clone()
    }

    /// Flushes, sends a goodbye and closes the connection for all clones, within
    /// [`Builder::close_timeout`](crate::Builder::close_timeout). Later operations fail, and streams end once their
    /// buffered items are read. Open calls end.
    ///
    /// Running handlers of procedures first get half of that time to finish, and can use the whole client meanwhile.
    /// To wait for them without that limit, call [`Serving::stop`](crate::Serving::stop) first.
    ///
    /// It waits until the locks that were dropped before are released. The unread messages of a queue group member go to
    /// the other members, if there are any.
    ///
    /// Not cancel safe: the client may have withdrawn its procedures and refuse new work, with the connection open.
    ///
    /// # Errors
    /// The same as for [`Client::flush`], [`FlushError::Timeout`] and [`FlushError::Stranded`]. The connection has
    /// ended in any case.
    #[doc(alias = "drain", alias = "disconnect", alias = "shutdown")]
    pub async fn close(&self) -> Result<(), FlushError> {
        let shared = self.shared();
        let limit = shared.config.close_timeout;
        let deadline = Instant::now() + limit;
        Box::pin(self.finish_calls(deadline - limit / 2)).await;

        let flushed = shared.clock.timeout_at(deadline, shared.close()).await;
        let awaits_store = shared.with(|state| state.store_waits.is_open(state.last_ping));
        shared.leave();
        if shared.clock.timeout_at(deadline, shared.done.cancelled()).await.is_err() {
            shared.stopped.cancel();
            shared.done.cancelled().await;
        }
        let late = if awaits_store { FlushError::Unconfirmed(limit) } else { FlushError::Timeout(limit) };
        let flushed = flushed.unwrap_or(Err(late));

        // A certain loss says more than a missing confirmation.
        let stranded = shared.config.stranded.as_ref().map_or(0, |count| count.0());
        match flushed {
            Ok(()) | Err(FlushError::Unconfirmed(_) | FlushError::Timeout(_)) if stranded > 0 => {
                Err(FlushError::Stranded(stranded))
            }
            flushed => flushed,
        }
    }
}

impl Shared {
    /// Refuses new work from now on, and flushes. A second call fails.
    pub(crate) async fn close(&self) -> Result<(), FlushError> {
        self.cleanups.close();
        self.cleanups.wait().await;
        self.settle_writes().await;

        self.leave_groups();
        let ping = self.with(State::begin_close);
        // Blocked senders must see that the client is closed.
        self.wake_senders();

        let Some(ping) = ping? else { return self.with(State::take_refusal) };
        match self.wait_for_pong(ping, self.config.close_store_timeout.unwrap_or(self.config.close_timeout)).await {
            // The node has closed first, as in a drain, and nothing was left to confirm.
            Err(FlushError::Disconnected { unconfirmed: 0 }) => self.with(State::take_refusal),
            flushed => flushed,
        }
    }

    /// Waits until the node has processed all earlier frames, or the link has ended. Unlike a flush, it reports no
    /// losses.
    pub(crate) async fn round_trip(&self) {
        if let Some(ping) = self.with(|state| (state.phase == LinkPhase::Up).then(|| state.ping())) {
            wait_for(&self.pong, || (self.state.lock().last_pong >= ping.nonce).then_some(())).await;
        }
    }

    /// Records that the node drops this client's messages on `topic`.
    pub(crate) fn on_publish_denied(&self, topic: String, reason: Refusal) {
        let mut state = self.state.lock();
        state.publish_denial = Some(reason.clone());
        state.denied_since_flush = true;
        let should_log = state.store_waits.should_log(&topic);
        drop(state);
        if should_log {
            tracing::warn!(topic, %reason, "the node drops published messages");
        }
        self.emit(ConnectionEvent::PublishDenied { topic, reason });
    }

    /// Records that a message on `topic` was not stored or retained.
    pub(crate) fn on_not_stored(&self, topic: String, refusal: RefusedRun) {
        let mut state = self.state.lock();
        state.store_waits.refuse(refusal);
        let should_log = state.store_waits.should_log(&topic);
        drop(state);
        if should_log {
            tracing::warn!(topic, reason = refused(refusal), "published messages were not stored");
        }
    }

    pub(crate) fn on_stored(&self, nonce: u64) {
        self.state.lock().store_waits.end(nonce);
        self.pong.notify_waiters();
    }

    /// Records a pong, which confirms the messages before its ping.
    pub(crate) fn on_pong(&self, nonce: u64) {
        let mut state = self.state.lock();
        if nonce <= state.last_pong || nonce > state.last_ping {
            return;
        }
        state.last_pong = nonce;
        if nonce == state.last_ping {
            let messages = state.pinged;
            state.confirmations.confirm(messages);
        }
        drop(state);
        self.pong.notify_waiters();
    }

    /// Sends a ping if messages are still unconfirmed. Called when the link is idle.
    pub(crate) fn ask_to_confirm(&self) {
        self.with(|state| {
            if state.has_room() && state.confirmations.unconfirmed() > 0 {
                state.ping();
            }
        });
    }

    async fn wait_for_pong(&self, ping: Ping, store_limit: Duration) -> Result<(), FlushError> {
        if wait_for(&self.pong, || self.with(|state| state.outcome(ping))).await? {
            let begun = Instant::now();
            let is_stored = || self.with(|state| state.store_outcome(ping));
            if !self.clock.timeout_at(deadline_in(store_limit), wait_for(&self.pong, is_stored)).await.unwrap_or(false)
            {
                // A refusal is certain, and so matters more.
                self.with(|state| {
                    state.store_waits.is_unanswered = false;
                    state.take_refusal()
                })?;
                return Err(FlushError::Unconfirmed(begun.elapsed().min(store_limit)));
            }
        }
        self.with(State::take_refusal)
    }
}

impl State {
    fn flush_ping(&mut self) -> Result<Option<Ping>, FlushError> {
        if let Some(unconfirmed) = self.lost.take() {
            return Err(FlushError::Disconnected { unconfirmed });
        }
        match self.phase {
            LinkPhase::Closing | LinkPhase::Closed => Err(self.end_error(FlushError::Closed, |_| FlushError::Denied)),
            LinkPhase::Up | LinkPhase::Down => Ok(self.has_room().then(|| self.ping())),
        }
    }

    fn begin_close(&mut self) -> Result<Option<Ping>, FlushError> {
        let lost = self.lost.take();
        match self.phase {
            LinkPhase::Closing | LinkPhase::Closed => {
                let closed = lost.map_or(FlushError::Closed, |unconfirmed| FlushError::Disconnected { unconfirmed });
                return Err(self.end_error(closed, |_| FlushError::Denied));
            }
            LinkPhase::Down => self.phase = LinkPhase::Closed,
            LinkPhase::Up => {
                self.phase = LinkPhase::Closing;
                if lost.is_none() {
                    return Ok(Some(self.ping()));
                }
            }
        }
        lost.map_or(Ok(None), |unconfirmed| Err(FlushError::Disconnected { unconfirmed }))
    }

    pub(crate) fn ping(&mut self) -> Ping {
        self.last_ping += 1;
        self.pinged = self.confirmations.messages();
        let nonce = self.last_ping;
        self.batch.control(&Control::Ping { nonce });
        Ping { nonce, link: self.link, messages: self.pinged }
    }

    /// After the pong, whether the store has yet to answer.
    fn outcome(&mut self, ping: Ping) -> Option<Result<bool, FlushError>> {
        if self.store_waits.is_open(ping.nonce) && self.last_pong >= ping.nonce && self.lost.is_none() {
            self.confirmations.confirm(ping.messages);
            return Some(Ok(true));
        }
        if self.link != ping.link {
            let unconfirmed = self.lost.take().unwrap_or(0);
            return Some(Err(FlushError::Disconnected { unconfirmed }));
        }
        if self.last_pong < ping.nonce {
            return None;
        }
        self.confirmations.confirm(ping.messages);
        Some(Ok(false))
    }

    /// Whether the store has answered. Another link will not tell.
    fn store_outcome(&self, ping: Ping) -> Option<bool> {
        let is_stored = !self.store_waits.is_open(ping.nonce);
        (is_stored || self.link != ping.link).then_some(is_stored)
    }

    fn take_refusal(&mut self) -> Result<(), FlushError> {
        let refusal = self.store_waits.take_refusal();
        if std::mem::take(&mut self.denied_since_flush) {
            return Err(FlushError::Denied);
        }
        refusal.map_or(Ok(()), |refusal| Err(FlushError::NotStored(refusal)))
    }
}
