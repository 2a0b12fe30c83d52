//! Calls across a link. Each end is a client of its node: the provider of the other realm's services, and their caller.
//!
//! Frames of calls are the same for callers and providers, so they pass through almost unchanged.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use sinew_access::{Permit, Verb};
use sinew_connection::CallQueue;
use sinew_peers::Services;
use sinew_services::calls::{CallEndpoint, Owner};
use sinew_uplink::message::{Message, Violation, encode};
use sinew_uplink::{Lane, MAX_WANTS, Pipe};
use sinew_wire::call::{CallFrame, Reply, Request, Status};
use sinew_wire::{HEADER_LEN, PeerId, Procedure, ProviderHealth, Serve};

use crate::held_calls::HeldCalls;

/// Bytes of calls that may wait for the link. Further calls are refused as overloaded.
const QUEUE_BYTES: usize = 4 << 20;

/// Clients count their sessions from 1.
static LAST_SESSION: AtomicU64 = AtomicU64::new(1 << 62);

#[derive(Debug)]
pub(crate) struct CallBridge {
    services: Services,
    owner: Owner,
    permit: Permit,
    pub(crate) queue: Arc<CallQueue>,
    endpoint: CallEndpoint,
    /// The other realm's services, each with its lease here if it has one.
    theirs: BTreeMap<String, Option<u32>>,
    last_lease: u32,
    pub(crate) renewal: Option<Instant>,
    /// The services that the other realm has been offered.
    pub(crate) offered: HashSet<Arc<str>>,
    /// Those of `theirs` that are from before this session, and were not offered again.
    inherited: HashSet<String>,
    /// While a leaf leaves its node.
    pub(crate) held: Option<HeldCalls>,
}

impl CallBridge {
    pub(crate) fn new(services: Services, key: PeerId, permit: Permit) -> Self {
        let session = LAST_SESSION.fetch_add(1, Ordering::Relaxed);
        let (owner, queue) = (Owner { session, peer: key, instance: session }, CallQueue::new(QUEUE_BYTES));
        let endpoint = services.calls.bridge(owner, permit.clone(), Arc::clone(&queue));
        let (theirs, last_lease, renewal, offered) = Default::default();
        Self {
            services,
            owner,
            permit,
            queue,
            endpoint,
            theirs,
            last_lease,
            renewal,
            offered,
            inherited: HashSet::new(),
            held: None,
        }
    }

    /// Whether the other realm gets arrays as they are, instead of JSON.
    pub(crate) fn set_reads_arrays(&self, on: bool) {
        self.endpoint.set_reads_arrays(on);
    }

    /// Returns what to tell the other realm, now that a service has this many instances here.
    pub(crate) fn changed(&mut self, name: Arc<str>, instances: u32) -> Option<Message> {
        let own = u32::from(matches!(self.theirs.get(&*name), Some(Some(_))));
        let is_offered = instances > own && self.permit.may(Verb::Call, &name);
        let is_news = if is_offered { self.offered.insert(Arc::clone(&name)) } else { self.offered.remove(&name) };
        is_news.then(|| Message::Offer(name.to_string(), is_offered))
    }

    /// Serves a service of the other realm, or no longer. An error is worth telling that realm.
    pub(crate) fn offer(&mut self, name: String, is_offered: bool, now: Instant) -> Result<(), String> {
        if self.inherited.remove(&name) && is_offered && matches!(self.theirs.get(&name), Some(Some(_))) {
            return Ok(());
        }
        if let Some(Some(lease)) = self.theirs.remove(&name) {
            let _expired = self.services.calls.withdraw(self.owner.session, lease);
        }
        if !is_offered || self.theirs.len() >= MAX_WANTS {
            return Ok(());
        }
        self.last_lease = self.last_lease.wrapping_add(1);
        let (lease, concurrency) = (self.last_lease, self.services.calls.max_per_client() as u32);
        let procedure = Procedure { concurrency, ..Procedure::default() };
        let served = self
            .services
            .calls
            .serve(self.owner, Serve { lease, name: name.clone(), ttl_ms: 0, metadata: Vec::new(), procedure });
        self.theirs.insert(name.clone(), served.is_ok().then_some(lease));
        let ttl = served.map_err(|refusal| format!("the service {name} does not cross: {refusal}"))?;
        // A degraded provider is chosen only if no other can take the call.
        let _ended = self.services.calls.health(self.owner.session, lease, ProviderHealth::Degraded);
        self.renewal.get_or_insert(now + ttl / 3);
        Ok(())
    }

    /// Withdraws the other realm's services, so that calls fail at once. [`CallBridge::renew`] serves them again.
    pub(crate) fn suspend(&mut self) {
        self.renewal = None;
        for lease in self.theirs.values_mut().filter_map(Option::take) {
            let _expired = self.services.calls.withdraw(self.owner.session, lease);
        }
    }

    /// Takes no new calls, and ends those that would never finish.
    pub(crate) fn drain(&mut self, now: Instant) {
        self.suspend();
        self.endpoint.drain(now);
    }

    pub(crate) fn renew(&mut self, now: Instant) {
        let renew = |lease: &Option<u32>| self.services.discovery.renew(self.owner.session, (*lease)?).ok();
        let ttls: Vec<(String, Option<Duration>)> =
            self.theirs.iter().map(|(name, lease)| (name.clone(), renew(lease))).collect();
        self.renewal = ttls.iter().filter_map(|(_, ttl)| *ttl).min().map(|ttl| now + ttl / 3);
        for (name, _) in ttls.into_iter().filter(|(_, ttl)| ttl.is_none()) {
            let _was_reported = self.offer(name, true, now);
        }
    }

    /// Keeps the other realm's services until [`CallBridge::end_inherited`], unless they are offered again.
    pub(crate) fn inherit(&mut self) {
        self.inherited = self.theirs.keys().cloned().collect();
    }

    pub(crate) fn end_inherited(&mut self, now: Instant) {
        for name in std::mem::take(&mut self.inherited) {
            let _only_offers_fail = self.offer(name, false, now);
        }
    }

    /// Fails the open calls, and keeps the services.
    pub(crate) fn abandon(&mut self, now: Instant) {
        let mut next = Self::new(self.services.clone(), self.owner.peer, self.permit.clone());
        next.set_reads_arrays(self.endpoint.reads_arrays());
        next.offered = std::mem::take(&mut self.offered);
        next.theirs = self.theirs.keys().map(|name| (name.clone(), None)).collect();
        next.renew(now);
        *self = next;
    }

    /// Whether this session has no open call.
    pub(crate) fn is_idle(&self) -> bool {
        let held = self.held.as_ref().map_or(0, HeldCalls::count);
        self.endpoint.open() <= held && self.endpoint.incoming() + self.queue.bytes() == 0
    }

    /// Sends the frames that the node has for this client.
    pub(crate) fn flush(&mut self, pipe: &mut Pipe, now: Instant) -> Result<(), Violation> {
        let mut chunks = Vec::new();
        while pipe.has_room(Lane::Control) && self.queue.collect_turn(&mut chunks, 1, Some(pipe.turn())).0 > 0 {
            for frame in frames(&std::mem::take(&mut chunks).concat()) {
                let mut changed = BytesMut::new();
                let decoded = CallFrame::decode(&frame[HEADER_LEN..]).map_err(Violation::new)?;
                match decoded {
                    CallFrame::Request(request) if request.caller == self.owner.peer => {
                        self.refuse(request.call, Status::NoProvider, "the call came from that realm", now)?;
                        continue;
                    }
                    CallFrame::Request(request) if self.held.as_ref().is_some_and(HeldCalls::is_full) => {
                        self.refuse(request.call, Status::Overloaded, "too many calls wait for the uplink", now)?;
                        continue;
                    }
                    CallFrame::Request(request) => {
                        let (caller, strategy) = (PeerId::from_public_key([0; PeerId::LEN]), Default::default());
                        // The names of this realm's logins mean nothing in the other, which hides failures by itself.
                        Request { target: 0, caller, strategy, key: &[], hides_failures: false, ..request }
                            .encode(&mut changed);
                    }
                    CallFrame::Reply(reply) => Reply { health: ProviderHealth::Degraded, ..reply }.encode(&mut changed),
                    _ => changed.extend_from_slice(frame),
                }

                let message = encode(&Message::Call, &changed[HEADER_LEN..]);
                if !self.held.as_mut().is_some_and(|held| held.take(&decoded, &message)) {
                    pipe.send(Lane::Control, message);
                }
            }
        }
        if self.queue.stuck() { Err(Violation::new("it does not read the answers to its calls")) } else { Ok(()) }
    }

    fn refuse(&mut self, call: u64, status: Status, text: &str, now: Instant) -> Result<(), Violation> {
        let mut reply = BytesMut::new();
        Reply::failure(call, status, text).encode(&mut reply);
        self.endpoint.frame(&reply[HEADER_LEN..], now).map_err(Violation::new)
    }

    /// Takes a frame of the other realm, which may call only the services that it was offered.
    pub(crate) fn receive(&mut self, frame: &[u8], pipe: &mut Pipe, now: Instant) -> Result<(), Violation> {
        if let CallFrame::Request(request) = CallFrame::decode(frame).map_err(Violation::new)?
            && !self.offered.contains(request.name)
        {
            let mut reply = BytesMut::new();
            Reply::failure(request.call, Status::NoProvider, "the other realm has no provider").encode(&mut reply);
            pipe.send(Lane::Control, encode(&Message::Call, &reply[HEADER_LEN..]));
            return Ok(());
        }
        self.endpoint.frame(frame, now).map_err(Violation::new)
    }
}

impl Drop for CallBridge {
    fn drop(&mut self) {
        let unsent = self.queue.close();
        self.services.discovery.session_lost(self.owner.session);
        sinew_connection::not_sent(unsent, |frame| _ = self.endpoint.frame(frame, Instant::now()));
    }
}

/// Splits whole frames, each with its header.
fn frames(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let len = u32::from_le_bytes(*bytes.first_chunk()?) as usize;
        bytes.split_off(..HEADER_LEN + len)
    })
}
