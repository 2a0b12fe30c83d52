//! Says in which lane an item waits on the leader, and what it costs.
//!
//! Lanes follow the sources and not the streams, because a client's writes to several streams have one order.

use std::hash::BuildHasher;
use std::sync::LazyLock;

use sinew_stream::{ClientId, Item};
use sinew_topic::is_reserved;
use sinew_wire::PeerId;
use sinew_wire::stream::Operation;

use crate::host;
use crate::proposals::{Lane, Turn};

#[derive(Hash)]
pub(super) enum Source<'a> {
    /// The numbered writes of a client.
    Client(PeerId, u64),
    /// The single requests of a client without a connection.
    Caller(PeerId),
    /// A worker's pulls, and the release by which its node ends it.
    Worker(u64),
    /// The plain publishes on the topics of this stream.
    Captured(&'a str),
    /// The ticks of the stream with this id.
    Schedules(u64),
}

impl Source<'_> {
    pub(super) fn lane(&self) -> Lane {
        // Clients choose their numbers, and must not be able to choose another one's lane.
        static KEYS: LazyLock<host::HashKeys> = LazyLock::new(host::HashKeys::default);
        Lane(KEYS.hash_one(self))
    }
}

/// The turn of any item that is not a captured publish.
pub(super) fn turn_of(item: &Item) -> Turn {
    let released = match item.operation() {
        Some(Operation::Release { worker, .. } | Operation::Disconnect { worker, .. }) => {
            Some(Source::Worker(*worker).lane())
        }
        _ => None,
    };
    let lane = match item {
        Item::Write { client: ClientId { peer, instance }, .. } | Item::Closed(ClientId { peer, instance }) => {
            Source::Client(*peer, *instance).lane()
        }
        Item::Series { client, .. } => Source::Client(client.peer, client.instance).lane(),
        Item::Unnumbered(peer, _) => released.unwrap_or_else(|| Source::Caller(*peer).lane()),
        Item::Charged { client, sequence: Some(_), .. } => Source::Client(client.peer, client.instance).lane(),
        Item::Charged { client, .. } => Source::Caller(client.peer).lane(),
        Item::Owned(owned) if owned.numbered.is_some() => {
            Source::Client(owned.client.peer, owned.client.instance).lane()
        }
        Item::Owned(owned) => Source::Caller(owned.client.peer).lane(),
        Item::Copy(peer, _) | Item::Marked(peer, ..) => Source::Caller(*peer).lane(),
        Item::Plain { writer, .. } | Item::MarkedPlain { writer, .. } => {
            Source::Client(writer.peer, writer.instance).lane()
        }
        Item::Pull(pull) => Source::Worker(pull.worker).lane(),
        Item::LeaseAhead(ahead) | Item::Recall(ahead) => Source::Worker(ahead.pull.worker).lane(),
        Item::Tick(tick) => Source::Schedules(tick.stream_id).lane(),
        // The leader adds it to a batch directly.
        Item::Clock(_) => Lane(0),
    };
    Turn { lane, after: released, entries: entries_of(item) }
}

pub(super) fn entries_of(item: &Item) -> usize {
    let length = |first: u64, last: u64| last.saturating_sub(first).saturating_add(1);
    let entries = match (item, item.operation()) {
        (Item::Pull(pull), _) => pull.max.into(),
        (Item::LeaseAhead(ahead) | Item::Recall(ahead), _) => ahead.pull.max.into(),
        (Item::Copy(_, step), _) => step.run_count().max(1) as u64,
        (Item::Plain { runs, .. } | Item::MarkedPlain { runs, .. }, _) => {
            runs.iter().map(|run| index_entries(&run.topic, run.any_id, run.messages)).sum()
        }
        (Item::Series { series, .. }, _) => {
            let appends = series.writes.iter().filter_map(|(operation, _)| operation.append());
            appends.map(|append| index_entries(&append.topic, append.any_id, append.messages)).sum()
        }
        (_, Some(Operation::Append(append))) => index_entries(&append.topic, append.any_id, append.messages),
        (_, Some(Operation::Commit(transaction))) => {
            (transaction.parts.len() + transaction.finishes.len()).max(1) as u64
        }
        (_, Some(Operation::Ack { ranges, .. } | Operation::Report { ranges, .. })) => {
            ranges.iter().map(|(first, last)| length(*first, *last)).fold(0, u64::saturating_add)
        }
        (_, Some(Operation::Return { seqs, .. })) => seqs.len() as u64,
        (_, Some(Operation::Renew { deliveries, .. })) => deliveries.len() as u64,
        (_, Some(Operation::Purge(purge) | Operation::Clear(purge))) => {
            purge.limit.min(length(purge.from, purge.through))
        }
        _ => 1,
    };
    usize::try_from(entries).unwrap_or(usize::MAX)
}

/// Buckets and queues, whose topics are reserved, index each message. Other streams index a run as one.
pub(super) fn index_entries(topic: &str, any_id: bool, messages: u32) -> u64 {
    if any_id || is_reserved(topic) { messages.into() } else { 1 }
}

#[cfg(test)]
mod tests {
    use sinew_wire::stream::{Append, ConsumerRef, Pull, Sequence};

    use super::*;

    const CLIENT: ClientId = ClientId { peer: PeerId::from_public_key([1; 32]), instance: 1 };

    fn write(operation: Operation) -> Turn {
        let sequence = Sequence { number: 1, previous: 0, oldest: 1 };
        turn_of(&Item::Write { client: CLIENT, session: host::random(), sequence, operation })
    }

    fn append(topic: &str) -> Turn {
        write(Operation::Append(Append { topic: topic.to_owned(), messages: 500, ..Append::default() }))
    }

    #[test]
    fn a_client_has_one_lane_for_all_streams_and_sessions() {
        let (run, jobs) = (append("orders.new"), append("$queue.jobs.5"));
        assert_eq!([jobs.lane, turn_of(&Item::Closed(CLIENT)).lane], [run.lane; 2]);
        assert_eq!((run.entries, jobs.entries), (1, 500));
    }

    #[test]
    fn a_release_follows_the_pulls_of_its_worker() {
        let consumer = ConsumerRef { stream: "s".to_owned(), stream_id: 1, name: "c".to_owned(), topics: Vec::new() };
        let pull = turn_of(&Item::Pull(Pull { consumer: consumer.clone(), worker: 7, number: 1, max: 1 }));
        let release = Operation::Release { consumer, worker: 7, failed: false };
        assert_eq!(turn_of(&Item::Unnumbered(CLIENT.peer, release.clone())).lane, pull.lane);
        let by_client = write(release);
        assert_eq!((by_client.lane, by_client.after), (append("a").lane, Some(pull.lane)));
    }
}
