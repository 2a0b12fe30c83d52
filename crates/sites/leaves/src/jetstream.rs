//! Finds the JetStream publishes among a leaf's requests. The hub stores and answers them as those of its own clients.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use sinew_core::session::REPLY_TO;
use sinew_jetstream::{Claim, RemoteClients};
use sinew_peers::Services;
use sinew_pubsub::FarSide;
use sinew_topic::Topic;
use sinew_uplink::message::{Message, Run, To, Violation, encode};
use sinew_uplink::origin::Source;
use sinew_wire::entry::{self, Entries, Entry, EntryLimits};
use sinew_wire::{Headers, MAX_HEADERS, MAX_LARGE_PAYLOAD};

const INBOX: &str = "_INBOX.";

/// The reply address, if it is a NATS client's. Any other client would take an acknowledgement for its reply.
fn nats_address<'a>(entry: &Entry<'a>) -> Option<&'a str> {
    let address = std::str::from_utf8(Headers::decode(entry.headers).ok()?.get(REPLY_TO)?).ok()?;
    let (_, inbox) = address.rsplit_once(INBOX)?;

    let is_of_sdk = inbox.starts_with('$');
    let is_of_http = inbox.len() == 32 && inbox.bytes().all(|byte| byte.is_ascii_hexdigit());
    (FarSide::is_reply_address(address) && !is_of_sdk && !is_of_http).then_some(address)
}

/// Whether no subscriber or service on this side of the link could answer a request.
fn has_no_responder(services: &Services, far: &FarSide, topic: &Topic) -> bool {
    !far.has_other_responders(topic) && !services.discovery.is_announced(topic.as_str())
}

/// In a leaf: whether these are requests of its own NATS clients that only the hub could answer.
pub(crate) fn is_only_for_hub(services: &Services, far: &FarSide, topic: &Topic, entries: &[u8]) -> bool {
    // Each realm that a request has crossed puts an inbox in front of its address.
    let is_own = |entry| nats_address(&entry).is_some_and(|address| address.matches(INBOX).count() == 1);
    Entries::new(entries).any(|(_, entry)| is_own(entry))
        && !far.is_stored_here(topic)
        && has_no_responder(services, far, topic)
}

/// Consecutive entries of a run: how many come before them, and where they are.
pub(crate) type Part = (u64, Range<usize>);

/// The JetStream publishes of one leaf.
#[derive(Debug)]
pub(crate) struct Publishes {
    pub(crate) clients: RemoteClients,
    source: Source,
    answered: u64,
}

impl Publishes {
    pub(crate) fn new(clients: RemoteClients) -> Self {
        Self { clients, source: Source::of_instance(rand::random::<u32>().into()), answered: 0 }
    }

    /// Stores the publishes of a run, and returns its other parts. `None` if it has no request of a NATS client.
    pub(crate) fn take(
        &mut self,
        services: &Services,
        far: &FarSide,
        (topic, to): (&Topic, &To),
        entries: &[u8],
    ) -> Result<Option<Vec<Part>>, Violation> {
        let limits = EntryLimits { payload: MAX_LARGE_PAYLOAD, headers: MAX_HEADERS };
        let has_headers = entry::validate(entries, &limits).map_err(Violation::new)?.any_headers;
        if !has_headers || Entries::new(entries).all(|(_, entry)| nats_address(&entry).is_none()) {
            return Ok(None);
        }

        let mut others: Vec<Part> = Vec::new();
        for (before, (offset, entry)) in (0..).zip(Entries::new(entries)) {
            let claimed =
                nats_address(&entry).filter(|reply| match self.clients.claim(topic.as_str(), reply, &entry) {
                    Claim::No | Claim::ToStore => false,
                    Claim::Yes => true,
                    Claim::IfUnanswered if *to == To::OnlyHub && has_no_responder(services, far, topic) => true,
                    // The same request also crosses for the stream, and is counted then.
                    Claim::IfUnanswered if matches!(to, To::Group(_)) => false,
                    Claim::IfUnanswered => {
                        self.clients.withhold();
                        false
                    }
                });

            let end = offset + entry.encoded_len();
            match (claimed, others.last_mut()) {
                // The group gets the stream's copy once that is stored.
                (Some(_), _) if matches!(to, To::Group(_)) => {}
                (Some(reply), _) => self.clients.store(topic.as_str(), reply, &entry),
                (None, Some((_, part))) if part.end == offset => part.end = end,
                (None, _) => others.push((before, offset..end)),
            }
        }

        self.clients.flush();
        Ok(Some(others))
    }

    /// Waits for the next answer, and returns it as a message for the leaf. Cancel safe.
    pub(crate) async fn answer(&mut self) -> Bytes {
        let (address, payload) = self.clients.answer().await;
        let mut entry = BytesMut::new();
        Entry { id: &[], headers: &[], payload: &payload }.encode(&mut entry);

        self.answered += 1;
        let topic = address.to_string();
        let run = Run { topic, to: To::Reply, source: self.source, first_seq: self.answered, ttl_ms: 0, confirm: None };
        encode(&Message::Run(run), &entry)
    }
}
