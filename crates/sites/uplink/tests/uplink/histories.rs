//! Copies between disks that are set back, cloned, restored, replaced and emptied, while their clocks step by years.
//!
//! The logs' states and [`Source`] are the real ones. `SINEW_UPLINK_SEEDS=10000` searches wider.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sinew_stream::{CopyPage, CopyStep, CopyTarget, INCARNATIONS_FORMAT, MemoryTables, State, Tables, starts_empty};
use sinew_uplink::{Resume, Source};
use sinew_wire::codec;
use sinew_wire::entry::Entries;
use sinew_wire::stream::CopyDirection::{FromHub, ToHub};
use sinew_wire::stream::{
    CopiedRun, CopyDirection, Held, MAX_EPOCHS, Operation, Place, Response, StoredRun, StreamConfig, StreamKind,
    WhenFull,
};

use crate::disk::Disk;
use crate::size::size;

const YEAR_MS: u64 = 365 * 86_400_000;

/// A contact that lasts until nothing is left.
const WHOLE: usize = usize::MAX;

type Verdict<T = ()> = Result<T, String>;

fn ensure(holds: bool, problem: &str) -> Verdict {
    if holds { Ok(()) } else { Err(problem.to_owned()) }
}

struct World {
    random: StdRng,
    sender: Disk,
    receiver: Disk,
    /// The images and absent devices of the sender, and of the receiver.
    shelves: [Vec<Disk>; 2],
    written: u64,
    /// Plants a bug: positions have no epochs.
    is_blind: bool,
}

impl World {
    /// Only the sender has the retention of `config`.
    fn new(seed: u64, config: StreamConfig, direction: CopyDirection) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let mut unlimited = config.clone();
        unlimited.keep = None;
        unlimited.keep_count = None;

        let sender = Disk::new(config, (direction == ToHub).then_some(ToHub), random.random());
        let receiver = Disk::new(unlimited, (direction == FromHub).then_some(FromHub), random.random());
        Self { random, sender, receiver, shelves: Default::default(), written: 0, is_blind: false }
    }

    const fn is_up(&self) -> bool {
        self.sender.direction.is_some()
    }

    fn source(&self) -> Source {
        let mut source = self.sender.source();
        source.history.epochs.retain(|_| !self.is_blind);
        source
    }

    fn write(&mut self, key: u64, messages: u64) {
        let payloads: Vec<u64> = (self.written..self.written + messages).collect();
        self.written += messages;
        self.sender.write(key, &payloads);
    }

    fn target(&self, is_restart: bool, missed: u64) -> CopyTarget {
        match self.is_up() {
            true => CopyTarget::Topics { source: vec!["anna/s".to_owned()] },
            false => CopyTarget::Mirror { stream: self.receiver.name(), keep_last: None, is_restart, missed },
        }
    }

    fn held(&mut self) -> Held {
        let Response::Held(held) = self.receiver.step(CopyStep::Held(self.target(false, 0)), &[]) else { panic!() };
        *held
    }

    fn settle(&mut self, seq: u64, missed: u64) {
        let info = self.source().info;
        let expected = info.copy.unwrap().position;
        let step = CopyStep::Settle { stream: self.sender.name(), expected, position: info.at(seq), missed };
        assert!(matches!(self.sender.step(step, &[]), Response::Purged { next: None, .. }));
    }

    fn open_to_hub(&mut self, all: &Held) -> (Resume, u64) {
        let source = self.source();
        let few = all.clone().since(source.info.at(source.confirmed()));
        let held = if source.shares(&few, source.confirmed()) { &few } else { all };
        if source.is_overtaken(held) {
            self.sender.step(CopyStep::Fork { stream: self.sender.name(), random: self.random.random() }, &[]);
        }

        let (resume, missed) = self.source().resume_to_hub(held);
        self.settle(resume.after, missed);
        (resume, missed)
    }

    fn open_from_hub(&mut self, all: &Held) -> Resume {
        let source = self.source();
        let starts_empty = starts_empty(&self.receiver.config);
        let resume = source.resume_from_hub(&all.clone().since(all.place.unwrap_or_default().position), starts_empty);
        if resume.is_restart && source.is_overtaken(all) {
            self.sender.step(CopyStep::EndEpoch(self.sender.name()), &[]);
        }
        if all.place.is_none() {
            self.receiver.truth.forgone = source.given(0, resume.after);
        }
        if resume.is_restart { source.resume_from_hub(all, starts_empty) } else { resume }
    }

    /// The link breaks before the answer to the last of `pages`.
    fn contact(&mut self, pages: usize) -> Verdict {
        let held = self.held();
        let mut expected = held.place;
        let (mut resume, mut missed) =
            if self.is_up() { self.open_to_hub(&held) } else { (self.open_from_hub(&held), 0) };

        for left in (0..pages).rev() {
            let source = self.source();
            let (mut page, mut entries) = self.sender.fetch(resume.after, self.random.random_range(0..1_000));
            entries.truncate(source.cut(resume, &mut page));
            missed += page.missed;

            let next = source.place(page.next - 1);
            let target = self.target(resume.is_restart, page.missed);
            let runs = described(&page.runs, &entries);
            let is_state = !self.is_up() && starts_empty(&self.receiver.config);
            let seen = is_state.then(|| source.place(source.info.stream.last_seq));
            let step = CopyStep::Receive(CopyPage { target, expected, next, runs, missed: Some(missed), seen });
            let before = self.receiver.source().info.stream.last_seq;
            let Response::Copied(copied) = self.receiver.step(step, &entries) else { return Err("refused".to_owned()) };
            self.check_arrivals(before)?;

            expected = copied.position.map(|position| Place { position, ..next });
            resume = Resume { after: expected.unwrap_or(next).position.seq, is_restart: false, ..resume };
            if left > 0 && self.is_up() {
                self.settle(resume.after, missed);
            }
            if left > 0 && resume.after == source.info.stream.last_seq {
                return self.check_complete();
            }
        }
        Ok(())
    }

    fn check_arrivals(&mut self, after: u64) -> Verdict {
        if !self.is_up() && starts_empty(&self.receiver.config) {
            return Ok(());
        }

        let may_refill = self.sender.truth.was_told_to_refill;
        let may_repeat = may_refill && self.receiver.config.kind == StreamKind::Bucket;
        for (_, payload) in self.receiver.contents_after(after) {
            ensure(self.receiver.truth.had.insert(payload) || may_repeat, "a message was stored twice")?;

            let is_back = self.is_up() && self.receiver.truth.removed.contains(&payload);
            ensure(!is_back || may_refill, "a removed message came back unasked")?;
        }
        Ok(())
    }

    fn keeps_all(&self) -> bool {
        let config = &self.sender.config;
        config.keep.is_none() && config.keep_count.is_none() && config.kind != StreamKind::Queue
    }

    fn missed(&self) -> u64 {
        let leaf = if self.is_up() { &self.sender } else { &self.receiver };
        leaf.source().info.copy.unwrap().missed
    }

    fn check_complete(&self) -> Verdict {
        if !self.is_up() && starts_empty(&self.receiver.config) {
            return ensure(self.receiver.contents() == self.sender.contents(), "the copy differs");
        }

        let sent = &self.sender.truth;
        let got = &self.receiver.truth;
        let lacking = sent.had.difference(&got.had).filter(|it| !(self.is_up() && got.removed.contains(it)));
        ensure(lacking.count() as u64 <= self.missed() + got.forgone, "a loss was not counted")?;
        ensure(self.missed() <= if self.keeps_all() { 0 } else { 20 * self.written }, "a loss was made up")
    }

    fn ask_for_refill(&mut self) {
        self.sender.set_copy(None);
        self.sender.set_copy(Some(ToHub));
        self.sender.truth.was_told_to_refill = true;
    }

    fn refill(&mut self) -> Verdict {
        self.ask_for_refill();
        self.contact(1)?;
        self.contact(WHOLE)?;
        ensure(!self.keeps_all() || self.sender.truth.had.is_subset(&self.receiver.truth.had), "a refill has gaps")
    }

    fn befall_either_side(&mut self) {
        let random = &mut self.random;
        let side = random.random_range(0..2);
        let disk = if side == 0 { &mut self.sender } else { &mut self.receiver };
        let shelf = &mut self.shelves[side];

        match random.random_range(0..12) {
            0..3 => return shelf.push(disk.clone()),
            3 => return disk.create_again(),
            4 => return disk.clock = 1_000 + random.random_range(0..60) * YEAR_MS,
            5 => {
                let spare = Disk::new(disk.config.clone(), disk.direction, random.random());
                shelf.push(std::mem::replace(disk, spare));
            }
            how @ 6..11 if !shelf.is_empty() => {
                let image = shelf[random.random_range(0..shelf.len())].clone();
                shelf.push(std::mem::replace(disk, image));
                if how >= 9 {
                    disk.state.renew_stream_ids(disk.clock);
                }
                if how == 10 {
                    disk.state.skip_ahead(disk.clock);
                }
            }
            _ => *disk = disk.clone(),
        }
        disk.elect(random.random());
    }

    fn run(&mut self) -> Verdict {
        for _ in 0..80 {
            let some = self.random.random_range(1..4);
            match self.random.random_range(0..40) {
                0..15 => self.write(self.written % 4, some),
                15..20 => self.contact(some as usize)?,
                20..24 => self.contact(WHOLE)?,
                24 if self.is_up() => self.refill()?,
                25 if self.is_up() && some == 1 => self.ask_for_refill(),
                25 if self.is_up() => self.receiver.purge(),
                _ => self.befall_either_side(),
            }
        }
        self.contact(WHOLE)?;

        while let Some(disk) = self.shelves[0].pop() {
            self.sender = disk;
            self.sender.elect(self.random.random());
            self.contact(WHOLE)?;
        }
        Ok(())
    }

    fn received(&self) -> Vec<u64> {
        self.receiver.contents().into_iter().map(|(_, payload)| payload).collect()
    }
}

fn described(runs: &[StoredRun], mut entries: &[u8]) -> Vec<CopiedRun> {
    let describe = |run: &StoredRun| CopiedRun {
        topic: run.label.topic.clone(),
        first_seq: run.first_seq,
        messages: Entries::new(entries.split_off(..run.bytes as usize).unwrap()).count() as u32,
        bytes: run.bytes,
        ttl_ms: 0,
        delay_ms: 0,
        deleted: false,
    };
    runs.iter().map(describe).collect()
}

fn stream() -> StreamConfig {
    StreamConfig::new("s", ["s.>"])
}

fn bucket(history: u64) -> StreamConfig {
    let mut config = StreamConfig::bucket("s");
    config.keep_last = Some(history);
    config
}

fn world(seed: u64) -> World {
    let mut short = stream();
    short.keep_count = Some(6);
    short.keep = Some(Duration::from_millis(YEAR_MS));

    let objects = StreamConfig::new("OBJ_s", ["$O.s.>"]);
    let up = [stream(), short.clone(), bucket(1_000), objects.clone(), StreamConfig::queue("s")].map(|it| (it, ToHub));
    let down = [stream(), short, bucket(1), objects].map(|it| (it, FromHub));
    let (config, direction) = up.into_iter().chain(down).nth(seed as usize % 9).unwrap();
    World::new(seed, config, direction)
}

#[test]
fn each_message_arrives_once_or_is_counted_whatever_befalls_the_disks() {
    let seeds = std::env::var("SINEW_UPLINK_SEEDS").map_or_else(|_| size(36, 180), |seeds| seeds.parse().unwrap());
    let failed = (0..seeds).filter_map(|seed| Some((seed, world(seed).run().err()?)));
    assert_eq!(failed.take(20).collect::<Vec<_>>(), []);
}

#[test]
fn the_simulation_finds_positions_without_epochs_in_every_kind_of_copy() {
    for kind in 0..9 {
        assert!((kind..900).step_by(9).any(|seed| World { is_blind: true, ..world(seed) }.run().is_err()), "{kind}");
    }
}

#[test]
fn a_copy_goes_on_after_more_starts_than_are_remembered() -> Verdict {
    for direction in [ToHub, FromHub] {
        let mut world = World::new(0, stream(), direction);
        for is_online in [true, false] {
            for _ in 0..MAX_EPOCHS + 20 {
                world.sender.elect(world.random.random());
                world.write(0, 1);
                world.contact(usize::from(is_online))?;
            }
        }

        world.contact(WHOLE)?;
        assert!(world.received().into_iter().eq(0..world.written));
        assert_eq!([world.source().history.epochs.len(), world.held().receipts.len()], [MAX_EPOCHS; 2]);
    }
    Ok(())
}

#[test]
fn a_machine_that_is_set_back_with_its_memory_is_noticed_while_it_is_behind() -> Verdict {
    for direction in [ToHub, FromHub] {
        let mut world = World::new(0, stream(), direction);
        world.write(0, 1);
        world.contact(WHOLE)?;
        let running = world.sender.clone();
        world.write(0, 5);
        world.contact(WHOLE)?;

        world.sender = running;
        for _ in 0..3 {
            world.contact(WHOLE)?;
            world.write(0, 3);
        }
        world.contact(WHOLE)?;
        assert!(world.received().into_iter().eq(0..world.written));
    }
    Ok(())
}

#[test]
fn a_refill_passes_the_part_of_a_run_that_the_new_stream_has() -> Verdict {
    let mut world = World::new(0, stream(), ToHub);
    let mut small = stream();
    small.keep_count = Some(2);
    small.full = WhenFull::Refuse;
    world.receiver.execute(Operation::Update(small));
    world.write(0, 5);
    assert_eq!(world.contact(WHOLE), Err("refused".to_owned()));

    world.receiver.create_again();
    world.contact(WHOLE)?;
    world.refill()?;
    world.refill()?;
    assert_eq!(world.received(), [2, 3, 4, 0, 1]);
    Ok(())
}

#[test]
fn a_refill_leaves_the_newest_value_current() -> Verdict {
    let mut world = World::new(0, bucket(5), ToHub);
    world.write(0, 1);
    world.contact(WHOLE)?;
    world.receiver.create_again();
    world.write(0, 1);
    world.contact(WHOLE)?;

    world.refill()?;
    world.refill()?;
    assert_eq!(world.received(), [1, 0, 1]);
    Ok(())
}

#[test]
fn a_half_done_bucket_gets_the_value_that_is_current_again_in_a_hub_that_is_set_back() -> Verdict {
    let mut world = World::new(0, bucket(1), FromHub);
    world.write(0, 1);
    world.contact(WHOLE)?;
    world.write(0, 1);
    world.write(1, 1);
    let snapshot = world.sender.clone();

    world.sender.elect(1);
    world.write(0, 1);
    world.contact(1)?;
    assert_eq!(world.received(), [0, 2]);

    world.sender = snapshot;
    world.contact(WHOLE)?;
    assert_eq!(world.received(), [1, 2]);
    Ok(())
}

#[test]
fn a_hub_that_is_set_back_counts_the_jobs_that_the_leaf_has_finished() -> Verdict {
    let mut world = World::new(0, StreamConfig::queue("s"), ToHub);
    world.write(0, 2);
    world.contact(WHOLE)?;
    let snapshot = world.receiver.clone();
    world.write(0, 3);
    world.contact(WHOLE)?;

    world.receiver = snapshot;
    world.contact(1)?;
    world.contact(WHOLE)?;
    assert_eq!([Some(world.missed()), world.held().missed], [Some(3); 2]);
    Ok(())
}

/// The batches with their indexes, the snapshot, and the entries of the tables.
type Files = (Vec<(u64, Vec<u8>)>, Vec<u8>, Vec<(Vec<u8>, Vec<u8>)>);

fn entries_of(state: &State) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut entries = Vec::new();
    state.tables().scan(&[], &[0xFF], &mut |key, value| {
        entries.push((key.to_vec(), value.to_vec()));
        true
    });
    entries
}

/// The file has a leaf and its hub. It was written by the first version with epochs, and must never change.
#[test]
fn epochs_and_receipts_are_still_read_and_written() {
    let files: [Files; 2] = codec::decode(&std::fs::read("tests/stored/epochs-6").unwrap()).unwrap();
    for ((batches, snapshot, entries), messages) in files.into_iter().zip([2, 7]) {
        let mut replayed = State::default();
        replayed.switch_format(INCARNATIONS_FORMAT);
        batches.iter().for_each(|(index, batch)| drop(replayed.apply(*index, 1_000, batch).unwrap()));
        assert_eq!(entries_of(&replayed), entries);
        assert_eq!(replayed.streams().next().unwrap().messages, messages);

        let mut tables = MemoryTables::default();
        entries.iter().for_each(|(key, value)| tables.insert(key, value));
        let mut restored = State::restore(&snapshot, Box::new(tables), &mut || {}).unwrap();
        restored.switch_format(INCARNATIONS_FORMAT);
        assert_eq!(restored.history("s").unwrap(), replayed.history("s").unwrap());
    }
}
