//! Stored messages with arrays: what a reader of JSON gets, and what a log stores that release 0.2.0 can open.

use bytes::{Bytes, BytesMut};
use sinew_stream::{Item, PlainRun};
use sinew_wire::arrays::{self, ArrayError};
use sinew_wire::entry::Entries;
use sinew_wire::stream::{
    Breach, ConsumerRef, CopiedRun, ImportedState, Operation, Rejection, Request, Response, StoredRun, Verdict,
};
use sinew_wire::{MAX_RUN_BYTES, MAX_STORED_PAYLOAD, PeerId};

use super::errand::{Answer, Errand};

/// The pause before a message that a worker could not get is delivered again.
const RETRY_MS: u64 = 1_000;

/// What becomes of a message that a request cannot get.
#[derive(Debug, Clone)]
pub(super) enum Reader {
    /// A reader gets a gap.
    Stream,
    /// It stays in the page as it is stored, because a number of missed messages would not say which they are. The
    /// adapter that has asked knows it by its mark, and tells its client.
    Adapter,
    /// A worker fails it, so that another may get it.
    Worker(ConsumerRef, u64),
    /// The request fails, because its response cannot show a gap.
    Lookup,
}

impl Reader {
    pub(super) fn of(request: &Request) -> Self {
        match request {
            Request::Fetch(_) | Request::FetchPages(..) => Self::Stream,
            Request::Scan(_) => Self::Adapter,
            Request::Pull(pull) => Self::Worker(pull.consumer.clone(), pull.worker),
            _ => Self::Lookup,
        }
    }

    pub(super) fn of_errand(errand: &Errand) -> Self {
        match errand {
            Errand::Read(request) => Self::of(request),
            // Release 0.2.0 would pass the raw payload on to an MQTT client.
            Errand::FetchMarked(_) | Errand::FetchFew(..) => Self::Stream,
            Errand::Take(pull, _)
            | Errand::Propose(Item::Pull(pull))
            | Errand::AsOwner { item: Item::Pull(pull), .. } => Self::Worker(pull.consumer.clone(), pull.worker),
            _ => Self::Lookup,
        }
    }

    /// Reports a message that is missing from an answer. Returns the errand that fails it, or the request's rejection.
    pub(super) fn miss(&self, client: PeerId, seq: u64, error: String) -> Result<Option<Errand>, Rejection> {
        match self {
            Self::Stream | Self::Adapter => Ok(None),
            Self::Worker(consumer, worker) => {
                let verdict = Verdict::Retry(Some(RETRY_MS));
                let failure = Operation::Fail { consumer: consumer.clone(), worker: *worker, seq, verdict, error };
                Ok(Some(Errand::Propose(Item::Unnumbered(client, failure))))
            }
            Self::Lookup => Err(Rejection::Invalid(error)),
        }
    }
}

/// Whether an answer is a page that has arrays.
pub(super) fn has_arrays(answer: &Answer) -> bool {
    matches!(answer.response, Response::Page(_) | Response::Counted(..)) && arrays::any_in(&answer.entries)
}

/// How large a converted page may be.
#[derive(Debug, Clone, Copy)]
pub(super) struct Room {
    /// The most payload bytes, also for one message.
    pub(super) bytes: usize,
    /// Whether the page ends early when it is full. Otherwise the messages that do not fit count as missed.
    pub(super) may_end_early: bool,
}

/// Converts a page for `reader`, and gives `send` the errands that fail a worker's messages. Returns whether the page
/// ends earlier than before.
pub(super) fn page_as_json(
    answer: &mut Answer,
    (reader, client): (&Reader, PeerId),
    room: Room,
    mut send: impl FnMut(Errand),
) -> bool {
    let (missed, is_cut) = convert_page(answer, room, matches!(reader, Reader::Adapter));
    for (seq, error) in missed {
        tracing::debug!(seq, %error, "a reader of JSON misses a stored message");
        match reader.miss(client, seq, format!("this client reads no arrays, and cannot get message {seq}: {error}")) {
            Ok(errand) => errand.into_iter().for_each(&mut send),
            Err(rejection) => *answer = rejection.into(),
        }
    }
    is_cut
}

fn convert_page(answer: &mut Answer, room: Room, keeps_all: bool) -> (Vec<(u64, ArrayError)>, bool) {
    let mut missed = Vec::new();
    let (Response::Page(page) | Response::Counted(page, _)) = &mut answer.response else { return (missed, false) };
    let mut rest = &answer.entries[..];
    let mut out = BytesMut::new();
    let mut end = None;

    // What the messages have grown by. The page as it was stored fits in any case.
    let allowed = room.bytes.saturating_sub(rest.len());
    let mut grown = 0;

    'runs: for run in std::mem::take(&mut page.runs) {
        let own = rest.split_off(..rest.len().min(run.bytes as usize)).unwrap_or_default();
        let mut continues = false;
        for (seq, (_, entry)) in (run.first_seq..=u64::MAX).zip(Entries::new(own)) {
            let start = out.len();
            let limit = (allowed.saturating_sub(grown) + entry.payload.len()).min(room.bytes);
            let is_first = start == 0 && room.may_end_early;
            let converted = arrays::entry_as_json(&entry, if is_first { room.bytes } else { limit }, &mut out);

            let is_full = grown > allowed || matches!(converted, Err(ArrayError::TooLarge { .. }));
            if is_full && room.may_end_early && !is_first {
                out.truncate(start);
                end = Some(seq);
                break 'runs;
            }
            match converted {
                Ok(()) => {}
                Err(_) if keeps_all => entry.encode(&mut out),
                Err(error) => {
                    missed.push((seq, error));
                    continues = false;
                    continue;
                }
            }

            let bytes = out.len() - start;
            grown += bytes.saturating_sub(entry.encoded_len());
            match page.runs.last_mut().filter(|last| continues && last.bytes as usize + bytes <= MAX_RUN_BYTES) {
                Some(last) => last.bytes += bytes as u32,
                None => page.runs.push(StoredRun { first_seq: seq, bytes: bytes as u32, ..run.clone() }),
            }
            continues = true;
        }
    }

    page.missed += missed.len() as u64;
    if let Some(seq) = end {
        (page.next, page.at_end) = (seq, false);
    }
    answer.entries = out.freeze();
    (missed, end.is_some())
}

/// Converts what an item stores, unless the log `takes_arrays`. Returns its entries if they have changed.
pub(super) fn item_as_json(
    item: &mut Item,
    entries: &[u8],
    takes_arrays: impl Fn() -> bool,
) -> Result<Option<Bytes>, Rejection> {
    let schedule = match item.operation_mut() {
        Some(Operation::Schedule { schedule, .. }) => schedule.as_deref_mut(),
        Some(Operation::ImportState { state, .. }) => match &mut **state {
            ImportedState::Schedule { schedule, .. } => Some(&mut **schedule),
            ImportedState::Sources(_) => None,
        },
        _ => None,
    };
    schedule.filter(|_| !takes_arrays()).map_or(Ok(()), |schedule| schedule.convert_arrays()).map_err(needs_format)?;
    if !arrays::any_in(entries) || takes_arrays() {
        return Ok(None);
    }

    let is_one_run = item.operation().and_then(Operation::append).is_some_and(|append| append.messages > 1);
    let json = match item {
        // After this answer, writers send the writes of a series one by one.
        Item::Series { .. } => return Err(Breach::Format.into()),
        Item::Plain { runs, .. } => plain_as_json(runs, &mut Vec::new(), entries),
        Item::MarkedPlain { runs, marks, .. } => plain_as_json(runs, marks, entries),
        Item::Copy(_, step) => resized(step.runs_mut().into_iter().flatten().map(|run| &mut run.bytes), entries),
        _ => arrays::entries_as_json(entries, if is_one_run { MAX_RUN_BYTES } else { MAX_STORED_PAYLOAD }),
    };
    Ok(Some(json.map_err(needs_format)?.freeze()))
}

/// The response to an item that [`item_as_json`] has refused. No earlier copy of it can have been executed, so only a
/// series, whose writes are repeated one by one, is left open.
pub(super) fn refusal(rejection: Rejection) -> Response {
    if rejection == Breach::Format.into() { Response::NotExecuted(rejection) } else { Response::Rejected(rejection) }
}

/// Why a log before format 10 refuses a message.
fn needs_format(error: ArrayError) -> Rejection {
    Rejection::Invalid(format!("{error}; the log stores arrays as JSON until you run `sinew store upgrade`"))
}

/// Each message with arrays becomes a run of its own, because only a single message may exceed the size of a run.
fn plain_as_json(runs: &mut Vec<PlainRun>, marks: &mut Vec<u32>, entries: &[u8]) -> Result<BytesMut, ArrayError> {
    let mut earlier_marks = std::mem::take(marks).into_iter();
    let mut rest = entries;
    for run in std::mem::take(runs) {
        let mark = earlier_marks.next();
        for (messages, bytes) in parts(rest.split_off(..run.bytes as usize).unwrap_or_default()) {
            runs.push(PlainRun { messages, bytes, ..run.clone() });
            marks.extend(mark);
        }
    }
    resized(runs.iter_mut().map(|run| &mut run.bytes), entries)
}

/// Makes each copied message with arrays a run of its own, so that the leader can convert it. The runs must be valid.
pub(super) fn isolate_copied(runs: &mut Vec<CopiedRun>, mut entries: &[u8]) {
    for run in std::mem::take(runs) {
        let mut first_seq = run.first_seq;
        for (messages, bytes) in parts(entries.split_off(..run.bytes as usize).unwrap_or_default()) {
            runs.push(CopiedRun { first_seq, messages, bytes, ..run.clone() });
            first_seq = first_seq.saturating_add(messages.into());
        }
    }
}

/// The messages and bytes of each message with arrays, and of the stretches between them.
pub(super) fn parts(block: &[u8]) -> Vec<(u32, u32)> {
    let mut parts: Vec<(u32, u32)> = Vec::new();
    let mut follows_arrays = false;
    for (_, entry) in Entries::new(block) {
        let has_arrays = arrays::is_marked(entry.headers);
        let len = entry.encoded_len() as u32;
        match parts.last_mut().filter(|_| !has_arrays && !follows_arrays) {
            Some((messages, bytes)) => (*messages, *bytes) = (*messages + 1, *bytes + len),
            None => parts.push((1, len)),
        }
        follows_arrays = has_arrays;
    }
    parts
}

/// Converts runs of these sizes, and updates the sizes.
fn resized<'a>(sizes: impl Iterator<Item = &'a mut u32>, mut entries: &[u8]) -> Result<BytesMut, ArrayError> {
    let mut out = BytesMut::new();
    for size in sizes {
        let own = entries.split_off(..*size as usize).unwrap_or_default();
        let json = arrays::entries_as_json(own, MAX_STORED_PAYLOAD.saturating_sub(out.len()))?;
        *size = json.len() as u32;
        out.extend_from_slice(&json);
    }
    Ok(out)
}
