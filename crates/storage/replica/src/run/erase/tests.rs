//! The real streams and files, on a disk in memory and in virtual time.

use bytes::BytesMut;
use parking_lot::Mutex;
use sinew_store::{Directory, Kind, Label, MemoryDisk, Record, Vote, Write};
use sinew_stream::{Item, RULES_FORMAT, State};
use sinew_wire::PeerId;
use sinew_wire::entry::{Entries, Entry};
use sinew_wire::stream::{Append, Operation, Purge, Scope, StreamConfig, Which};

use super::*;
use crate::channel::Channel;
use crate::consensus::applied::flush_bytes;
use crate::consensus::checkpoint::compaction;
use crate::consensus::files::{self, Files};
use crate::consensus::members::{Members, Placement};
use crate::machine::{Application, Batch};

const PEER: PeerId = PeerId::from_public_key([1; 32]);
const VOTE: Vote = Vote::new(Label { realm: 1, log: 2 }, 3, 4);

#[derive(Debug)]
struct Stored(Arc<Tables>);

impl sinew_stream::Tables for Stored {
    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.0.get(key).unwrap()
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) {
        self.0.scan(from, to, visit).unwrap();
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        self.0.last(from, to).unwrap()
    }

    fn insert(&mut self, key: &[u8], value: &[u8]) {
        self.0.insert(key, value);
    }

    fn replace(&mut self, key: &[u8], value: &[u8]) {
        self.0.replace(key, value);
    }

    fn remove(&mut self, key: &[u8]) {
        self.0.remove(key);
    }
}

#[derive(Default)]
struct Streams(Mutex<State>);

impl Application for Streams {
    fn restore(&self, snapshot: Option<&[u8]>, tables: Arc<Tables>, pause: &mut dyn FnMut()) -> Result<()> {
        let tables = Box::new(Stored(tables));
        *self.0.lock() = match snapshot {
            Some(snapshot) => State::restore(snapshot, tables, pause).unwrap(),
            None => State::new(tables),
        };
        Ok(())
    }

    fn apply(&self, batch: &Batch) -> Result<()> {
        self.0.lock().apply(batch.index, batch.time, &batch.data).unwrap();
        Ok(())
    }

    fn switch_format(&self, format: u8) {
        self.0.lock().switch_format(format);
    }

    fn snapshot(&self) -> Result<Vec<u8>> {
        Ok(self.0.lock().snapshot())
    }

    fn whole_snapshot(&self, _: &[u8], _: Arc<Tables>) -> Result<Vec<u8>> {
        unreachable!("the log has switched its format")
    }

    fn next_due(&self) -> Option<u64> {
        None
    }

    fn accept(&self, _: Channel) {}
}

fn scope() -> Scope {
    Scope { stream: "s".to_owned(), stream_id: 1, topics: vec!["s".to_owned()], filtered: false }
}

struct Replica {
    disk: Arc<MemoryDisk>,
    streams: Streams,
    files: Files,
    compaction: Compaction,
    eraser: Eraser,
    now: Instant,
    applied_by_all: u64,
    rewrites: usize,
}

impl Replica {
    /// Has the stream `s`.
    fn new(salt: u32) -> Self {
        let disk = Arc::new(MemoryDisk::default());
        let directory = Directory::new(disk.clone(), salt);
        let members = Members::single(VOTE.replica, Placement::new(PEER, String::new()));
        files::create(&directory, VOTE, Members { format: RULES_FORMAT, ..members }).unwrap();
        let mut replica = Self::start(disk, &directory);
        replica.execute(Operation::Create(StreamConfig::new("s", ["s"])), &[]);
        replica
    }

    fn start(disk: Arc<MemoryDisk>, directory: &Directory) -> Self {
        let (streams, now) = (Streams::default(), sinew_connection::clock::now());
        let (loaded, files) = files::load(directory, &streams, flush_bytes(directory)).unwrap();
        let eraser = Eraser::new(files.store.clone(), files.applied.tables.clone(), loaded.applied.erased, now);
        let compaction = compaction(&files.store);
        Self { disk, streams, files, compaction, eraser, now, applied_by_all: u64::MAX, rewrites: 0 }
    }

    fn restart(self) -> Self {
        self.disk.cut_power(|| false);
        Self::start(self.disk, self.files.store.directory())
    }

    fn execute(&mut self, operation: Operation, entries: &[u8]) {
        let (index, mut data) = (self.files.writer.last() + 1, BytesMut::new());
        Item::Unnumbered(PEER, operation).encode(0, entries, &mut data);
        let record = Record { kind: Kind::Data, index, term: 1, time: 1_000, base: 0, data: data.freeze() };
        let write = Write { records: vec![record], committed: index, ..Write::default() };
        self.files.writer.write(&write).unwrap();
        self.files.applied.apply(&write.records[0], &self.streams).unwrap();
    }

    /// With ids, each message has a block of its own. Without, they share one.
    fn append(&mut self, any_id: bool, payloads: &[&str]) {
        let mut entries = BytesMut::new();
        for payload in payloads.iter().map(|payload| payload.as_bytes()) {
            Entry { id: if any_id { &payload[..1] } else { &[] }, headers: &[], payload }.encode(&mut entries);
        }
        let append = Append { topic: "s".to_owned(), messages: payloads.len() as u32, any_id, ..Append::default() };
        self.execute(Operation::Append(append), &entries);
    }

    fn delete(&mut self, seq: u64) {
        self.execute(Operation::Purge(Purge { scope: scope(), from: seq, through: seq, limit: 1 }), &[]);
    }

    fn seal(&mut self) {
        let Files { store, writer, applied, flusher, unsaved } = &mut self.files;
        writer.write(&Write { committed: writer.last(), seal: true, ..Write::default() }).unwrap();
        if let Some(flush) = applied.freeze(&self.streams, false).unwrap() {
            flusher.flush(flush, unsaved).unwrap();
        }
        if let Some(checkpoint) = unsaved.lock().take() {
            self.eraser.complete(checkpoint).save(store, &self.streams, &mut self.compaction).unwrap();
        }
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            let mut written = 0;
            self.now += Duration::from_secs(1);
            let step = self.eraser.step(self.now, self.applied_by_all, &mut self.compaction, &mut |len| written += len);
            if step.unwrap() == Step::Seal {
                self.seal();
            }
            self.rewrites += usize::from(written > 0);
        }
    }

    fn has(&self, text: &str) -> bool {
        self.disk.copy().values().any(|file| String::from_utf8_lossy(file).contains(text))
    }

    fn payloads(&self) -> Vec<String> {
        let selection = self.streams.0.lock().select(&scope(), &Which::Numbers((1..20).collect())).unwrap();
        let mut entries = Vec::new();
        for piece in selection.pieces {
            piece.extract(&self.files.store.read(&[extent(piece.location().unwrap())]).unwrap()[0], &mut entries);
        }
        Entries::new(&entries).map(|(_, entry)| String::from_utf8_lossy(entry.payload).into_owned()).collect()
    }

    /// Returns the batches that were not reused.
    fn copy_from(&self, source: &Self) -> Vec<RangeInclusive<u64>> {
        let (export, mut copied) = (source.files.store.export().unwrap(), Vec::new());
        let (mut import, vote) = files::begin_copy(self.files.store.directory(), export.state.clone(), VOTE).unwrap();
        for &table in export.state.tables() {
            let mut offset = 0;
            while offset < table.size() {
                let part = export.table_part(table, offset).unwrap();
                import.add_table_part(table, offset, &part).unwrap();
                offset += part.len() as u64;
            }
        }
        while let Some(range) = import.missing() {
            let (records, through) = export.records(range.clone()).unwrap();
            import.add(&records, through).unwrap();
            copied.push(*range.start()..=through);
        }
        import.commit(vote).unwrap();
        copied
    }
}

#[test]
fn messages_are_erased_between_live_ones_whenever_the_power_fails() {
    for seconds in 0..8 {
        let mut replica = Replica::new(1);
        replica.append(false, &["1 secret", "a", "2 secret", "b", "3 secret"]);
        replica.append(true, &["c", "4 secret", "d"]);
        replica.append(false, &["5 secret"]);
        [1, 3, 5, 7, 9].into_iter().for_each(|seq| replica.delete(seq));
        assert!(replica.has("secret"));
        replica.run(seconds);
        let (rewrites, mut replica) = (replica.rewrites, replica.restart());
        replica.run(8);
        assert!(!replica.has("secret"));
        assert_eq!(replica.payloads(), ["a", "b", "c", "d"]);
        assert_eq!((rewrites + replica.rewrites, replica.eraser.done_through()), (1, Some(9)));
        assert!(keys(&replica.files.applied.tables, erasures::bounds(0..=u64::MAX)).unwrap().is_empty());
    }
}

#[test]
fn a_replica_that_stays_away_is_not_awaited_and_does_not_keep_its_own_file() {
    let [mut here, away] = [1, 2].map(|salt| {
        let mut replica = Replica::new(salt);
        for payloads in [["a", "b"], ["secret", "c"]] {
            replica.append(false, &payloads);
            replica.seal();
        }
        replica
    });
    here.applied_by_all = 2;
    here.delete(3);
    here.run(PATIENCE.as_secs());
    assert!(here.has("secret") && here.eraser.done_through().is_none());
    here.run(8);
    assert!(!here.has("secret"));
    for payload in ["d", "e"] {
        here.append(false, &[payload]);
        here.seal();
        here = here.restart();
    }
    assert_eq!(away.copy_from(&here), [3..=3, 4..=4, 5..=5, 6..=6]);
    let away = away.restart();
    assert!(!away.has("secret"));
    assert_eq!(away.payloads(), ["a", "b", "c", "d", "e"]);
}

#[test]
fn constant_deletions_rewrite_a_file_three_times_an_hour() {
    let (mut replica, secret) = (Replica::new(1), |seq: u64| format!("secret {seq}."));
    let secrets: Vec<_> = (1..=200).map(secret).collect();
    replica.append(false, &secrets.iter().map(String::as_str).collect::<Vec<_>>());
    for minute in 1..=180 {
        replica.delete(minute);
        replica.run(60);
        assert!(minute <= 21 || !replica.has(&secret(minute - 21)));
        if minute == 120 {
            assert!(std::mem::take(&mut replica.rewrites) <= 16);
        }
    }
    assert!(replica.rewrites <= 3 && replica.has(&secret(181)));
    replica.run(2 * 3_600);
    for seq in [181, 182] {
        replica.delete(seq);
        replica.run(8);
        assert!(!replica.has(&secret(seq)), "the pause is short again");
    }
}

#[test]
fn the_erased_ranges_are_bounded_and_forget_no_batch() {
    let (mut ranges, mut batches) = (Vec::new(), (1..300_u64).map(|number| number * number * 7 % 9_001));
    batches.clone().for_each(|batch| add_range(&mut ranges, (batch, batch + batch % 5)));
    assert_eq!(ranges.len(), MAX_RANGES);
    assert!(batches.all(|at| ranges.iter().any(|(first, last)| *first <= at && at + at % 5 <= *last)));
}
