//! The call state of one connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_access::Permit;
use sinew_connection::{Body, CallQueue, CallQueueError};
use sinew_wire::call::{Answerer, Answering, Data, DataFlags, MAX_CHUNK, Notice, Reply, Status};
use sinew_wire::{Features, PeerId};

use crate::calls::conversion::Conversions;
use crate::calls::id::CallId;
use crate::calls::tally::Tally;

/// Replies up to this size are sent even if the call queue and its backlog are full.
const SMALL: usize = 1 << 10;

/// Lives as long as the connection to a client. That of another node outlives the links to it.
#[derive(Debug)]
pub(crate) struct CallLink {
    /// Unique within this process.
    pub(crate) id: u64,
    pub(crate) peer: PeerId,
    pub(crate) kind: PeerKind,
    /// Unrestricted for a node, which checks its own clients.
    pub(crate) permit: Permit,
    pub(crate) queue: Arc<CallQueue>,
    /// Whether the peer stands for all providers of another realm, whose slots are not known here.
    pub(crate) is_bridge: bool,
    /// Those of an SDK or a node.
    pub(crate) features: Features,
    /// Calls that the peer has opened.
    pub(crate) incoming: Mutex<Incoming>,
    /// Endless streams that the peer has accepted.
    pub(crate) endless_served: Tally,
    /// Open calls that were dispatched to the peer.
    in_flight: AtomicUsize,
    closed: AtomicBool,
    /// It gets no new calls for now.
    silent: AtomicBool,
    /// The peer is a provider that has reported held slots, so it can return calls.
    returns_calls: AtomicBool,
    /// Unless this is set, the peer gets arrays as JSON.
    reads_arrays: AtomicBool,
    pub(crate) conversions: Conversions,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PeerKind {
    Client {
        session: u64,
    },
    /// A client of another protocol. Its link lasts for one call.
    Unary,
    Node,
}

/// The calls that a peer has opened, by its numbers for them.
#[derive(Debug, Default)]
pub(crate) struct Incoming {
    pub(crate) calls: HashMap<u64, CallId>,
    /// The streams among them, which have an allowance of their own.
    pub(crate) streams: Tally,
    pub(crate) closed: bool,
}

impl CallLink {
    pub(crate) fn new(id: u64, peer: PeerId, kind: PeerKind, permit: Permit, queue: Arc<CallQueue>) -> Self {
        Self {
            id,
            peer,
            kind,
            permit,
            queue,
            is_bridge: false,
            features: Features::default(),
            incoming: Mutex::default(),
            endless_served: Tally::default(),
            in_flight: 0.into(),
            closed: false.into(),
            silent: false.into(),
            returns_calls: false.into(),
            reads_arrays: false.into(),
            conversions: Conversions::default(),
        }
    }

    pub(crate) fn is_client(&self) -> bool {
        self.kind != PeerKind::Node
    }

    /// Whether the peer reads [`sinew_wire::call::GatheredItem::instance`].
    pub(crate) fn reads_instances(&self) -> bool {
        self.kind == PeerKind::Unary || self.features.contains(Features::RELEASE_0_2_0)
    }

    /// The encoded `answerer`, if the peer reads who has answered its calls.
    fn readable<'a>(&self, answerer: Option<&'a [u8]>) -> Option<Answerer<'a>> {
        let reads = matches!(self.kind, PeerKind::Client { .. }) && self.features.contains(Features::RELEASE_0_3_0);
        Answerer::decode(answerer.filter(|_| reads)?).ok()
    }

    /// The reply as the peer gets it. It names the instance that this node has chosen, whatever a provider claims.
    pub(crate) fn naming<'a>(&self, reply: &Reply<'a>, answerer: Option<&'a [u8]>) -> Reply<'a> {
        let is_answer = matches!(reply.status, Status::Ok | Status::Application | Status::Panicked);
        Reply { answerer: self.readable(answerer.filter(|_| is_answer)).unwrap_or_default(), ..*reply }
    }

    /// Tells the peer who answers its stream. Call it once for a call, before the first data frame.
    pub(crate) fn send_answerer(&self, call: u64, answerer: Option<&[u8]>) {
        if let Some(by) = self.readable(answerer) {
            self.queue.push_always(|out| Answering { call, by }.encode(out));
        }
    }

    /// The quota `rate` for the calls of an SDK. The other protocols count their bytes as they read them.
    pub(crate) fn rate(&self) -> Option<u64> {
        self.permit.rate().filter(|_| matches!(self.kind, PeerKind::Client { .. }))
    }

    /// Queues a data frame of the call with this number, in pieces if the peer accepts only small frames.
    pub(crate) fn send_data(&self, call: u64, flags: DataFlags, body: Body<'_>) -> Result<(), CallQueueError> {
        let large_parts = if self.is_client() { Features::LARGE_PARTS } else { Features::RELEASE_0_3_0 };
        if body.as_slice().len() <= MAX_CHUNK || self.features.contains(large_parts) {
            return self.send_piece(call, flags, body);
        }

        let mut rest = body.into_bytes();
        while rest.len() > MAX_CHUNK {
            self.send_piece(call, flags.unfinished(), rest.split_to(MAX_CHUNK).into())?;
        }
        self.send_piece(call, flags, rest.into())
    }

    fn send_piece(&self, call: u64, flags: DataFlags, body: Body<'_>) -> Result<(), CallQueueError> {
        let data = Data { call, flags: flags.for_peer(self.features), body: &[] };
        self.queue.send_data(&data, body, flags.contains(DataFlags::CALLER))
    }

    /// Sends a reply to the peer. If the link has no room for it, sends a short failure instead.
    pub(crate) fn deliver(&self, number: u64, reply: &Reply<'_>) {
        let reply = Reply { call: number, ..*reply };
        if self.queue.send_reply(&reply) != Err(CallQueueError::Full) {
            return;
        }
        let was_cut = self.queue.discard((number, false));
        if !was_cut && reply.body.len() <= SMALL {
            return self.queue.push_always(|out| reply.encode(out));
        }
        let (status, code) =
            if needs_no_body(reply.status) { (reply.status, reply.code) } else { (Status::Unknown, 0) };
        let lost = Reply {
            code,
            ..Reply::failure(number, status, "the reply was dropped because the link to the caller is congested")
        };
        self.queue.push_always(|out| lost.encode(out));
    }

    /// Sends a want, an offer or a decline. If the link is congested, the notice is dropped, and a later want makes up
    /// for it.
    pub(crate) fn advise(&self, notice: &Notice<'_>) {
        if !self.is_client() {
            let _is_repeated = self.queue.push(|out| notice.encode(out), &[][..]);
        }
    }

    /// The call of this number, if it is open.
    pub(crate) fn call(&self, number: u64) -> Option<CallId> {
        self.incoming.lock().calls.get(&number).copied()
    }

    /// Removes a call of the peer. Returns whether the peer still expects a reply.
    pub(crate) fn forget(&self, number: u64, id: CallId) -> bool {
        let mut incoming = self.incoming.lock();
        let is_open = incoming.calls.get(&number) == Some(&id);
        if is_open {
            incoming.calls.remove(&number);
        }
        is_open
    }

    /// Whether calls are open in either direction.
    pub(crate) fn is_busy(&self) -> bool {
        self.in_flight() > 0 || self.conversions.is_any() || !self.incoming.lock().calls.is_empty()
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::Relaxed)
    }

    pub(crate) fn begun(&self) {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn done(&self) {
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
    }

    /// Marks the link as closed, before its calls are cleaned up. A dispatching task registers its call first and then
    /// checks this flag, so at least one of the two notices the call.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
    }

    pub(crate) fn set_silent(&self, silent: bool) {
        self.silent.store(silent, Ordering::Relaxed);
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.silent.load(Ordering::Relaxed)
    }

    pub(crate) fn set_returns_calls(&self) {
        self.returns_calls.store(true, Ordering::Relaxed);
    }

    pub(crate) fn returns_calls(&self) -> bool {
        self.returns_calls.load(Ordering::Relaxed)
    }

    pub(crate) fn set_reads_arrays(&self, on: bool) {
        self.reads_arrays.store(on, Ordering::Relaxed);
    }

    pub(crate) fn reads_arrays(&self) -> bool {
        self.reads_arrays.load(Ordering::Relaxed)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }
}

/// Whether the status is meaningful without the reply's body.
const fn needs_no_body(status: Status) -> bool {
    matches!(
        status,
        Status::NoProvider
            | Status::NoPeers
            | Status::NotSent
            | Status::Overloaded
            | Status::TimedOut
            | Status::Panicked
    )
}
