//! The calls to and from one incarnation of a member, which outlive the links to it.
//!
//! Either node may give them up while there is no link. It then takes a new session number, from which the other node
//! learns that it has to end its half too.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use sinew_connection::{CallQueue, Outgoing, not_sent};
use sinew_services::calls::{CallEndpoint, Calls};
use sinew_wire::{Features, Frame, HEADER_LEN, MeshControl, PeerId, Refusal};

/// Received frames are acknowledged after this many bytes, and otherwise at the link's next liveness check.
const ACK_BYTES: u64 = 1 << 20;

/// What a node says of its calls in a greeting. See [`MeshControl::ResumeCalls`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CallPosition {
    pub(crate) session: u64,
    pub(crate) peer_session: Option<u64>,
    pub(crate) received: u64,
}

/// The open calls with one node. Dropping it ends them.
#[derive(Debug)]
pub(crate) struct CallSession {
    pub(crate) queue: Arc<CallQueue>,
    pub(crate) endpoint: CallEndpoint,
    /// `None` until the first greeting.
    peer_session: Option<u64>,
    received: u64,
    acknowledged: u64,
}

impl CallSession {
    pub(crate) fn new(calls: &Calls, peer: PeerId, features: Features, max_bytes: usize) -> Self {
        let queue = CallQueue::new(max_bytes);
        let endpoint = calls.node(peer, features, Arc::clone(&queue));
        Self { queue, endpoint, peer_session: None, received: 0, acknowledged: 0 }
    }

    /// Counts and handles a call frame.
    pub(crate) fn frame(&mut self, frame: Frame<'_>, outgoing: &Outgoing, now: Instant) -> Result<(), Refusal> {
        self.received += (HEADER_LEN + frame.body.len()) as u64;
        if self.received - self.acknowledged >= ACK_BYTES {
            self.acknowledge(outgoing);
        }
        self.endpoint.receive(frame, now)
    }

    pub(crate) fn acknowledge(&mut self, outgoing: &Outgoing) {
        if std::mem::replace(&mut self.acknowledged, self.received) != self.received {
            outgoing.mesh_control(&MeshControl::CallAck { received: self.received });
        }
    }

    /// Whether a call is open, or its last frames may not have arrived.
    pub(crate) fn needs_link(&self) -> bool {
        self.endpoint.is_busy() || !self.queue.is_idle()
    }
}

impl Drop for CallSession {
    fn drop(&mut self) {
        self.endpoint.detach();
        not_sent(self.queue.close(), |frame| _ = self.endpoint.frame(frame, Instant::now()));
    }
}

/// Holds a member's [`CallSession`] while no link does. A link uses it only while it has the member's inbound lock.
#[derive(Debug)]
pub(crate) struct CallSlot(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    session: u64,
    parked: Option<CallSession>,
    /// Counts the times that a session was parked.
    outage: u64,
    is_closed: bool,
}

impl State {
    fn abandon(&mut self) {
        self.session = self.session.wrapping_add(1);
        self.parked = None;
    }
}

impl CallSlot {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::new(State { session: rand::random(), ..State::default() })))
    }

    pub(crate) fn position(&self) -> CallPosition {
        let state = self.0.lock();
        CallPosition {
            session: state.session,
            peer_session: state.parked.as_ref().and_then(|calls| calls.peer_session),
            received: state.parked.as_ref().map_or(0, |calls| calls.received),
        }
    }

    /// The session for a link in whose greeting the nodes have stated these positions, and whether open calls go on.
    pub(crate) fn resume(
        &self,
        ours: CallPosition,
        theirs: CallPosition,
        create: impl FnOnce() -> CallSession,
    ) -> Result<(CallSession, bool), Refusal> {
        let mut state = self.0.lock();
        if ours.session != state.session {
            return Err(Refusal::Unavailable("the calls were given up during the greeting".to_owned()));
        }

        let kept = state.parked.take().filter(|calls| calls.peer_session == Some(theirs.session));
        let has_calls = kept.as_ref().is_some_and(|calls| calls.endpoint.is_busy());
        let mut calls = kept.unwrap_or_else(create);
        calls.peer_session = Some(theirs.session);

        // A peer that has never finished a greeting with this session has received nothing of it.
        let received = if theirs.peer_session == Some(ours.session) { theirs.received } else { 0 };
        calls.queue.resume(received).inspect_err(|_| state.abandon())?;
        calls.endpoint.attach(Instant::now());
        Ok((calls, has_calls))
    }

    /// Takes the session of a link that has ended. Returns the number of this outage, or `None` if the calls end too.
    pub(crate) fn park(&self, calls: CallSession, may_resume: bool) -> Option<u64> {
        let mut state = self.0.lock();
        if !may_resume || state.is_closed {
            state.abandon();
            return None;
        }

        calls.endpoint.detach();
        calls.queue.pause();
        calls.queue.shrink();
        state.parked = Some(calls);
        state.outage += 1;
        Some(state.outage)
    }

    /// Looks at the parked session. `None` if that outage is over.
    pub(crate) fn during<T>(&self, outage: u64, look: impl FnOnce(&CallSession) -> T) -> Option<T> {
        let state = self.0.lock();
        state.parked.as_ref().filter(|_| state.outage == outage).map(look)
    }

    /// Ends the calls, unless that outage is over.
    pub(crate) fn abandon(&self, outage: u64) {
        let mut state = self.0.lock();
        if state.outage == outage && state.parked.is_some() {
            state.abandon();
        }
    }

    /// Ends the calls of an incarnation that is gone: now, or when its last link ends.
    pub(crate) fn close(&self) {
        let mut state = self.0.lock();
        state.is_closed = true;
        state.abandon();
    }
}
