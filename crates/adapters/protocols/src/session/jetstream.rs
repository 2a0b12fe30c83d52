//! Passes a NATS client's messages for JetStream on, and JetStream's messages to the client.

use std::net::SocketAddr;
use std::time::Instant;

use bytes::BytesMut;
use sinew_core::session::{Codec, Direct, Item, Publish};
use sinew_jetstream::{Claim, Outgoing};
use sinew_wire::Refusal;
use sinew_wire::entry::Entry;

use super::ClientSession;

impl ClientSession {
    /// Call it before the client's first message.
    pub(crate) async fn serve_jetstream(&mut self, from: SocketAddr) {
        let Some(jetstream) = &self.context.jetstream else { return };
        self.queue.expect_push_consumers();
        jetstream.ready().await;

        let client = format!("{} {from}", self.warnings.name());
        self.jetstream =
            Some(Box::new(jetstream.connection(self.peer(), self.permit().clone(), &self.queue, client.trim_start())));
    }

    /// Returns `None` for an ordinary message.
    #[inline]
    pub(super) fn offer_to_jetstream(&mut self, message: &Publish<'_>, now: Instant) -> Option<Result<u64, Refusal>> {
        let jetstream = self.jetstream.as_mut()?;
        match jetstream.claim(message) {
            Claim::No => return None,
            Claim::IfUnanswered => {
                let name = std::str::from_utf8(message.topic).ok()?;
                if self.context.discovery.is_announced(name) || self.runs.has_responders(name) {
                    jetstream.withhold();
                    return None;
                }
            }
            Claim::ToStore => {
                let entry = Entry { id: &[], headers: message.headers, payload: message.payload };
                let published = self.runs.append_as::<true>(message.topic, message.options, entry, now);
                return Some(published.and_then(|seq| jetstream.publish(message).map(|()| seq)));
            }
            Claim::Yes => {}
        }
        Some(jetstream.publish(message).map(|()| 0))
    }

    /// Lets JetStream's writes follow the client's earlier plain publishes. Call it whenever runs were routed.
    #[inline]
    pub(super) fn resume_jetstream(&mut self) {
        if let Some(jetstream) = &mut self.jetstream
            && jetstream.awaits_plain_publishes()
            && self.runs.is_empty()
        {
            jetstream.resume_after(self.runs.publisher.stored());
        }
    }

    /// Writes JetStream's messages until `output` has this size. Returns whether more may be waiting.
    pub(super) fn deliver_direct(
        &mut self,
        limit: usize,
        codec: &mut impl Codec,
        output: &mut BytesMut,
        now: Instant,
    ) -> bool {
        while let Some(jetstream) = &self.jetstream {
            if output.len() >= limit {
                return true;
            }
            let Some(Outgoing { subscriptions, subject, reply, headers, payload }) = jetstream.pop() else { break };
            // The client has chosen the address in the trace of its own request.
            if let Some(address) = reply.as_ref().filter(|_| !subject.starts_with("$JS.API.")) {
                self.queue.client().note_request(address, now);
            }
            for &subscription in &*subscriptions {
                let message = Direct {
                    subscription,
                    subject: &subject,
                    reply: reply.as_deref(),
                    headers: &headers,
                    payload: &payload,
                };
                codec.write(Item::Direct(message), self, output, now);
            }
        }
        false
    }
}
