//! Writes and restores the part of the state that is not in the tables: a version byte, then records, each after its
//! length.

use bytes::BytesMut;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sinew_wire::codec;
use sinew_wire::stream::{ConsumerConfig, Response, StreamConfig};

use crate::calendar::Calendar;
use crate::consumer::{Consumer, Progress, SetAside};
use crate::epochs::Epochs;
use crate::fed::{Fed, Routes, parse_all};
use crate::index::Index;
use crate::item::{ClientId, FormatError, put_record, take_record};
use crate::lease_notes::LeaseNote;
use crate::open::{Open, OpenMessages, Phase};
use crate::pairs::Pairs;
use crate::state::State;
use crate::stream::{Stream, parse_patterns};
use crate::tables::Tables;
use crate::whole_snapshot::{self, CHUNK};

const VERSION: u8 = 2;

/// The first byte of a record. This is a stored format: add kinds, and never change one. A consumer belongs to the
/// preceding stream, and leases to the preceding consumer.
const STREAM: u8 = 0;
const CONSUMER: u8 = 1;
const LEASES: u8 = 2;
const RESPONSE: u8 = 3;
const TRASH: u8 = 4;
const END: u8 = 5;
/// These occur from format 4 of the log on.
const STREAM_RULES: u8 = 6;
const CHORE: u8 = 7;
const TALLY: u8 = 8;
const UNACKNOWLEDGED: u8 = 9;
/// This occurs from format 5 on.
const LINEAGE: u8 = 10;
/// These occur from format 6 on.
const REMOVED: u8 = 11;
const LINES: u8 = 12;
const TERM: u8 = 13;
const EPOCHS: u8 = 14;
const STREAM_LOGIN: u8 = 20;
const CONSUMER_LOGIN: u8 = 21;
const CALENDAR: u8 = 30;
const REVIEW: u8 = 31;
const FED: u8 = 40;
const PAUSE: u8 = 41;
/// These occur from format 7 on.
const LEASE_NOTES: u8 = 45;
const REQUEUED: u8 = 46;
const FORMER_DEDUPS: u8 = 47;
const REPLIES: u8 = 50;
const TIMETABLE: u8 = 70;
/// This occurs from format 8 on.
const OUTAGES: u8 = 80;
/// This occurs from format 9 on.
const CONSUMER_REVIEW: u8 = 90;

#[derive(Serialize, Deserialize)]
struct StreamNumbers {
    id: u64,
    last_seq: u64,
    trimmed: u64,
    keys: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct End {
    now: u64,
    last_id: u64,
    last_consumer: u64,
    is_unbounded: bool,
}

fn put(out: &mut BytesMut, kind: u8, record: &impl Serialize) {
    put_record(out, |out| {
        out.extend_from_slice(&[kind]);
        out.extend_from_slice(&codec::encode(record));
    });
}

fn decode<T: DeserializeOwned>(record: &[u8]) -> Option<T> {
    codec::decode(record).ok()
}

/// Consumers are written in the order of their names.
fn last_added(stream: &mut Stream) -> Option<&mut Consumer> {
    stream.consumers.last_mut()
}

impl State {
    /// Encodes what is not in the tables.
    pub fn snapshot(&self) -> Vec<u8> {
        let out = &mut BytesMut::from(&[VERSION][..]);
        for stream in self.streams.values() {
            let Stream { id, last_seq, trimmed, keys, config, index, sweep, expiries, .. } = stream;
            let numbers = StreamNumbers { id: *id, last_seq: *last_seq, trimmed: *trimmed, keys: *keys };
            put(out, STREAM, &(numbers, config, index, sweep, expiries));
            stream.review.iter().for_each(|next| put(out, REVIEW, next));
            stream.login.iter().for_each(|login| put(out, STREAM_LOGIN, login));
            stream.replies.iter().for_each(|replies| put(out, REPLIES, replies));
            stream.fed.iter().for_each(|fed| put(out, FED, fed));
            stream.timetable.iter().for_each(|timetable| put(out, TIMETABLE, timetable));
            if let Some(lineage) = &stream.lineage {
                put(out, LINEAGE, &(lineage, stream.copy));
            }
            if !stream.former_dedups.is_empty() {
                put(out, FORMER_DEDUPS, &stream.former_dedups);
            }
            if stream.epochs != Epochs::default() {
                put(out, EPOCHS, &stream.epochs);
            }
            if let Some(ruled) = &stream.ruled {
                put(out, STREAM_RULES, ruled);
                ruled.chores.iter().for_each(|chore| put(out, CHORE, chore));
            }
            for consumer in stream.consumers.values() {
                let Consumer { config, open, uncounted, aside, tally, login, lines, notes, requeued, .. } = consumer;
                let progress = stream.consumers.progress(consumer);
                put(out, CONSUMER, &(config, progress, open, uncounted, aside));
                open.leased.iter().collect::<Vec<_>>().chunks(CHUNK).for_each(|leases| put(out, LEASES, &leases));
                notes.iter().collect::<Vec<_>>().chunks(CHUNK).for_each(|notes| put(out, LEASE_NOTES, &notes));
                requeued.iter().for_each(|index| put(out, REQUEUED, index));
                if let Some(lines) = lines {
                    put(out, LINES, &(lines, open.blocked));
                }
                login.iter().for_each(|login| put(out, CONSUMER_LOGIN, login));
                consumer.review.iter().for_each(|next| put(out, CONSUMER_REVIEW, next));
                if let Some(tally) = tally {
                    put(out, TALLY, tally);
                    tally.paused_until.iter().for_each(|until| put(out, PAUSE, until));
                    let unacknowledged: Vec<_> = tally.unacknowledged.iter().collect();
                    unacknowledged.chunks(CHUNK).for_each(|chunk| put(out, UNACKNOWLEDGED, &chunk));
                }
            }
        }
        if self.common.term.is_known() {
            put(out, TERM, &self.common.term);
        }
        for (client, known) in &self.clients.known {
            known
                .responses()
                .for_each(|(number, response)| put(out, RESPONSE, &(client, known.expires, number, response)));
        }
        if *self.common.calendar != Calendar::default() {
            put(out, CALENDAR, &*self.common.calendar);
        }
        if self.ids.outages.due().is_some() {
            put(out, OUTAGES, &self.ids.outages);
        }
        self.trash.0.iter().for_each(|range| put(out, TRASH, range));
        self.removed.0.iter().collect::<Vec<_>>().chunks(CHUNK).for_each(|hashes| put(out, REMOVED, &hashes));
        let (last_id, last_consumer) = (self.last_id, self.last_consumer);
        put(
            out,
            END,
            &(End { now: self.common.now, last_id, last_consumer, is_unbounded: self.common.is_unbounded }, &self.ids),
        );
        out.to_vec()
    }

    /// Decodes the result of [`State::snapshot`], given the tables of that moment. Or it decodes the result of
    /// [`State::whole_snapshot`] into empty tables, and calls `pause` often, which may move them out of memory.
    pub fn restore(snapshot: &[u8], tables: Box<dyn Tables>, pause: &mut dyn FnMut()) -> Result<Self, FormatError> {
        let mut state = Self::new(tables);
        match snapshot {
            [VERSION, records @ ..] => state.load_records(records)?,
            [whole_snapshot::VERSION, records @ ..] | records @ [] => state.load_whole(records, pause)?,
            [version, ..] => return Err(FormatError::Version(*version)),
        }
        for stream in state.streams.values_mut() {
            stream.last_gap = stream.last_seq;
            stream.estimate_dropped(&state.common);
        }
        state.reindex_all();
        state.finish_batch();
        Ok(state)
    }

    fn load_records(&mut self, mut records: &[u8]) -> Result<(), FormatError> {
        loop {
            let record = take_record(&mut records)?;
            record
                .split_first()
                .and_then(|(kind, fields)| self.load_record(*kind, fields))
                .ok_or_else(FormatError::invalid)?;
            if record[0] == END {
                return Ok(());
            }
        }
    }

    fn load_record(&mut self, kind: u8, record: &[u8]) -> Option<()> {
        let stream = self.streams.values_mut().next_back();
        match kind {
            STREAM => {
                let (numbers, config, mut index, sweep, expiries): (_, StreamConfig, Index, _, Pairs) = decode(record)?;
                let (StreamNumbers { id, last_seq, trimmed, keys }, patterns) =
                    (numbers, parse_patterns(&config.topics).ok()?);
                (id > self.last_id).then(|| self.last_id = id)?;
                index.fill_front(&*self.common.tables);
                let stream =
                    Stream { last_seq, trimmed, keys, index, sweep, expiries, ..Stream::new(id, config, patterns) };
                self.common.runs = self.common.runs.checked_add(stream.index.runs)?;
                self.common.keys = self.common.keys.checked_add(stream.counted_keys())?;
                self.attach(stream);
            }
            CONSUMER => {
                let (config, progress, open, uncounted, aside): (
                    ConsumerConfig,
                    Progress,
                    OpenMessages,
                    _,
                    Option<SetAside>,
                ) = decode(record)?;
                let filter = if config.filter.is_empty() { Vec::new() } else { parse_patterns(&config.filter).ok()? };
                let empty = Consumer::new(config, filter, progress, open.owner);
                stream?.consumers.insert(Consumer { open, uncounted, aside, ..empty });
            }
            LEASES => {
                let consumer = last_added(stream?)?;
                for (seq, open) in decode::<Vec<(u64, Open)>>(record)? {
                    matches!(open.phase, Phase::Leased { .. })
                        .then(|| consumer.open.insert(seq, open, &mut *self.common.tables))?;
                }
            }
            LEASE_NOTES => last_added(stream?)?.notes.extend(decode::<Vec<(u64, LeaseNote)>>(record)?),
            REQUEUED => last_added(stream?)?.requeued.insert(decode(record)?).fill_front(&*self.common.tables),
            FORMER_DEDUPS => stream?.former_dedups = decode(record)?,
            LINES => {
                let consumer = last_added(stream?)?;
                let (lines, blocked) = decode(record)?;
                consumer.lines = Some(lines);
                consumer.open.blocked = blocked;
            }
            LINEAGE => {
                let (stream, (lineage, copy)) = (stream?, decode(record)?);
                (stream.lineage, stream.copy) = (Some(lineage), copy);
            }
            FED => {
                let mut fed: Box<Fed> = decode(record)?;
                fed.routes = Routes::parse(&fed.feed).ok()?;
                let id = stream?.id;
                let stream = Stream { patterns: parse_all(&fed.subjects).ok()?, fed: Some(fed), ..self.detach(id) };
                self.attach(stream);
            }
            PAUSE => last_added(stream?)?.tally.as_mut()?.paused_until = Some(decode(record)?),
            REPLIES => stream?.replies = Some(decode(record)?),
            EPOCHS => stream?.epochs = decode(record)?,
            TIMETABLE => stream?.timetable = Some(decode(record)?),
            TERM => self.common.term = decode(record)?,
            STREAM_LOGIN => stream?.login = Some(decode(record)?),
            CONSUMER_LOGIN => {
                let stream = stream?;
                let name = last_added(stream)?.config.name.clone();
                stream.consumers.assign(&name, decode(record)?);
            }
            STREAM_RULES => stream?.ruled = Some(decode(record)?),
            CHORE => stream?.ruled.as_mut()?.chores.push_back(decode(record)?),
            TALLY => last_added(stream?)?.tally = Some(decode(record)?),
            UNACKNOWLEDGED => {
                last_added(stream?)?.tally.as_mut()?.unacknowledged.extend(decode::<Vec<(u64, (u64, u64))>>(record)?);
            }
            RESPONSE => {
                let (client, expires, number, response): (ClientId, u64, u64, Response) = decode(record)?;
                self.clients.keep_until(client, expires).push(number, &response);
            }
            CALENDAR => self.common.calendar = decode::<Calendar>(record)?.into(),
            OUTAGES => self.ids.outages = decode(record)?,
            REVIEW => stream?.review = Some(decode(record)?),
            CONSUMER_REVIEW => last_added(stream?)?.review = Some(decode(record)?),
            TRASH => self.trash.0.push_back(decode(record)?),
            REMOVED => self.removed.0.extend(decode::<Vec<u64>>(record)?),
            END => {
                let (End { now, last_id, last_consumer, is_unbounded }, ids) = decode(record)?;
                (self.common.now, self.common.is_unbounded) = (now, is_unbounded);
                (self.last_id, self.last_consumer) = (last_id.max(self.last_id), last_consumer);
                self.ids.outages = std::mem::replace(&mut self.ids, ids).outages;
            }
            _ => return None,
        }
        Some(())
    }
}
