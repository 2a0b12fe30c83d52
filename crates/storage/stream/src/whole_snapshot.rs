//! The snapshot that includes the contents of the tables: a version byte, then records, each after its length.
//!
//! Releases 0.1.0 and 0.1.1 wrote this form, and a log keeps it until it has switched its format.

use std::sync::Arc;

use bytes::BytesMut;
use hashbrown::HashMap;
use serde::{Deserialize, Serialize};
use sinew_wire::codec;
use sinew_wire::stream::{ConsumerConfig, Label, Response, StreamConfig};

use crate::consumer::{Consumer, Progress};
use crate::item::{ClientId, FormatError, put_record, take_record};
use crate::open::Open;
use crate::run::{Run, Span};
use crate::state::State;
use crate::stream::{Stream, parse_patterns};
use crate::tables::Tables;

pub(crate) const VERSION: u8 = 1;

/// The maximum number of runs or unacknowledged messages in one record.
pub(crate) const CHUNK: usize = 4_096;

/// This is a stored format: add variants at the end, and never change one. Labels, runs and consumers belong to the
/// preceding `Stream` record.
#[derive(Serialize, Deserialize)]
enum Record {
    Stream {
        id: u64,
        config: StreamConfig,
        last_seq: u64,
        trimmed: u64,
    },
    /// The topic, publisher and options that several runs share. The labels of a stream are numbered from 0.
    Label(Label),
    /// For each run: its last sequence number, its time, its position in the log, and the number of its label.
    Runs(Vec<(u64, u64, Span, u32)>),
    Consumer(ConsumerConfig, Progress),
    /// Unacknowledged messages. They belong to the preceding `Consumer` record.
    Open(Vec<(u64, Open)>),
    Response {
        client: ClientId,
        expires: u64,
        number: u64,
        response: Response,
    },
    Id {
        expires: u64,
        stream: u64,
        seq: u64,
        id: Vec<u8>,
    },
    End {
        now: u64,
        last_id: u64,
    },
}

impl State {
    /// Encodes the state of a log that has not switched its format. Equal states give equal bytes.
    pub fn whole_snapshot(&self) -> Vec<u8> {
        let mut out = BytesMut::from(&[VERSION][..]);
        let mut put = |record: Record| put_record(&mut out, |out| out.extend_from_slice(&codec::encode(&record)));
        self.streams.values().for_each(|stream| write_stream(stream, &*self.common.tables, &mut put));
        for (&client, known) in &self.clients.known {
            for (number, response) in known.responses() {
                put(Record::Response { client, expires: known.expires, number, response });
            }
        }
        let streams: HashMap<_, _> = self.streams.values().map(|stream| (stream.index.owner, stream.id)).collect();
        self.ids.scan(&*self.common.tables, |([expires, owner, seq], id)| {
            put(Record::Id { expires, stream: streams.get(&owner).copied().unwrap_or(owner), seq, id });
            true
        });
        put(Record::End { now: self.common.now, last_id: self.last_id });
        out.into()
    }

    pub(crate) fn load_whole(&mut self, mut records: &[u8], pause: &mut dyn FnMut()) -> Result<(), FormatError> {
        let mut labels = Vec::new();
        loop {
            let record = codec::decode(take_record(&mut records)?)?;
            let is_last = matches!(record, Record::End { .. });
            self.load(record, &mut labels).ok_or_else(FormatError::invalid)?;
            pause();
            if is_last {
                return Ok(());
            }
        }
    }

    fn load(&mut self, record: Record, labels: &mut Vec<Arc<Label>>) -> Option<()> {
        let stream = self.streams.values_mut().next_back();
        match record {
            Record::Stream { id, config, last_seq, trimmed } => {
                (id > self.last_id && trimmed <= last_seq && last_seq < u64::MAX / 2).then_some(())?;
                let patterns = parse_patterns(&config.topics).ok()?;
                self.attach(Stream { last_seq, trimmed, ..Stream::new(id, config, patterns) });
                self.last_id = id;
                labels.clear();
            }
            Record::Label(label) => labels.push(Arc::new(label)),
            Record::Runs(runs) => {
                let stream = stream?;
                for (last, time, span, label) in runs {
                    let in_block = span.messages > 0 && span.skip.checked_add(span.messages)? <= span.entries;
                    let in_order = stream.index.last_seq <= last.checked_sub(span.messages.into())?;
                    (in_block && in_order && last <= stream.last_seq).then_some(())?;
                    let label = Arc::clone(labels.get(label as usize)?);
                    stream.insert(Run { last, time, span, label, cause: None, mark: None }, &mut self.common);
                }
            }
            Record::Consumer(config, progress) => {
                let filter = if config.filter.is_empty() { Vec::new() } else { parse_patterns(&config.filter).ok()? };
                self.last_consumer += 1;
                stream?.consumers.insert(Consumer::new(config, filter, progress, self.last_consumer));
            }
            Record::Open(open) => {
                let consumer = stream?.consumers.last_mut()?;
                let tables = &mut *self.common.tables;
                for (seq, open) in open {
                    consumer.open.get(seq, tables).is_none().then(|| consumer.open.insert(seq, open, tables))?;
                }
            }
            Record::Response { client, expires, number, response } => {
                self.clients.keep_until(client, expires).push(number, &response);
            }
            Record::Id { expires, stream, seq, id } => {
                let tables = &mut *self.common.tables;
                self.ids
                    .get(stream, &id, 0, tables)
                    .is_none()
                    .then(|| self.ids.insert([expires, stream, seq], &id, tables))?;
            }
            Record::End { now, last_id } => (self.common.now, self.last_id) = (now, last_id.max(self.last_id)),
        }
        Some(())
    }
}

fn write_stream(stream: &Stream, tables: &dyn Tables, put: &mut impl FnMut(Record)) {
    let Stream { id, last_seq, trimmed, .. } = *stream;
    put(Record::Stream { id, config: stream.config.clone(), last_seq, trimmed });
    let mut labels = HashMap::new();
    let mut runs = stream.index.from(0, tables).peekable();
    while runs.peek().is_some() {
        let mut chunk = Vec::new();
        for run in runs.by_ref().take(CHUNK) {
            let unused = labels.len() as u32;
            let label = *labels.entry(Arc::clone(&run.label)).or_insert(unused);
            if label == unused {
                put(Record::Label(Label::clone(&run.label)));
            }
            chunk.push((run.last, run.time, run.span, label));
        }
        put(Record::Runs(chunk));
    }
    for consumer in stream.consumers.values() {
        put(Record::Consumer(consumer.config.clone(), stream.consumers.progress(consumer)));
        consumer.open.between(0, u64::MAX, tables).chunks(CHUNK).for_each(|chunk| put(Record::Open(chunk.to_vec())));
    }
}
