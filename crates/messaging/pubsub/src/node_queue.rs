//! A run on its way to another node: queued, encoded, and in flight until it is acknowledged.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_connection::WriteBatch;
use sinew_core::{Batch, Limits, Overgranted, Policy, Queue};
use sinew_topic::Topic;
use sinew_wire::forward::REACHES_OFFLINE;
use sinew_wire::forward::{Flags, ForwardHeader};
use sinew_wire::piece::PieceHeader;
use sinew_wire::{Features, MeshControl, ttl};

use crate::reach::Recipients;
use crate::run::Slice;
use crate::wants::Wants;

/// A run, or a part of it, on its way to another node.
#[derive(Debug, Clone)]
pub(crate) struct Forwarded {
    pub(crate) slice: Slice,
    pub(crate) to: Arc<Recipients>,
    /// Set by the queue, to recognise the parts of a run that it has split.
    pub(crate) serial: u64,
    /// The bytes that have left in pieces, and the slot in which the other node collects them.
    pub(crate) sent: u32,
    pub(crate) slot: u8,
}

impl Forwarded {
    pub(crate) const fn new(slice: Slice, to: Arc<Recipients>) -> Self {
        Self { slice, to, serial: 0, sent: 0, slot: 0 }
    }

    /// Whether a piece of it has left. It must then not be split.
    pub(crate) const fn has_started(&self) -> bool {
        self.sent > 0
    }

    /// The same messages, for the direct subscriptions only.
    pub(crate) fn outside_of_groups(&self) -> Self {
        Self::new(self.slice.clone(), Arc::new(self.to.outside_of_groups()))
    }

    /// The same messages, for the queue groups only.
    pub(crate) fn in_groups(&self) -> Self {
        Self::new(self.slice.clone(), Arc::new(self.to.in_groups()))
    }

    /// The expected number of deliveries.
    pub(crate) fn expected(&self) -> u64 {
        self.slice.messages() as u64 * self.to.expected()
    }
}

impl Batch for Forwarded {
    fn messages(&self) -> usize {
        self.slice.messages()
    }

    fn bytes(&self) -> usize {
        self.slice.bytes()
    }

    fn split_front(&mut self, n: usize) -> Self {
        Self { slice: self.slice.split_front(n), to: Arc::clone(&self.to), ..*self }
    }

    fn messages_within(&self, bytes: usize) -> usize {
        self.slice.messages_within(bytes)
    }
}

/// The queue for a node whose link keeps up. It holds two kinds of runs, which leave in the order they arrived.
///
/// The kinds are *droppable* and *waiting*. When there is no room, a droppable run evicts the oldest of its kind, and a
/// waiting run blocks its publisher. Each kind has its own limits, so a flood of one never displaces the other.
#[derive(Debug)]
pub(crate) struct ArrivalQueue {
    dropping: Queue<Forwarded>,
    waiting: Queue<Forwarded>,
    /// For each batch in `waiting`, the value of `entered` when it was queued. The batch may leave once `left`
    /// reaches that value, because all earlier droppable messages are then gone.
    turns: VecDeque<u64>,
    /// Messages that ever entered `dropping`, and that ever left it.
    entered: u64,
    left: u64,
    last_serial: u64,
}

impl ArrivalQueue {
    /// The limits apply to each kind separately.
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            dropping: Queue::new(limits, Policy::DropOldest),
            waiting: Queue::new(limits, Policy::Block),
            turns: VecDeque::new(),
            entered: 0,
            left: 0,
            last_serial: 0,
        }
    }

    /// Queues a droppable run. Evicted messages, which may be its own, go to `dropped`.
    pub(crate) fn push(&mut self, mut item: Forwarded, mut dropped: impl FnMut(Forwarded)) {
        self.last_serial += 1;
        let serial = self.last_serial;
        item.serial = serial;
        let mut entered = item.messages() as u64;
        let left = &mut self.left;
        let rest = self.dropping.push(item, |gone, _reason| {
            // Dropped parts of the new run count as never having entered.
            let messages = gone.messages() as u64;
            if gone.serial == serial {
                entered -= messages
            } else {
                *left += messages
            }
            dropped(gone);
        });
        debug_assert!(rest.is_ok(), "only Policy::Block returns a rest");
        self.entered += entered;
    }

    /// Queues as much of a waiting run as fits, and fails with the rest.
    pub(crate) fn push_waiting(&mut self, mut item: Forwarded) -> Result<(), Forwarded> {
        self.last_serial += 1;
        item.serial = self.last_serial;
        let before = self.waiting.batches();
        let rest = self.waiting.push_or_return(item);
        if self.waiting.batches() > before {
            self.turns.push_back(self.entered);
        }
        rest
    }

    /// Takes up to `bytes` of the front run, but at least one message.
    pub(crate) fn pop(&mut self, bytes: usize) -> Option<Forwarded> {
        if self.is_next_waiting() {
            let before = self.waiting.batches();
            let item = self.waiting.pop(bytes)?;
            if self.waiting.batches() < before {
                self.turns.pop_front();
            }
            return Some(item);
        }
        let item = self.dropping.pop(bytes)?;
        self.left += item.messages() as u64;
        Some(item)
    }

    pub(crate) fn newest(&self) -> Option<&Forwarded> {
        let lasts = self.dropping.iter().next_back().into_iter().chain(self.waiting.iter().next_back());
        lasts.max_by_key(|item| item.serial)
    }

    /// The runs of each kind, oldest first.
    pub(crate) fn kinds(&self) -> [impl Iterator<Item = &Forwarded>; 2] {
        [self.dropping.iter(), self.waiting.iter()]
    }

    /// Whether the front run is of the waiting kind.
    pub(crate) fn is_next_waiting(&self) -> bool {
        self.turns.front().is_some_and(|turn| *turn <= self.left)
    }

    pub(crate) const fn limits(&self) -> Limits {
        self.waiting.limits()
    }

    pub(crate) const fn set_byte_limit(&mut self, bytes: usize) {
        self.dropping.set_byte_limit(bytes);
        self.waiting.set_byte_limit(bytes);
    }

    pub(crate) const fn messages(&self) -> usize {
        self.dropping.messages() + self.waiting.messages()
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.dropping.bytes() + self.waiting.bytes()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.dropping.is_empty() && self.waiting.is_empty()
    }

    /// Whether a waiting run is likely to fit.
    pub(crate) const fn has_room(&self) -> bool {
        self.waiting.has_room()
    }

    /// Whether at least one message of this waiting run fits.
    pub(crate) fn fits_waiting(&self, item: &Forwarded) -> bool {
        self.waiting.fits(item)
    }

    /// Bytes allocated for its own tables.
    pub(crate) fn memory(&self) -> usize {
        self.dropping.memory() + self.waiting.memory() + self.turns.capacity() * size_of::<u64>()
    }
}

/// Extra bytes that each run charges to the window, which bounds the number of small runs in flight.
const RUN_OVERHEAD: u64 = 128;

/// A frame that is kept for resending until the other node acknowledges it.
#[derive(Debug)]
pub(crate) enum Sent {
    /// A run and the token for its result, or 0 if no result is wanted.
    Run(Forwarded, u64),
    /// A piece of a run. The run itself follows its last piece, and only the run is counted if it is lost.
    Piece(PieceHeader, Bytes),
    /// A run that will not be resent, because the node was away.
    Abandoned(RunSummary),
    Control(MeshControl),
}

/// The data needed to count a run as missed.
#[derive(Debug)]
pub(crate) struct RunSummary {
    pub(crate) topic: Topic,
    pub(crate) messages: u64,
    pub(crate) to: Arc<Recipients>,
}

impl From<Forwarded> for RunSummary {
    fn from(item: Forwarded) -> Self {
        Self { topic: item.slice.run().topic.clone(), messages: item.messages() as u64, to: item.to }
    }
}

impl Sent {
    fn charge(&self) -> u64 {
        match self {
            Self::Piece(_, data) => data.len() as u64,
            Self::Run(item, _) if item.has_started() => RUN_OVERHEAD,
            Self::Run(item, _) => item.bytes() as u64 + RUN_OVERHEAD,
            Self::Abandoned(_) | Self::Control(_) => 0,
        }
    }
}

/// The frames that the other node has yet to acknowledge.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    frames: VecDeque<Sent>,
    /// The number of frames acknowledged so far.
    acknowledged: u64,
    /// Index of the first frame not yet written on the current link.
    next: usize,
    bytes: u64,
    controls: usize,
}

impl InFlight {
    pub(crate) fn push(&mut self, sent: Sent) {
        self.bytes += sent.charge();
        self.controls += usize::from(matches!(sent, Sent::Control(_)));
        self.frames.push_back(sent);
    }

    /// Returns the next frame and marks it as written.
    pub(crate) fn write_next(&mut self) -> Option<&Sent> {
        let sent = self.frames.get(self.next)?;
        self.next += 1;
        Some(sent)
    }

    /// Whether the next frame is the small one that completes a run after its last piece.
    pub(crate) fn completes_next(&self) -> bool {
        matches!(self.frames.get(self.next), Some(Sent::Run(item, _)) if item.has_started())
    }

    /// Whether all frames were written on the current link.
    pub(crate) fn all_written(&self) -> bool {
        self.next == self.frames.len()
    }

    /// Marks all frames as unwritten, for a new link.
    pub(crate) const fn rewind(&mut self) {
        self.next = 0;
    }

    /// Replaces each run in flight with a summary, so that its messages can be counted as missed if they never arrived.
    /// If `fails_over(token)` is true, the run's shares go to other group members, so its summary covers only direct
    /// subscriptions.
    pub(crate) fn give_up(&mut self, fails_over: impl Fn(u64) -> bool) {
        let given_up = |sent| match sent {
            Sent::Run(item, token) if fails_over(token) => Sent::Abandoned(item.outside_of_groups().into()),
            Sent::Run(item, _) => Sent::Abandoned(item.into()),
            Sent::Piece(header, _) => Sent::Piece(PieceHeader::abandon(header.slot), Bytes::new()),
            other => other,
        };
        self.frames = std::mem::take(&mut self.frames).into_iter().map(given_up).collect();
        self.bytes = 0;
    }

    /// Whether any run was abandoned.
    pub(crate) fn has_gaps(&self) -> bool {
        self.frames.iter().any(|sent| matches!(sent, Sent::Abandoned(_)))
    }

    /// Removes the frames that the other node has acknowledged. `received` is the total number of frames that it has
    /// received so far. Ignores an outdated total. Fails, without any change, if the total exceeds the frames sent.
    pub(crate) fn acknowledge(&mut self, received: u64) -> Result<(), Overgranted> {
        let Some(granted) = received.checked_sub(self.acknowledged) else { return Ok(()) };
        let outstanding = self.frames.len() as u64;
        if granted > outstanding {
            return Err(Overgranted { granted, outstanding });
        }
        for sent in self.frames.drain(..granted as usize) {
            self.bytes -= sent.charge();
            self.controls -= usize::from(matches!(sent, Sent::Control(_)));
        }
        self.acknowledged = received;
        self.next = self.next.saturating_sub(granted as usize);
        if self.frames.is_empty() {
            self.frames.shrink_to(128);
        }
        Ok(())
    }

    /// Whether `received` is a possible count for a node that has not restarted.
    pub(crate) fn can_have_received(&self, received: u64) -> bool {
        received.checked_sub(self.acknowledged).is_some_and(|granted| granted <= self.frames.len() as u64)
    }

    /// Restarts at the count `received`. Returns the frames that were in flight.
    pub(crate) fn reset(&mut self, received: u64) -> VecDeque<Sent> {
        std::mem::replace(self, Self { acknowledged: received, ..Self::default() }).frames
    }

    pub(crate) fn frames(&self) -> usize {
        self.frames.len()
    }

    pub(crate) const fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Sent> {
        self.frames.iter()
    }

    pub(crate) fn control_frames(&self) -> impl Iterator<Item = &MeshControl> {
        let controls = self.frames.iter().filter_map(|sent| if let Sent::Control(c) = sent { Some(c) } else { None });
        controls.take(self.controls)
    }

    /// Control frames in flight.
    pub(crate) const fn controls(&self) -> usize {
        self.controls
    }

    /// Bytes charged to the window.
    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Bytes allocated for its own table.
    pub(crate) fn memory(&self) -> usize {
        self.frames.capacity() * size_of::<Sent>()
    }
}

/// Writes a forward frame. The node returns `token` with the result; 0 asks for no result.
pub(crate) fn encode_forward(
    item: &Forwarded,
    token: u64,
    is_current_release: bool,
    now: Instant,
    batch: &mut WriteBatch,
) {
    let slice = &item.slice;
    let run = slice.run();
    let packed = slice.packed();
    let mut flags = Flags::default();
    if item.to.direct > 0 {
        flags = flags.with(Flags::DIRECT);
    }
    let mut deadline_ms = 0;
    if let Some(ack) = run.ack.as_ref().filter(|_| token != 0) {
        flags = flags.with(match ack.wants {
            Wants::Confirmed => Flags::ACKED,
            Wants::Queued => Flags::REPORT,
        });
        deadline_ms = millis(ack.deadline.saturating_duration_since(now));
    }
    if packed.is_some() {
        flags = flags.with(Flags::PACKED);
    }
    if slice.is_foreign() {
        flags = flags.with(Flags::PASSED_ON);
    }
    if slice.is_stored() {
        flags = flags.with(Flags::STORED);
    }
    if item.has_started() {
        flags = flags.with(Flags::IN_PIECES);
    }
    let may_stamp = item.to.direct > 0 && !slice.is_foreign();
    slice.write_expiry(Features::OURS, now, batch);

    let hops = if slice.is_foreign() { run.hops.saturating_add(1).min(!REACHES_OFFLINE) } else { 0 };
    let header = ForwardHeader {
        flags,
        hops: if run.reaches_offline && is_current_release { hops | REACHES_OFFLINE } else { hops },
        topic: slice.topic_field(),
        messages: slice.messages() as u32,
        first_seq: slice.first_seq(),
        entries_len: slice.bytes() as u32,
        ttl_ms: run.millis_left(now).map_or(0, |left| ttl::narrow(left.max(1))),
        ack: token,
        deadline_ms,
        instance: run.origin.instance,
        publisher: run.origin.peer,
        groups: item.to.groups.as_groups(),
        stamp: if may_stamp { slice.stamp() } else { 0 },
    };
    if item.has_started() {
        header.encode(1, batch.head());
        return batch.head().extend_from_slice(&[item.slot]);
    }
    header.encode(packed.map_or_else(|| slice.bytes(), Bytes::len), batch.head());
    slice.write_body(packed, batch);
}

/// Whole milliseconds, at least 1: 0 stands for none.
fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::run::testing::slice;

    #[derive(Debug, Clone)]
    enum Step {
        Push { waits: bool, messages: u32 },
        Pop { messages: usize },
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            (any::<bool>(), 1..6_u32).prop_map(|(waits, messages)| Step::Push { waits, messages }),
            (1..8_usize).prop_map(|messages| Step::Pop { messages }),
        ]
    }

    /// The reference model: a list of single messages, each with its number and whether it waits for room.
    #[derive(Default)]
    struct Model {
        queue: VecDeque<(u64, bool)>,
        dropped: Vec<u64>,
    }

    const LIMIT: usize = 10;

    impl Model {
        fn held(&self, waits: bool) -> usize {
            self.queue.iter().filter(|(_, kind)| *kind == waits).count()
        }

        fn push(&mut self, number: u64, waits: bool) -> bool {
            if self.held(waits) == LIMIT {
                if waits {
                    return false;
                }
                let oldest = self.queue.iter().position(|(_, kind)| !kind).expect("there are some");
                self.dropped.extend(self.queue.remove(oldest).map(|(number, _)| number));
            }
            self.queue.push_back((number, waits));
            true
        }
    }

    proptest! {
        /// Droppable and waiting runs leave in order of arrival, and each kind stays within its own limit.
        #[test]
        fn the_queue_behaves_like_a_list_of_single_messages(steps in prop::collection::vec(step(), 0..60)) {
            let mut queue = ArrivalQueue::new(Limits { messages: LIMIT, bytes: usize::MAX });
            let mut model = Model::default();
            let mut next = 1;
            let (mut got, mut expected, mut dropped) = (Vec::new(), Vec::new(), Vec::new());
            for step in steps {
                match step {
                    Step::Push { waits, messages } => {
                        let slice = slice(next, messages);
                        let numbers = next..next + u64::from(messages);
                        next = numbers.end;
                        let item = Forwarded::new(slice, Arc::new(Recipients::default()));
                        if waits {
                            let rest = queue.push_waiting(item).err().map_or(0, |rest| rest.messages());
                            let refused = numbers.filter(|number| !model.push(*number, true)).count();
                            prop_assert_eq!(rest, refused);
                        } else {
                            queue.push(item, |gone| {
                                let first = gone.slice.first_seq();
                                dropped.extend(first..first + gone.messages() as u64);
                            });
                            numbers.for_each(|number| _ = model.push(number, false));
                        }
                    }
                    Step::Pop { messages } => {
                        // Every message takes 9 bytes.
                        let Some(item) = queue.pop(9 * messages) else {
                            prop_assert!(model.queue.is_empty());
                            continue;
                        };
                        let first = item.slice.first_seq();
                        got.extend(first..first + item.messages() as u64);
                        for _ in 0..item.messages() {
                            expected.extend(model.queue.pop_front().map(|(number, _)| number));
                        }
                    }
                }
                prop_assert_eq!(queue.messages(), model.queue.len());
                prop_assert_eq!(queue.has_room(), model.held(true) < LIMIT);
            }
            while let Some(item) = queue.pop(usize::MAX) {
                let first = item.slice.first_seq();
                got.extend(first..first + item.messages() as u64);
            }
            expected.extend(model.queue.iter().map(|(number, _)| *number));
            prop_assert_eq!(got, expected);
            prop_assert_eq!(dropped, model.dropped);
            prop_assert!(queue.is_empty() && queue.turns.is_empty());
        }
    }
}
