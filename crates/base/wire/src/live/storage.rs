use serde::{Deserialize, Serialize};

/// The realm's durable streams, as one replica sees them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Storage {
    /// The replica's election term.
    pub term: u64,
    /// Whether it is the leader.
    pub leading: bool,
    /// What is wrong with the log; empty if nothing.
    pub problem: String,
    /// Streams, buckets and queues, the largest first.
    pub streams: Vec<Stream>,
    /// Consumers, those furthest behind first.
    pub consumers: Vec<Consumer>,
    /// The replicas of the log.
    pub replicas: Vec<Replica>,
}

/// A stream, bucket or queue.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Stream {
    /// Its name.
    pub name: String,
    /// `stream`, `bucket` or `queue`.
    pub kind: String,
    /// Stored messages.
    pub messages: u64,
    /// Their size.
    pub bytes: u64,
    /// The number of its consumers.
    pub consumers: u64,
}

/// A consumer of a stream.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Consumer {
    /// Its stream.
    pub stream: String,
    /// Its name.
    pub name: String,
    /// Messages that it has not acknowledged.
    pub lag: u64,
    /// Those of them that wait for a redelivery or the end of their delay.
    pub retrying: u64,
    /// Messages that became dead letters.
    pub dead: u64,
}

/// A replica of the log.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Replica {
    /// The id of its node.
    pub node: String,
    /// The name of its node.
    pub name: String,
    /// Its role, such as `leader`.
    pub role: String,
    /// Whether it responds.
    pub up: bool,
    /// Batches that it lacks.
    pub behind: u64,
    /// Free space on its disk.
    pub free_bytes: u64,
    /// Whether its disk is too full for new messages.
    pub full: bool,
}

impl Storage {
    /// The texts of its rows.
    pub(super) fn labels(&mut self) -> impl Iterator<Item = &mut String> {
        let streams = self.streams.iter_mut().flat_map(|row| [&mut row.name, &mut row.kind]);
        let consumers = self.consumers.iter_mut().flat_map(|row| [&mut row.stream, &mut row.name]);
        let replicas = self.replicas.iter_mut().flat_map(|row| [&mut row.node, &mut row.name, &mut row.role]);
        streams.chain(consumers).chain(replicas)
    }
}
