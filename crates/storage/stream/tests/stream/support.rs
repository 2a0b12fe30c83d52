use bytes::BytesMut;
use sinew_stream::{ClientId, Item, Outcome, Selection, State, references};
use sinew_wire::PeerId;
use sinew_wire::entry::{Entries, Entry};
use sinew_wire::stream::{
    Append, ConsumerRef, Fetch, Operation, Pull, Purge, Response, Scope, Start, StreamConfig, Verdict,
};

use crate::decoders::restarted;

pub(crate) const CLIENT: ClientId = ClientId { peer: PeerId::from_public_key([1; 32]), instance: 1 };

/// A log in memory with one stream, its state, and a clock.
pub(crate) struct TestLog {
    pub(crate) state: State,
    pub(crate) batches: Vec<BytesMut>,
    pub(crate) now: u64,
    pub(crate) consumer: ConsumerRef,
}

pub(crate) fn entries(id: &str, payloads: &[impl AsRef<[u8]>]) -> BytesMut {
    let mut out = BytesMut::new();
    payloads
        .iter()
        .for_each(|payload| Entry { id: id.as_bytes(), headers: &[], payload: payload.as_ref() }.encode(&mut out));
    out
}

pub(crate) fn on(topic: &str) -> Append {
    Append { topic: topic.to_owned(), messages: 1, ..Append::default() }
}

impl TestLog {
    pub(crate) fn with(config: StreamConfig) -> Self {
        Self::new(config, true)
    }

    pub(crate) fn new(config: StreamConfig, has_switched: bool) -> Self {
        let consumer = ConsumerRef {
            stream: config.name.clone(),
            stream_id: 1,
            name: "workers".to_owned(),
            topics: config.topics.clone(),
        };
        let mut log = Self { state: State::default(), batches: Vec::new(), now: 1_000, consumer };
        if has_switched {
            log.state.switch_format(sinew_stream::RULES_FORMAT);
        }
        assert_eq!(log.execute(Operation::Create(config), &[]), Response::Done);
        log
    }

    pub(crate) fn has_switched(&self) -> bool {
        self.state.check_purge().is_ok()
    }

    pub(crate) fn restart(&mut self) {
        self.state = restarted(&self.state, self.has_switched());
    }

    /// Adds batches until nothing is due, and returns their number.
    pub(crate) fn settle(&mut self) -> usize {
        let before = self.batches.len();
        while self.state.next_due().is_some_and(|due| due <= self.now) {
            self.commit(BytesMut::new());
        }
        self.batches.len() - before
    }

    /// The entries of the tables.
    pub(crate) fn entries(&self) -> usize {
        let mut count = 0;
        self.state.tables().scan(&[], &[0xFF], &mut |_, _| {
            count += 1;
            true
        });
        count
    }

    /// Repeats a purge to its end. Returns the removed messages and the steps.
    pub(crate) fn purge(&mut self, pattern: &str, mut from: u64, through: u64, limit: u64) -> (u64, usize) {
        let (mut removed, mut steps) = (0, 0);
        loop {
            let purge = Purge { scope: scope(pattern), from, through, limit: limit - removed };
            let Response::Purged { messages, next } = self.execute(Operation::Purge(purge), &[]) else {
                panic!("refused")
            };
            (removed, steps) = (removed + messages, steps + 1);
            let Some(next) = next else { return (removed, steps) };
            from = next;
        }
    }

    fn commit(&mut self, batch: BytesMut) -> Option<Outcome> {
        let mut effects = self.state.apply(self.batches.len() as u64, self.now, &batch).unwrap();
        self.batches.push(batch);
        effects.outcomes.pop().map(|(_, outcome)| outcome)
    }

    pub(crate) fn apply(&mut self, item: &Item, entries: &[u8]) -> Outcome {
        let mut batch = BytesMut::new();
        item.encode(7, entries, &mut batch);
        self.commit(batch).unwrap()
    }

    pub(crate) fn respond(&mut self, item: &Item, entries: &[u8]) -> Response {
        let Outcome::Response(response) = self.apply(item, entries) else { panic!("no response to {item:?}") };
        response
    }

    pub(crate) fn execute(&mut self, operation: Operation, entries: &[u8]) -> Response {
        self.respond(&Item::Unnumbered(CLIENT.peer, operation), entries)
    }

    pub(crate) fn append(&mut self, append: Append, id: &str, payloads: &[impl AsRef<[u8]>]) -> Response {
        let append = Append { messages: payloads.len() as u32, any_id: !id.is_empty(), ..append };
        self.execute(Operation::Append(append), &entries(id, payloads))
    }

    /// Lets time pass. Like a leader, it adds a batch only if something is due.
    pub(crate) fn wait(&mut self, ms: u64) {
        self.now += ms;
        if self.state.next_due().is_some_and(|due| due <= self.now) {
            self.commit(BytesMut::new());
        }
    }

    pub(crate) fn consume(&mut self, max_deliveries: u32) -> Response {
        let (consumer, max_deliveries) = (self.consumer.clone(), Some(max_deliveries));
        self.execute(
            Operation::Consume { consumer, filtered: true, start: Start::First, ack_wait: None, max_deliveries },
            &[],
        )
    }

    pub(crate) fn pull(&mut self, worker: u64, number: u64, max: u32) -> Vec<(u64, String)> {
        match self.apply(&Item::Pull(Pull { consumer: self.consumer.clone(), worker, number, max }), &[]) {
            Outcome::Leased(selection) => self.load(&selection),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn ack(&mut self, worker: u64, verdict: Verdict, seq: u64) {
        let ack = Operation::Ack { consumer: self.consumer.clone(), worker, verdict, ranges: vec![(seq, seq)] };
        assert_eq!(self.execute(ack, &[]), Response::Done);
    }

    /// The sequence numbers and payloads.
    pub(crate) fn load(&self, selection: &Selection) -> Vec<(u64, String)> {
        let mut messages = Vec::new();
        for piece in &selection.pieces {
            let (at, mut entries) = (piece.location().unwrap_or_default(), Vec::new());
            let ((from, to), mut is_kept) = (references::bounds(at.batch..=at.batch), at.len == 0);
            self.state.tables().scan(&from, &to, &mut |key, _| {
                is_kept |= references::location(key) == Some(at);
                !is_kept
            });
            assert!(is_kept, "the log may have deleted {at:?}");
            let run =
                piece.extract(&self.batches[at.batch as usize][at.offset as usize..][..at.len as usize], &mut entries);
            let payloads = Entries::new(&entries).map(|(_, entry)| String::from_utf8_lossy(entry.payload).into_owned());
            messages.extend((run.first_seq..).zip(payloads));
        }
        messages
    }

    pub(crate) fn read_all(&self, stream_id: u64) -> Vec<(u64, String)> {
        let stream = self.state.streams().find(|stream| stream.id == stream_id).map(|stream| stream.config.name);
        self.read(&Fetch { stream: stream.unwrap_or_default(), ..fetch(stream_id) })
    }

    pub(crate) fn read(&self, fetch: &Fetch) -> Vec<(u64, String)> {
        let (mut messages, mut from) = (Vec::new(), 1);
        loop {
            let selection = self.state.fetch(&Fetch { from, ..fetch.clone() }).unwrap();
            messages.extend(self.load(&selection));
            if selection.page.at_end {
                return messages;
            }
            from = selection.page.next;
        }
    }
}

pub(crate) fn scope(pattern: &str) -> Scope {
    Scope { stream: "s".to_owned(), stream_id: 1, topics: vec![pattern.to_owned()], filtered: true }
}

pub(crate) fn fetch(stream_id: u64) -> Fetch {
    Fetch {
        stream: "s".to_owned(),
        stream_id,
        topics: Vec::new(),
        filtered: false,
        from: 1,
        since_ms: 0,
        live_after: u64::MAX,
        current_only: false,
        wait: false,
    }
}
