use std::sync::Arc;
use std::time::Instant;

use sinew_connection::{Body, clock};
use sinew_wire::call::{CallFrame, DataFlags, Notice};
use sinew_wire::{Frame, FrameKind, Refusal};

use crate::calls::link::CallLink;
use crate::calls::router::Router;

/// Receives the call frames of one connection. The task that reads the connection owns it.
///
/// Drop it when the peer is gone. That cancels the peer's calls, and retries or fails the calls sent to the peer.
#[derive(Debug)]
pub struct CallEndpoint {
    router: Arc<Router>,
    link: Arc<CallLink>,
}

impl CallEndpoint {
    pub(crate) const fn new(router: Arc<Router>, link: Arc<CallLink>) -> Self {
        Self { router, link }
    }

    /// Handles the body of a [`FrameKind::Call`] frame. Never blocks.
    ///
    /// # Errors
    /// The peer broke the protocol or exceeded its credit. Close the connection with the returned reason.
    pub fn frame(&mut self, body: &[u8], now: Instant) -> Result<(), Refusal> {
        self.receive(Frame { kind: FrameKind::Call, body, allocation: None, is_split: false }, now)
    }

    /// As [`CallEndpoint::frame`], but passes a large data frame on without a copy.
    ///
    /// # Errors
    /// As [`CallEndpoint::frame`].
    pub fn receive(&mut self, frame: Frame<'_>, now: Instant) -> Result<(), Refusal> {
        let (Self { router, link }, body) = (self, frame.body);
        if Notice::is_notice(body) {
            return router.notice(link, Notice::decode(body)?, now);
        }

        match CallFrame::decode(body)? {
            CallFrame::Request(request) => router.request(link, &request, body, now),
            CallFrame::Reply(reply) => {
                router.reply(link, &reply, now);
                Ok(())
            }
            CallFrame::Data(data) => {
                let body = frame.share(data.body).map_or(Body::Lent(data.body), Body::Shared);
                match data.flags.contains(DataFlags::CALLER) {
                    true => router.data_from_caller(link, &data, body, now),
                    false => router.data_from_provider(link, &data, body, now),
                }
            }
            CallFrame::Credit { call, caller: true, bytes } => router.credit_from_caller(link, call, bytes, now),
            CallFrame::Credit { call, caller: false, bytes } => router.credit_from_provider(link, call, bytes, now),
            CallFrame::Cancel { call } => {
                router.cancel(link, call, now);
                Ok(())
            }
        }
    }

    /// For a bridge: whether the other realm gets arrays as they are. By default it gets JSON.
    pub fn set_reads_arrays(&self, on: bool) {
        self.link.set_reads_arrays(on);
    }

    /// See [`CallEndpoint::set_reads_arrays`].
    pub fn reads_arrays(&self) -> bool {
        self.link.reads_arrays()
    }

    /// The number of calls that the peer has yet to answer. Takes no lock.
    pub fn open(&self) -> usize {
        self.link.in_flight()
    }

    /// Those of [`CallEndpoint::open`] that have a deadline.
    pub fn with_deadline(&self) -> usize {
        self.open().saturating_sub(self.link.endless_served.count())
    }

    /// Ends the endless streams from and to the peer within a second.
    pub fn drain(&self, now: Instant) {
        let link = &self.link;
        if link.is_busy() {
            self.router.drain_endless(|call| call.came_from(link) || call.stage().is_at(link), now);
        }
    }

    /// Sends the peer no new calls, because it is silent or between two links. Its open calls go on.
    pub fn detach(&self) {
        self.router.detach(&self.link);
    }

    /// Gives other providers those calls to a detached peer that were not sent yet or are idempotent.
    pub fn fail_over(&self) {
        self.router.fail_over(&self.link, clock::now());
    }

    /// Sends a detached peer new calls again. Does nothing for any other.
    #[inline]
    pub fn attach(&self, now: Instant) {
        if self.link.is_silent() {
            self.router.attach(&self.link, now);
        }
    }

    /// Whether calls are open in either direction.
    pub fn is_busy(&self) -> bool {
        self.link.is_busy()
    }

    /// The number of open calls that the peer has made.
    pub fn incoming(&self) -> usize {
        self.link.incoming.lock().calls.len()
    }
}

impl Drop for CallEndpoint {
    fn drop(&mut self) {
        self.router.link_down(&self.link, clock::now());
    }
}
