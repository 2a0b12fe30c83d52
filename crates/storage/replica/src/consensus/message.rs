//! The messages between replicas. They are laid out by hand, so that no input reaches raft-rs's protobuf parser.

use bytes::{Buf, BufMut, Bytes};
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use sinew_store::{Kind, Record};

use super::fields::{put_bytes, put_numbers, take_bytes, take_numbers};
use super::history::Excerpt;

/// A message's kind on the wire is its position here, counted from 1.
const KINDS: [MessageType; 11] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgTimeoutNow,
    MessageType::MsgReadIndex,
    MessageType::MsgReadIndexResp,
];

/// What a replica reports about itself with every message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Report {
    /// Its wall clock, in milliseconds since 1970.
    pub(crate) clock: u64,
    pub(crate) applied: u64,
    pub(crate) free_bytes: u64,
    pub(crate) full: bool,
    /// Its disk does not finish a write.
    pub(crate) stalled: bool,
    pub(crate) draining: bool,
    /// It drains, and its node has not yet stored all that its clients have published.
    pub(crate) finishing: bool,
    /// It takes no batches until it has applied more.
    pub(crate) busy: bool,
}

/// A report and, optionally, a Raft message.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Envelope {
    /// The newest format that the sender knows.
    pub(super) format: u8,
    pub(super) from: u64,
    pub(crate) to: u64,
    pub(super) report: Report,
    /// The receiver has not caught up with the sender. Only the sender knows the size of what it lacks.
    pub(super) is_ahead: bool,
    /// Sent only to a replica that is known to read it.
    pub(super) history: Option<Excerpt>,
    pub(super) message: Option<Message>,
}

impl Envelope {
    /// Appends use a link of their own, so that heartbeats and votes never wait behind them.
    pub(crate) fn is_append(&self) -> bool {
        self.message.as_ref().is_some_and(|message| message.msg_type == MessageType::MsgAppend)
    }

    pub(crate) fn has_batches(&self) -> bool {
        self.is_append() && self.message.as_ref().is_some_and(|message| !message.entries.is_empty())
    }

    pub(crate) fn encode(&self) -> Bytes {
        let Self { format, from, to, report, is_ahead, history, message } = self;
        let entries = message.iter().flat_map(|message| message.entries.iter());
        let mut out = Vec::with_capacity(256 + entries.map(|entry| 40 + entry.data.len()).sum::<usize>());
        let kind = message.as_ref().and_then(|message| KINDS.iter().position(|kind| *kind == message.msg_type));
        let rejects = message.as_ref().is_some_and(|message| message.reject);
        let flags = [
            report.full,
            report.draining,
            rejects,
            history.is_some(),
            report.finishing,
            report.stalled,
            report.busy,
            *is_ahead,
        ];
        let flags = flags.into_iter().zip(0..8).map(|(flag, bit)| u8::from(flag) << bit).sum();
        out.put_slice(&[*format, kind.map_or(0, |position| position as u8 + 1), flags]);
        put_numbers(&[*from, *to, report.clock, report.applied, report.free_bytes], &mut out);
        history.iter().for_each(|history| history.encode(&mut out));
        if let Some(Message { term, log_term, index, commit, commit_term, reject_hint, context, entries, .. }) = message
        {
            put_numbers(&[*term, *log_term, *index, *commit, *commit_term, *reject_hint], &mut out);
            put_bytes(context, &mut out);
            entries.iter().for_each(|entry| encode_record(&to_record(entry), &mut out));
        }
        out.into()
    }

    pub(crate) fn decode(mut bytes: Bytes) -> Option<Self> {
        let [format, kind, flags] = *bytes.first_chunk()?;
        bytes.advance(3);
        let [from, to, clock, applied, free_bytes] = take_numbers(&mut bytes)?;
        let [full, draining, finishing, stalled, busy, is_ahead] =
            [1, 2, 16, 32, 64, 128].map(|flag| flags & flag != 0);
        let report = Report { clock, applied, free_bytes, full, stalled, draining, finishing, busy };
        let history = if flags & 8 == 0 { None } else { Some(Excerpt::decode(&mut bytes)?) };
        let envelope = Self { format, from, to, report, is_ahead, history, message: None };
        let Some(position) = kind.checked_sub(1) else { return Some(envelope) };
        let msg_type = *KINDS.get(usize::from(position))?;
        let mut message = Message { msg_type, from, to, reject: flags & 4 != 0, ..Message::default() };
        [message.term, message.log_term, message.index] = take_numbers(&mut bytes)?;
        [message.commit, message.commit_term, message.reject_hint] = take_numbers(&mut bytes)?;
        message.context = take_bytes(&mut bytes)?;
        message.entries = decode_records(bytes)?.into_iter().map(to_entry).collect();
        is_well_formed(&message).then_some(Self { message: Some(message), ..envelope })
    }
}

/// Checks what raft-rs assumes without checking.
fn is_well_formed(message: &Message) -> bool {
    let follows = |(entry, distance): (&Entry, u64)| message.index.checked_add(distance) == Some(entry.index);
    match message.msg_type {
        MessageType::MsgReadIndex => message.term == 0 && message.entries.len() == 1,
        MessageType::MsgAppend => message.term > 0 && message.entries.iter().zip(1..).all(follows),
        _ => message.term > 0,
    }
}

/// Checks that whatever decodes as a message between replicas survives encoding and decoding.
pub fn fuzz_envelope(bytes: &[u8]) {
    if let Some(envelope) = Envelope::decode(Bytes::copy_from_slice(bytes)) {
        assert_eq!(Envelope::decode(envelope.encode()), Some(envelope));
    }
}

pub(crate) fn encode_record(record: &Record, out: &mut Vec<u8>) {
    put_numbers(&[record.index, record.term, record.time], out);
    out.put_u8(record.kind as u8);
    out.put_u32_le(record.base);
    put_bytes(&record.data, out);
}

pub(crate) fn decode_records(mut bytes: Bytes) -> Option<Vec<Record>> {
    let mut records = Vec::new();
    while !bytes.is_empty() {
        let [index, term, time] = take_numbers(&mut bytes)?;
        let kind = Kind::from_number(bytes.try_get_u8().ok()?.into()).filter(|kind| *kind != Kind::Mark)?;
        records.push(Record {
            kind,
            index,
            term,
            time,
            base: bytes.try_get_u32_le().ok()?,
            data: take_bytes(&mut bytes)?,
        });
    }
    Some(records)
}

/// The entry's context carries the time.
pub(super) fn to_entry(Record { kind, index, term, time, data, .. }: Record) -> Entry {
    let entry_type = if kind == Kind::Members { EntryType::EntryConfChangeV2 } else { EntryType::EntryNormal };
    Entry { entry_type, term, index, data, context: Bytes::copy_from_slice(&time.to_le_bytes()), ..Entry::default() }
}

pub(super) fn to_record(entry: &Entry) -> Record {
    let kind = if entry.entry_type == EntryType::EntryNormal { Kind::Data } else { Kind::Members };
    let time = entry.context.first_chunk().copied().map_or(0, u64::from_le_bytes);
    Record { kind, index: entry.index, term: entry.term, time, base: 0, data: entry.data.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append() -> Envelope {
        let record = Record { kind: Kind::Data, index: 9, term: 6, time: 12, base: 0, data: "hi".into() };
        let mut message = Message { msg_type: MessageType::MsgAppend, from: 1, to: 2, ..Message::default() };
        [message.term, message.log_term, message.index, message.commit] = [6, 5, 8, 7];
        message.entries.push(to_entry(record));
        let report = Report { clock: 3, applied: 4, free_bytes: 5, full: true, ..Report::default() };
        Envelope { format: 1, from: 1, to: 2, report, is_ahead: false, history: None, message: Some(message) }
    }

    #[test]
    fn an_append_has_the_documented_layout() {
        let header = [1, 2, 3, 4, 5, 6, 5, 8, 7, 0, 0].map(u64::to_le_bytes).concat();
        let entry = [9, 6, 12].map(u64::to_le_bytes).concat();
        let expected = [&[1, 1, 1][..], &header, &[0; 4], &entry, b"\x01\0\0\0\0\x02\0\0\0hi"].concat();
        assert_eq!(append().encode(), expected);
        assert_eq!(Envelope::decode(expected.into()), Some(append()));
    }

    #[test]
    fn a_report_with_a_history_has_the_documented_layout() {
        let [header, terms] = [&[1, 2, 3, 4, 5, 9][..], &[7, 6, 12]]
            .map(|numbers| numbers.iter().copied().flat_map(u64::to_le_bytes).collect::<Vec<_>>());
        let bytes = Bytes::from([&[2, 0, 9][..], &header, &[1], &terms].concat());
        let envelope = Envelope::decode(bytes.clone()).unwrap();
        assert_eq!((envelope.history.as_ref().map(|history| history.through), envelope.encode()), (Some(9), bytes));
    }

    #[test]
    fn truncated_and_altered_messages_are_rejected_or_round_trip() {
        let bytes = append().encode();
        for position in 0..bytes.len() {
            fuzz_envelope(&bytes[..position]);
            for byte in [0, 2, 3, 10, 255] {
                fuzz_envelope(&[&bytes[..position], &[byte], &bytes[position + 1..]].concat());
            }
        }
    }
}
