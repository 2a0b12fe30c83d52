//! The disk of a realm with one stream: the real state of its log, and what the simulation knows to be true of it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use sinew_stream::{CopyStep, INCARNATIONS_FORMAT, Item, MemoryTables, Outcome, State, Tables};
use sinew_uplink::Source;
use sinew_wire::PeerId;
use sinew_wire::entry::{Entries, Entry};
use sinew_wire::stream::{Append, CopyDirection, Fetch, Operation, Page, Purge, Response, Scope, StreamConfig};

const PEER: PeerId = PeerId::from_public_key([1; 32]);

/// Messages are known by their payloads, which are numbers that never repeat.
#[derive(Debug, Clone, Default)]
pub(crate) struct Truth {
    /// What the present stream has ever stored.
    pub(crate) had: BTreeSet<u64>,
    /// What its removed predecessors have stored.
    pub(crate) removed: BTreeSet<u64>,
    /// The messages that were gone when this copy from the hub began.
    pub(crate) forgone: u64,
    pub(crate) was_told_to_refill: bool,
}

pub(crate) struct Disk {
    pub(crate) state: State,
    pub(crate) truth: Truth,
    pub(crate) clock: u64,
    pub(crate) config: StreamConfig,
    pub(crate) direction: Option<CopyDirection>,
    pub(crate) batches: BTreeMap<u64, Bytes>,
    index: u64,
    ticket: u64,
}

impl Clone for Disk {
    fn clone(&self) -> Self {
        let mut tables = MemoryTables::default();
        self.state.tables().scan(&[], &[0xFF], &mut |key, value| {
            tables.insert(key, value);
            true
        });

        let mut state = State::restore(&self.state.snapshot(), Box::new(tables), &mut || {}).unwrap();
        state.switch_format(INCARNATIONS_FORMAT);
        Self { state, truth: self.truth.clone(), config: self.config.clone(), batches: self.batches.clone(), ..*self }
    }
}

impl Disk {
    /// All new disks have the same clock, like boards without a battery.
    pub(crate) fn new(config: StreamConfig, direction: Option<CopyDirection>, random: u64) -> Self {
        let mut state = State::default();
        state.switch_format(INCARNATIONS_FORMAT);

        let truth = Truth::default();
        let mut disk =
            Self { state, truth, clock: 1_000, config, direction, batches: BTreeMap::new(), index: 0, ticket: 0 };
        disk.elect(random);
        disk.create_again();
        disk
    }

    pub(crate) fn name(&self) -> String {
        self.config.name.clone()
    }

    pub(crate) const fn elect(&mut self, random: u64) {
        self.index += 1;
        self.ticket = random;
    }

    fn apply(&mut self, item: &Item, entries: &[u8]) -> Response {
        self.index += 1;
        self.ticket = self.ticket.wrapping_add(1);
        let mut batch = BytesMut::new();
        item.encode(self.ticket, entries, &mut batch);

        let outcome = self.state.apply(self.index, self.clock, &batch).unwrap().outcomes.pop();
        self.batches.insert(self.index, batch.freeze());
        let Some((_, Outcome::Response(response))) = outcome else { panic!("no response to {item:?}") };
        response
    }

    pub(crate) fn execute(&mut self, operation: Operation) -> Response {
        self.apply(&Item::Unnumbered(PEER, operation), &[])
    }

    pub(crate) fn step(&mut self, step: CopyStep, entries: &[u8]) -> Response {
        self.apply(&Item::Copy(PEER, Box::new(step)), entries)
    }

    pub(crate) fn set_copy(&mut self, direction: Option<CopyDirection>) {
        assert_eq!(self.execute(Operation::SetCopy { stream: self.name(), direction }), Response::Done);
    }

    pub(crate) fn create_again(&mut self) {
        self.execute(Operation::Remove(self.name()));
        assert_eq!(self.execute(Operation::Create(self.config.clone())), Response::Done);
        self.set_copy(self.direction);

        let removed = self.truth.removed.union(&self.truth.had).copied().collect();
        self.truth = Truth { removed, ..Truth::default() };
    }

    pub(crate) fn purge(&mut self) {
        let stream_id = self.source().info.stream.id;
        let scope = Scope { stream: self.name(), stream_id, topics: self.config.topics.clone(), filtered: false };
        self.execute(Operation::Purge(Purge { scope, from: 0, through: u64::MAX, limit: u64::MAX }));
        assert_eq!(self.contents(), []);
    }

    pub(crate) fn write(&mut self, key: u64, payloads: &[u64]) {
        let mut entries = BytesMut::new();
        for payload in payloads {
            Entry { id: &[], headers: &[], payload: &payload.to_le_bytes() }.encode(&mut entries);
        }

        let topic = self.config.topics.last().unwrap().replace('>', &key.to_string());
        let append = Append { topic, messages: payloads.len() as u32, ..Append::default() };
        let response = self.apply(&Item::Unnumbered(PEER, Operation::Append(append)), &entries);
        assert!(matches!(response, Response::Appended(_)), "{response:?}");
        self.truth.had.extend(payloads);
    }

    pub(crate) fn source(&self) -> Source {
        let Ok(Response::History(info, history)) = self.state.history(&self.config.name) else { panic!("no stream") };
        Source { info: *info, history }
    }

    pub(crate) fn fetch(&self, after: u64, max_bytes: usize) -> (Page, Vec<u8>) {
        let fetch = Fetch {
            stream: self.name(),
            stream_id: self.source().info.stream.id,
            topics: Vec::new(),
            filtered: false,
            from: after + 1,
            since_ms: 0,
            live_after: u64::MAX / 2,
            current_only: false,
            wait: false,
        };
        let mut selection = self.state.fetch_up_to(&fetch, max_bytes, usize::MAX).unwrap();

        let mut entries = Vec::new();
        for piece in &selection.pieces {
            let at = piece.location().unwrap();
            let block = &self.batches[&at.batch][at.offset as usize..][..at.len as usize];
            selection.page.runs.push(piece.extract(block, &mut entries));
        }
        (selection.page, entries)
    }

    /// The numbers and payloads.
    pub(crate) fn contents(&self) -> Vec<(u64, u64)> {
        self.contents_after(0)
    }

    pub(crate) fn contents_after(&self, after: u64) -> Vec<(u64, u64)> {
        let (page, entries) = self.fetch(after, usize::MAX);
        assert!(page.at_end);

        let mut rest = &entries[..];
        let runs = page.runs.iter().flat_map(|run| {
            let own = Entries::new(rest.split_off(..run.bytes as usize).unwrap());
            (run.first_seq..).zip(own.map(|(_, entry)| u64::from_le_bytes(entry.payload.try_into().unwrap())))
        });
        runs.collect()
    }
}
