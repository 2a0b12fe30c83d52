use serde::{Deserialize, Serialize};

use super::MAX_STATE_BYTES;
use super::bounds::{at_most, bounded, clean};
use crate::label::{check_name, check_topic};
use crate::{DecodeError, MAX_NAME, codec};

/// A node's clients, and its topics without subscribers. Each list has at most [`Self::MAX_ROWS`] entries.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Inventory {
    /// Clients, those furthest behind first.
    pub clients: Vec<Client>,
    /// Topics without subscribers, those with the most messages first.
    pub unheard: Vec<Unheard>,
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
}

/// A topic whose latest message matched no subscription in the realm.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Unheard {
    /// A valid topic name.
    pub topic: String,
    /// Messages published on the node that matched no subscription.
    pub messages: u64,
}

impl Inventory {
    /// Nodes publish their inventory here while the topic has a subscriber.
    pub const TOPIC: &str = "$inventory";

    /// Maximum length of each list.
    pub const MAX_ROWS: usize = 50;

    /// Encodes the inventory, truncating lists and client strings to their limits.
    pub fn encode(mut self) -> Vec<u8> {
        self.clients.truncate(Self::MAX_ROWS);
        self.unheard.truncate(Self::MAX_ROWS);
        for Client { name, transport, remote, .. } in &mut self.clients {
            [name, transport, remote].into_iter().for_each(|text| clean(text, MAX_NAME));
        }
        codec::encode(&self)
    }

    /// Decodes and checks an inventory.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        bounded(bytes, MAX_STATE_BYTES)?;
        let inventory: Self = codec::decode(bytes)?;
        at_most("clients", inventory.clients.len(), Self::MAX_ROWS)?;
        at_most("unheard topics", inventory.unheard.len(), Self::MAX_ROWS)?;
        for Client { name, transport, remote, .. } in &inventory.clients {
            [name, transport, remote].into_iter().try_for_each(|text| check_name(text))?;
        }
        inventory.unheard.iter().try_for_each(|row| check_topic(&row.topic))?;
        Ok(inventory)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_layout_is_fixed() {
        let [name, transport, remote, topic] = ["n", "t", "r", "a"].map(str::to_owned);
        let client =
            Client { session: 2, name, transport, remote, connected_s: 3, subscriptions: 4, queued: 5, missed: 6 };
        let inventory = Inventory { clients: vec![client], unheard: vec![Unheard { topic, messages: 7 }] };
        // A digit stands for a 64-bit number.
        let expand = |c: u8| if c.is_ascii_digit() { u64::from(c - b'0').to_le_bytes().to_vec() } else { vec![c] };
        assert_eq!(inventory.encode(), b"121n1t1r345611a7".map(expand).concat());
    }

    #[test]
    fn a_sender_truncates_what_a_receiver_would_reject() {
        let [name, transport, remote] = ["\x1b", "", ""].map(|start| format!("{start}{}", "ä".repeat(200)));
        let client = Client { name, transport, remote, ..Client::default() };
        let topic = Unheard { topic: "t".repeat(crate::MAX_TOPIC), messages: 1 };
        let inventory = |clients, topics| Inventory {
            clients: vec![client.clone(); clients],
            unheard: vec![topic.clone(); topics],
        };
        assert!(Inventory::decode(&codec::encode(&inventory(1, 0))).is_err());
        assert!(Inventory::decode(&codec::encode(&inventory(0, 51))).is_err());
        let read = Inventory::decode(&inventory(99, 99).encode()).expect("was truncated");
        assert_eq!((read.clients.len(), read.unheard.len()), (50, 50));
    }
}
