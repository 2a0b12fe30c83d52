use serde::{Deserialize, Serialize};

use super::MAX_BATCH_BYTES;
use super::bounds::{at_most, bounded, clean};
use super::storage::Storage;
use crate::label::{check_name, check_text, check_topic};
use crate::{DecodeError, MAX_NAME, MAX_TEXT, codec};

/// A node's clients, notable topics and streams. Each list has at most [`Self::MAX_ROWS`] entries.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Inventory {
    /// Clients, those furthest behind first.
    pub clients: Vec<Client>,
    /// Topics without subscribers, those with the most messages first.
    pub unheard: Vec<Unheard>,
    /// Topics whose subscribers set an interval, the most thinned first.
    pub thinned: Vec<Thinned>,
    /// Set if the node has a replica.
    pub storage: Option<Storage>,
}

/// A connected client.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Client {
    /// Its session number on the node.
    pub session: u64,
    /// The name it gave itself; may be empty.
    pub name: String,
    /// Its transport.
    pub transport: String,
    /// Its address, or its process for a Unix socket.
    pub remote: String,
    /// Seconds since it connected.
    pub connected_s: u64,
    /// Number of subscriptions.
    pub subscriptions: u64,
    /// Messages queued for it.
    pub queued: u64,
    /// Messages that its subscriptions missed.
    pub missed: u64,
    /// `sinew`, `nats`, `mqtt` or `http`.
    #[serde(default)]
    pub protocol: String,
    /// Its name in the access list; empty if it has none.
    #[serde(default)]
    pub access_name: String,
}

/// A topic whose latest message matched no subscription in the realm.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Unheard {
    /// A valid topic name.
    pub topic: String,
    /// Messages published on the node that matched no subscription.
    pub messages: u64,
}

/// A topic of which some subscribers want only some messages.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Thinned {
    /// A valid topic name.
    pub topic: String,
    /// The shortest interval that a subscriber wants, or 0 for every message. `None` if nobody wants any.
    pub every_ms: Option<u32>,
    /// Messages that the node skipped, once for each subscription or other node.
    pub messages: u64,
}

impl Inventory {
    /// Nodes publish their inventory here while the topic has a subscriber. The number is the layout's version.
    pub const TOPIC: &str = "$inventory.2";

    /// Maximum length of each list.
    pub const MAX_ROWS: usize = 50;

    /// Encodes the inventory, truncating lists and texts to their limits.
    pub fn encode(mut self) -> Vec<u8> {
        self.truncate(Self::MAX_ROWS);
        self.labels().for_each(|text| clean(text, MAX_NAME));
        if let Some(storage) = &mut self.storage {
            clean(&mut storage.problem, MAX_TEXT);
        }
        codec::encode(&self)
    }

    /// Decodes and checks an inventory.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        bounded(bytes, MAX_BATCH_BYTES)?;
        let mut inventory: Self = codec::decode(bytes)?;
        at_most("rows of an inventory", inventory.longest_list(), Self::MAX_ROWS)?;
        inventory.labels().try_for_each(|text| check_name(text))?;
        inventory.unheard.iter().try_for_each(|row| check_topic(&row.topic))?;
        inventory.thinned.iter().try_for_each(|row| check_topic(&row.topic))?;
        inventory.storage.iter().try_for_each(|storage| check_text("problem", &storage.problem, MAX_TEXT))?;
        Ok(inventory)
    }

    /// The length of its longest list.
    pub fn longest_list(&self) -> usize {
        let stored = self.storage.iter().flat_map(|it| [it.streams.len(), it.consumers.len(), it.replicas.len()]);
        stored.chain([self.clients.len(), self.unheard.len(), self.thinned.len()]).fold(0, usize::max)
    }

    /// Keeps the first `rows` entries of each list, which are the most important.
    pub fn truncate(&mut self, rows: usize) {
        self.clients.truncate(rows);
        self.unheard.truncate(rows);
        self.thinned.truncate(rows);
        if let Some(storage) = &mut self.storage {
            storage.streams.truncate(rows);
            storage.consumers.truncate(rows);
            storage.replicas.truncate(rows);
        }
    }

    fn labels(&mut self) -> impl Iterator<Item = &mut String> {
        let clients = self
            .clients
            .iter_mut()
            .flat_map(|it| [&mut it.name, &mut it.transport, &mut it.remote, &mut it.protocol, &mut it.access_name]);
        clients.chain(self.storage.iter_mut().flat_map(Storage::labels))
    }
}

#[cfg(test)]
mod tests {
    use super::super::storage::{Consumer, Replica, Stream};
    use super::*;

    #[test]
    fn the_layout_is_fixed() {
        let [name, transport, remote, topic] = ["n", "t", "r", "a"].map(str::to_owned);
        let client = Client {
            session: 2,
            name,
            transport,
            remote,
            connected_s: 3,
            subscriptions: 4,
            queued: 5,
            missed: 6,
            protocol: "p".into(),
            access_name: "x".into(),
        };
        let thinned = vec![Thinned { topic: "b".into(), every_ms: None, messages: 8 }];
        let storage = Some(Storage {
            term: 9,
            leading: true,
            problem: "e".into(),
            streams: vec![Stream { name: "s".into(), kind: "k".into(), messages: 2, bytes: 3, consumers: 4 }],
            consumers: vec![Consumer { stream: "s".into(), name: "c".into(), lag: 5, retrying: 6, dead: 7 }],
            replicas: vec![Replica { node: "i".into(), up: true, behind: 8, free_bytes: 9, ..Replica::default() }],
        });
        let inventory =
            Inventory { clients: vec![client], unheard: vec![Unheard { topic, messages: 7 }], thinned, storage };
        // A digit stands for a 64-bit number.
        let expand = |c: u8| if c.is_ascii_digit() { u64::from(c - b'0').to_le_bytes().to_vec() } else { vec![c] };
        let layout = b"121n1t1r34561p1x11a711b\x008\x019\x011e11s1k23411s1c56711i00\x0189\x00";
        assert_eq!(inventory.encode(), layout.map(expand).concat());
    }

    #[test]
    fn a_sender_truncates_what_a_receiver_would_reject() {
        let [name, transport, remote] = ["\x1b", "", ""].map(|start| format!("{start}{}", "ä".repeat(200)));
        let client = Client { name, transport, remote, ..Client::default() };
        let topic = Unheard { topic: "t".repeat(crate::MAX_TOPIC), messages: 1 };
        let inventory = |clients, topics| Inventory {
            clients: vec![client.clone(); clients],
            unheard: vec![topic.clone(); topics],
            ..Inventory::default()
        };
        assert!(Inventory::decode(&codec::encode(&inventory(1, 0))).is_err());
        assert!(Inventory::decode(&codec::encode(&inventory(0, 51))).is_err());
        let read = Inventory::decode(&inventory(99, 99).encode()).expect("was truncated");
        assert_eq!((read.clients.len(), read.unheard.len()), (50, 50));
    }
}
