//! A codec whose messages come back to its own subscriptions, for the fuzz target and the tests.

use std::collections::{BTreeMap, VecDeque};
use std::net::Ipv4Addr;
use std::time::Instant;

use bytes::{Buf, BytesMut};
use sinew_core::session::{Codec, Item, Messages, Publish, REPLY_TO, Session, Subscribe};
use sinew_topic::{Pattern, Topic};
use sinew_wire::entry::Entry;
use sinew_wire::{Headers, Refusal, encode_header};

use crate::codec::NatsCodec;
use crate::handshake::Info;

/// Uses `data` as a client's input, and as the headers of a message for a client.
///
/// # Panics
/// The output depends on how the input is split, or is not a sequence of valid operations.
pub fn fuzz(data: &[u8], now: Instant) {
    let subscribed = || {
        let mut client = Loopback::new(now);
        client.send([b"CONNECT {\"headers\":true}\r\nSUB > 1\r\n".as_slice()]);
        client
    };
    let whole = subscribed().send([data]);
    assert_eq!(whole, subscribed().send(data.chunks(3)));
    count_operations(&whole);

    let mut client = subscribed();
    if Headers::decode(data).is_ok() {
        let message = Publish { topic: b"a", headers: data, ..Publish::default() };
        assert!(client.session.publish(message, now).is_ok());
        assert_eq!(count_operations(&client.send([])), 1);
    }
}

/// Reads a node's output as strictly as any client.
fn count_operations(mut output: &[u8]) -> usize {
    let mut count = 0;
    while !output.is_empty() {
        let end = memchr::memchr2(b'\r', b'\n', output).expect("a line ends");
        let line = String::from_utf8_lossy(&output[..end]);
        output = output[end..].strip_prefix(b"\r\n").expect("a line ends with CRLF");
        let size = |word: &str| word.parse::<usize>().expect("a size");
        count += 1;
        let total = match line.split(' ').collect::<Vec<_>>()[..] {
            ["+OK" | "PONG"] | ["-ERR", ..] => continue,
            ["MSG", _, _, total] | ["MSG", _, _, _, total] => size(total),
            ["HMSG", _, _, headers, total] | ["HMSG", _, _, _, headers, total] => {
                let block = std::str::from_utf8(&output[..size(headers)]).expect("headers are UTF-8");
                let lines = block.strip_suffix("\r\n\r\n").expect("an empty line ends the headers").split("\r\n");
                for (index, line) in lines.enumerate() {
                    assert!(!line.contains(['\r', '\n']) && (index == 0 || line.contains(": ")), "{block:?}");
                }
                size(total)
            }
            _ => panic!("not an operation: {line:?}"),
        };
        output = output[total..].strip_prefix(b"\r\n").expect("a message ends with CRLF");
    }
    count
}

pub(crate) struct Loopback {
    pub(crate) codec: NatsCodec,
    pub(crate) session: Echo,
    now: Instant,
}

#[derive(Default)]
pub(crate) struct Echo {
    pub(crate) subscriptions: BTreeMap<u32, Pattern>,
    queue: VecDeque<Queued>,
}

enum Queued {
    Message(Topic, u32, BytesMut),
    Barrier(u64),
}

impl Loopback {
    pub(crate) fn new(now: Instant) -> Self {
        let info = Info::new(1, (Ipv4Addr::LOCALHOST, 4222).into(), Ipv4Addr::LOCALHOST.into(), 1_024);
        Self { codec: NatsCodec::new(info, Vec::new(), now), session: Echo::default(), now }
    }

    /// Reads the chunks, then empties the queue. Returns the output.
    pub(crate) fn send<'a>(&mut self, chunks: impl IntoIterator<Item = &'a [u8]>) -> BytesMut {
        let (mut input, mut output) = (BytesMut::new(), BytesMut::new());
        for chunk in chunks {
            input.extend_from_slice(chunk);
            match self.codec.read(&input, &mut self.session, &mut output, self.now) {
                Ok(used) => input.advance(used),
                Err(_) => return output,
            }
        }
        while let Some(queued) = self.session.queue.pop_front() {
            let item = match &queued {
                Queued::Message(topic, number, entries) => {
                    let (topic, subscriptions) = (topic.as_str(), std::slice::from_ref(number));
                    Item::Messages(Messages { topic, subscriptions, entries, count: 1, ..Messages::default() })
                }
                Queued::Barrier(token) => Item::Barrier(*token),
            };
            self.codec.write(item, &mut self.session, &mut output, self.now);
        }
        output
    }
}

impl Session for Echo {
    fn publish(&mut self, message: Publish<'_>, _: Instant) -> Result<u64, Refusal> {
        let topic = Topic::parse(&String::from_utf8_lossy(message.topic));
        let topic = topic.map_err(|error| Refusal::InvalidName(error.to_string()))?;
        let (mut headers, mut entry) = (BytesMut::from(message.headers), BytesMut::new());
        if let Some(reply) = message.reply {
            encode_header(REPLY_TO, reply.as_bytes(), &mut headers)?;
        }
        Entry { id: &[], headers: &headers, payload: message.payload }.encode(&mut entry);
        let matching = self.subscriptions.iter().filter(|(_, pattern)| pattern.matches(topic.as_str()));
        self.queue.extend(matching.map(|(number, _)| Queued::Message(topic.clone(), *number, entry.clone())));
        Ok(0)
    }

    fn subscribe(&mut self, subscribe: Subscribe<'_>, _: Instant) -> Result<(), Refusal> {
        let pattern = Pattern::parse(subscribe.pattern).map_err(|error| Refusal::InvalidName(error.to_string()))?;
        self.subscriptions.insert(subscribe.number, pattern);
        Ok(())
    }

    fn unsubscribe(&mut self, number: u32, _: Instant) {
        self.subscriptions.remove(&number);
    }

    fn barrier(&mut self, token: u64, _: Instant) {
        self.queue.push_back(Queued::Barrier(token));
    }

    fn confirm(&mut self, _: u64) {}

    fn count_dropped(&mut self, _: u64) {}
}
