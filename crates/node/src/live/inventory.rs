use std::cmp::Reverse;

use sinew_connection::clock;
use sinew_peers::ClientInfo;
use sinew_pubsub::TopicInfo;
use sinew_replica::ReplicaStatus;
use sinew_wire::live::{Client, Consumer, Inventory, Replica, Storage, Stream, Thinned, Unheard};
use sinew_wire::stream::{ConsumerInfo, DEAD_LETTERS, StreamInfo};

use crate::handles::Handles;

impl Handles {
    /// Visits every subscription and topic, so call it on a blocking thread.
    pub(super) fn inventory(&self) -> Inventory {
        let topics = self.pubsub.topics();
        Inventory {
            clients: clients(self.gateway.clients()),
            unheard: self.unheard(&topics),
            thinned: thinned(&topics),
            storage: self.storage(),
        }
    }

    /// `None` if the node has no replica.
    fn storage(&self) -> Option<Storage> {
        let (status, stored) = (self.log.status()?, self.gateway.services().streams?);
        let mut streams: Vec<_> = stored.streams().into_iter().map(stream).collect();
        // Viewers count the dead letters by their stream.
        streams.sort_by_key(|stream| Reverse((stream.name == DEAD_LETTERS, stream.bytes)));
        streams.truncate(Inventory::MAX_ROWS);

        let consumers = stored.furthest_behind(Inventory::MAX_ROWS).into_iter().map(consumer).collect();
        Some(Storage {
            term: status.term,
            leading: self.log.view().borrow().leading,
            problem: status.problem.unwrap_or_default(),
            streams,
            consumers,
            replicas: status.replicas.into_iter().map(replica).collect(),
        })
    }

    fn unheard(&self, topics: &[TopicInfo]) -> Vec<Unheard> {
        let mut rows: Vec<_> = topics.iter().filter(|row| row.matched == 0 && row.unheard > 0).collect();
        rows.sort_unstable_by_key(|&row| (Reverse(row.unheard), &row.topic));
        rows.truncate(Inventory::MAX_ROWS);
        // `matched` dates from the topic's last message.
        rows.retain(|row| !self.pubsub.is_wanted(&row.topic));
        rows.into_iter().map(|row| Unheard { topic: row.topic.to_string(), messages: row.unheard }).collect()
    }
}

fn thinned(topics: &[TopicInfo]) -> Vec<Thinned> {
    // A publisher that follows the demand leaves nothing to skip, and is listed too.
    let mut rows: Vec<_> =
        topics.iter().filter(|row| row.matched > 0 && (row.thinned > 0 || row.every_ms != Some(0))).collect();
    rows.sort_unstable_by_key(|&row| (Reverse(row.thinned), &row.topic));
    let row = |row: &TopicInfo| Thinned { topic: row.topic.to_string(), every_ms: row.every_ms, messages: row.thinned };
    rows.into_iter().take(Inventory::MAX_ROWS).map(row).collect()
}

fn clients(mut clients: Vec<ClientInfo>) -> Vec<Client> {
    clients.sort_unstable_by_key(|client| (Reverse((client.missed, client.queued)), client.session));
    let row = |client: ClientInfo| Client {
        session: client.session,
        name: client.name,
        transport: client.transport.to_owned(),
        remote: client.remote,
        connected_s: clock::since(client.since).as_secs(),
        subscriptions: client.subscriptions as u64,
        queued: client.queued as u64,
        missed: client.missed,
        protocol: client.protocol.to_owned(),
        access_name: client.access_name.unwrap_or_default(),
    };
    clients.into_iter().take(Inventory::MAX_ROWS).map(row).collect()
}

fn stream(StreamInfo { config, messages, bytes, consumers, .. }: StreamInfo) -> Stream {
    Stream { name: config.name, kind: config.kind.to_string(), messages, bytes, consumers: consumers.into() }
}

fn consumer((stream, ConsumerInfo { config, pending, retrying, dead, .. }): (String, ConsumerInfo)) -> Consumer {
    Consumer { stream, name: config.name, lag: pending, retrying, dead }
}

fn replica(ReplicaStatus { node, name, role, up, behind, free_bytes, full, .. }: ReplicaStatus) -> Replica {
    Replica { node, name, role, up, behind, free_bytes, full }
}
