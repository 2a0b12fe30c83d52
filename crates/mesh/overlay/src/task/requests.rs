//! Outgoing and incoming requests.

use std::io::ErrorKind::{ConnectionReset, InvalidData, OutOfMemory, UnexpectedEof};
use std::time::Instant;

use bytes::Bytes;
use libp2p::PeerId as Libp2pId;
use libp2p::request_response::{self, InboundFailure, Message, OutboundFailure, OutboundRequestId, ResponseChannel};
use libp2p::swarm::ConnectionId;
use sinew_wire::PeerId;
use tokio::sync::oneshot;

use super::peer::{EARLY, Early, Operation};
use super::{SentRequest, Task, count};
use crate::codec::Body;
use crate::event::{Reply, ReplySlot};
use crate::{Ask, Event, Purpose, RequestError, peer_id};

/// Maximum outgoing requests in flight.
const REQUESTS: usize = 1024;

impl Task {
    pub(super) fn request(
        &mut self,
        to: PeerId,
        purpose: Purpose,
        body: Bytes,
        reply: oneshot::Sender<Result<Bytes, RequestError>>,
        now: Instant,
    ) {
        if self.requests.len() >= REQUESTS {
            let _gone = reply.send(Err(RequestError::Busy));
            return;
        }
        self.submit(to, Operation::Request { purpose, body, reply }, now);
    }

    pub(super) fn on_requests(&mut self, purpose: Purpose, event: request_response::Event<Body, Body>, now: Instant) {
        match event {
            request_response::Event::Message {
                peer,
                connection_id,
                message: Message::Request { request, channel, .. },
            } => {
                self.on_request(peer, connection_id, purpose, request, channel, now);
            }
            request_response::Event::Message {
                peer,
                connection_id,
                message: Message::Response { request_id, response },
            } => {
                // libp2p sends a request on any of a peer's connections.
                let peer = peer_id::from_libp2p(&peer).and_then(|peer| self.peers.get_mut(&peer));
                let is_rival =
                    peer.and_then(|peer| peer.connection(connection_id)).is_some_and(|one| one.rival.is_some());
                self.answered(purpose, request_id, if is_rival { Err(RequestError::Lost) } else { Ok(response.bytes) });
            }
            request_response::Event::OutboundFailure { request_id, error, .. } => {
                count!(self, requests_failed);
                let error = match error {
                    OutboundFailure::DialFailure => RequestError::Unreachable,
                    OutboundFailure::Timeout => RequestError::TimedOut,
                    OutboundFailure::ConnectionClosed => RequestError::Lost,
                    OutboundFailure::UnsupportedProtocols => RequestError::Refused,
                    // The peer ended the stream without a reply, or the reply is too large.
                    OutboundFailure::Io(error)
                        if matches!(error.kind(), UnexpectedEof | InvalidData | ConnectionReset | OutOfMemory) =>
                    {
                        RequestError::Refused
                    }
                    OutboundFailure::Io(_) => RequestError::Lost,
                };
                self.answered(purpose, request_id, Err(error));
            }
            request_response::Event::InboundFailure { peer, error, .. } => {
                if !matches!(error, InboundFailure::ResponseOmission) {
                    tracing::debug!(%peer, %error, "a request was not answered");
                }
            }
            request_response::Event::ResponseSent { .. } => {}
        }
    }

    fn answered(&mut self, purpose: Purpose, id: OutboundRequestId, answer: Result<Bytes, RequestError>) {
        if let Some(SentRequest { peer, reply }) = self.requests.remove(&(purpose, id)) {
            self.request_ended(peer);
            let _gone = reply.send(answer);
        }
    }

    fn request_ended(&mut self, peer: PeerId) {
        if let Some(entry) = self.peers.get_mut(&peer) {
            entry.asked = entry.asked.saturating_sub(1);
        }
        self.serve_next(peer);
    }

    /// Removes requests whose callers have stopped waiting. This also cleans up those that libp2p dropped silently.
    pub(super) fn sweep_requests(&mut self) {
        let gone: Vec<PeerId> =
            self.requests.extract_if(|_, asked| asked.reply.is_closed()).map(|(_, asked)| asked.peer).collect();
        for peer in gone {
            self.request_ended(peer);
        }
    }

    pub(super) fn on_request(
        &mut self,
        libp2p_id: Libp2pId,
        connection: ConnectionId,
        purpose: Purpose,
        body: Body,
        channel: ResponseChannel<Body>,
        now: Instant,
    ) {
        let Some(from) = peer_id::from_libp2p(&libp2p_id) else { return };
        let Some(peer) = self.peers.get_mut(&from) else { return };
        if !peer.admits(connection) {
            if peer.early.len() < EARLY {
                peer.early.push(Early::Request { connection, purpose, body, channel });
            } else {
                count!(self, refused_requests_busy);
            }
            return;
        }
        (peer.used, peer.last_received) = (now, now);
        let Ok(permit) = self.replies.0.clone().try_reserve_owned() else {
            count!(self, refused_requests_busy);
            return;
        };
        let ask = Ask { from, body: body.bytes, answer: ReplySlot { permit, channel, purpose }, _memory: body.memory };
        let taken = match purpose {
            Purpose::Membership if self.event_queue.has_room() => {
                self.event_queue.push(Event::Request(ask));
                true
            }
            Purpose::Membership => false,
            Purpose::Discovery => self.asks.try_send(ask).is_ok(),
        };
        if taken {
            count!(self, requests_received);
        } else {
            count!(self, refused_requests_busy);
        }
    }

    pub(super) fn on_reply(&mut self, reply: Reply) {
        let Reply { channel, purpose, body } = reply;
        // The requester may have disconnected.
        let _gone = self.swarm.behaviour_mut().requests(purpose).send_response(channel, body.into());
    }
}
