//! Reads and writes the streams of an open call, for callers and providers alike.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use sinew_wire::Mark;
use sinew_wire::arrays::Payload;
use sinew_wire::call::{Data, DataFlags, MAX_CHUNK, MAX_LARGE_CHUNK, encode_credit};

use crate::calls::inflow::Taken;
use crate::calls::pipe::{NextPart, Pipe};
use crate::calls::window::WIDE_WINDOW;
use crate::clock::wait_for;
use crate::error::calls::SendError;
use crate::state::{Shared, State};

/// The memory for a value that has a large part and goes on: what a wide window and a request or reply can bring. Growing
/// in steps would copy the value again, and the unused rest is never touched.
const LARGE_VALUE: usize = WIDE_WINDOW as usize + MAX_CHUNK;

/// A shorter part is copied into the batch, which costs less than a chunk of its own.
const MIN_SHARED: usize = 16 << 10;

/// Reassembles items from received parts, and returns credit.
pub(crate) struct ItemReader<E> {
    shared: Arc<Shared>,
    pub(crate) pipe: Arc<Pipe<E>>,
    /// The received part of the current item.
    partial: BytesMut,
    /// Credit to grant on the first read.
    extra: u32,
    mark: Option<Mark>,
}

/// The result of [`ItemReader::poll_item`].
#[derive(Debug)]
pub(crate) enum NextItem {
    Whole(Bytes),
    /// The peer has finished sending, but the call is still open. Holds the bytes after the last item.
    Complete(Bytes),
    /// The call has ended. Holds the bytes after the last item.
    Ended(Bytes),
    /// An item exceeds `max_call_bytes`, or too many empty items are unread.
    TooLarge,
}

impl<E> ItemReader<E> {
    pub(crate) fn new(shared: Arc<Shared>, pipe: Arc<Pipe<E>>, extra: u32) -> Self {
        Self { shared, pipe, partial: BytesMut::new(), extra, mark: None }
    }

    /// The mark of the last item.
    pub(crate) const fn mark(&self) -> Option<Mark> {
        self.mark
    }

    /// How many bytes of the next item have been read.
    pub(crate) fn partial_len(&self) -> usize {
        self.partial.len()
    }

    pub(crate) fn poll_item(&mut self, cx: &Context<'_>) -> Poll<NextItem> {
        if self.extra > 0 {
            self.give_credit(self.extra);
            self.extra = 0;
        }
        loop {
            let Taken { bytes, ends_item, mark, credit } = match ready!(self.pipe.poll_part(cx)) {
                NextPart::Part(part) => part,
                NextPart::Overfull => return Poll::Ready(NextItem::TooLarge),
                NextPart::Complete => {
                    return Poll::Ready(NextItem::Complete(std::mem::take(&mut self.partial).freeze()));
                }
                NextPart::Ended => return Poll::Ready(NextItem::Ended(std::mem::take(&mut self.partial).freeze())),
            };
            self.mark = mark;
            if let Some(credit) = credit {
                self.give_credit(credit);
            }
            if self.partial.len() + bytes.len() > self.shared.config.max_call_bytes {
                return Poll::Ready(NextItem::TooLarge);
            }
            if ends_item && self.partial.is_empty() {
                return Poll::Ready(NextItem::Whole(bytes));
            }
            if self.partial.is_empty() {
                self.partial = bytes.into();
                continue;
            }
            if bytes.len() > MAX_CHUNK && !ends_item {
                self.partial.reserve(LARGE_VALUE.saturating_sub(self.partial.len()));
            }
            self.partial.extend_from_slice(&bytes);
            if ends_item {
                return Poll::Ready(NextItem::Whole(std::mem::take(&mut self.partial).freeze()));
            }
        }
    }

    /// Reads a whole body that starts with `first`.
    pub(crate) async fn body(&mut self, first: &[u8]) -> NextItem {
        self.partial.extend_from_slice(first);
        loop {
            match poll_fn(|cx| self.poll_item(cx)).await {
                // A body is a single value, so item boundaries are ignored.
                NextItem::Whole(bytes) => self.partial = bytes.into(),
                other => return other,
            }
        }
    }

    fn give_credit(&self, bytes: u32) {
        let pipe = &self.pipe;
        self.shared.with(|state| {
            if state.can_write(pipe.link) && !pipe.has_ended() {
                state.batch.frames(|out| encode_credit(pipe.call, pipe.caller, bytes, out));
            }
        });
    }
}

/// Sends items, or parts of a body, as credit allows.
pub(crate) struct ItemWriter<E> {
    shared: Arc<Shared>,
    pipe: Arc<Pipe<E>>,
    /// The remainder of a partly sent item.
    rest: Bytes,
    /// The flags that end that item.
    end_item: DataFlags,
    /// The writer ends when the pipe begins a later round.
    round: u32,
}

impl<E> ItemWriter<E> {
    pub(crate) const fn new(shared: Arc<Shared>, pipe: Arc<Pipe<E>>) -> Self {
        Self { shared, pipe, rest: Bytes::new(), end_item: DataFlags::END_ITEM, round: 0 }
    }

    /// A writer that begins anew, and ends the earlier writers of the pipe.
    pub(crate) fn restart(shared: Arc<Shared>, pipe: Arc<Pipe<E>>) -> Self {
        let round = pipe.restart();
        Self { round, ..Self::new(shared, pipe) }
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.pipe.has_ended()
    }

    /// Sends an item. If cancelled, either nothing was sent or the remainder is sent before the next item.
    pub(crate) async fn item(&mut self, mut item: Bytes, mut mark: Option<Mark>) -> Result<(), SendError> {
        let limit = self.shared.config.max_call_bytes;
        if mark == Some(Mark::Arrays) && self.shared.state.lock().sends_json {
            let converted =
                Payload::parse(&item).and_then(|payload| Ok((payload.form(), payload.to_json(limit)?.into())));
            (mark, item) = converted.map_err(|error| SendError::Encode(error.to_string()))?;
        }
        if item.len() > limit {
            return Err(SendError::TooLarge { actual: item.len(), limit });
        }
        self.rest().await?;
        self.end_item = DataFlags::END_ITEM.marked(mark);
        self.part(&mut item, self.end_item).await?;
        // Now that the item has begun, its remainder must survive cancellation.
        self.rest = item;
        self.rest().await
    }

    /// Sends the remainder of a partly sent item.
    pub(crate) async fn rest(&mut self) -> Result<(), SendError> {
        while !self.rest.is_empty() {
            // `self.rest` changes only after a part is sent, which makes this cancel safe.
            let mut rest = self.rest.clone();
            self.part(&mut rest, self.end_item).await?;
            self.rest = rest;
        }
        Ok(())
    }

    /// Sends parts of a body until the remainder fits into one frame.
    pub(crate) async fn all_but_last(&self, body: &mut Bytes, mark: Option<Mark>) -> Result<(), SendError> {
        let mut front = body.split_to(body.len().saturating_sub(MAX_CHUNK));
        while !front.is_empty() {
            self.part(&mut front, on_each_part(mark)).await?;
        }
        Ok(())
    }

    /// Sends the last part of a caller's body, or the end of its stream.
    pub(crate) async fn last(&self, mut body: Bytes) -> Result<(), SendError> {
        loop {
            self.part(&mut body, DataFlags::END).await?;
            if body.is_empty() {
                return Ok(());
            }
        }
    }

    /// Sends one frame from the front of `bytes`, with the flag `end` if that empties it. Cancel safe.
    async fn part(&self, bytes: &mut Bytes, end: DataFlags) -> Result<(), SendError> {
        loop {
            let room = self.shared.call_room.notified();
            match self.shared.with(|state| self.try_part(state, bytes, Some(&*bytes), on_each_part(end.mark()), end))? {
                PartSent::Yes(len) => {
                    bytes.advance(len);
                    break;
                }
                PartSent::NoRoom => room.await,
                PartSent::NoCredit => poll_fn(|cx| self.pipe.poll_credit(cx, self.round)).await,
            }
        }
        if end.contains(DataFlags::END_ITEM) {
            self.pipe.set_mid_item(!bytes.is_empty());
        }
        Ok(())
    }

    /// Sends as much of `bytes` as fits into one frame with these flags. Returns how much that was.
    pub(crate) fn poll_frame(
        &self,
        cx: &mut Context<'_>,
        room: &mut Option<Room>,
        bytes: &[u8],
        flags: DataFlags,
    ) -> Poll<Result<usize, SendError>> {
        loop {
            if let Some(waiting) = room {
                ready!(waiting.as_mut().poll(cx));
                *room = None;
            }

            match self.shared.with(|state| self.try_part(state, bytes, None, flags, flags))? {
                PartSent::Yes(len) => return Poll::Ready(Ok(len)),
                PartSent::NoCredit => ready!(self.pipe.poll_credit(cx, self.round)),
                PartSent::NoRoom => {
                    let shared = Arc::clone(&self.shared);
                    let call = (self.pipe.call, self.pipe.caller);
                    let link = self.pipe.link;
                    let len = bytes.len();
                    let may_go_on = move |state: &mut State| {
                        !state.can_write(link) || (state.has_data_room() && state.turns.may_send(call, len))
                    };
                    *room = Some(Box::pin(async move {
                        wait_for(&shared.call_room, || shared.with(may_go_on).then_some(())).await;
                    }));
                }
            }
        }
    }

    /// The frame has the flags `end` if it takes all of `bytes`, and otherwise `more`. With `owned`, which has the same
    /// bytes, the frame may be large and needs no copy.
    fn try_part(
        &self,
        state: &mut State,
        bytes: &[u8],
        owned: Option<&Bytes>,
        more: DataFlags,
        end: DataFlags,
    ) -> Result<PartSent, SendError> {
        if !state.can_write(self.pipe.link) {
            return Err(SendError::Ended);
        }
        let call = (self.pipe.call, self.pipe.caller);
        if !state.has_data_room() || !state.turns.may_send(call, bytes.len()) {
            return Ok(PartSent::NoRoom);
        }
        let longest = if owned.is_some() && state.sends_large_parts { MAX_LARGE_CHUNK } else { MAX_CHUNK };
        let wanted = bytes.len().min(longest).min(state.turns.max_data());
        let len = self.pipe.spend(wanted, self.round).ok_or(SendError::Ended)?;
        if len == 0 && !bytes.is_empty() {
            return Ok(PartSent::NoCredit);
        }
        let side = if self.pipe.caller { DataFlags::CALLER } else { DataFlags::default() };
        let flags = side.with(if len == bytes.len() { end } else { more });
        let data = Data { call: self.pipe.call, flags, body: &bytes[..len] };
        // Compression reads whole frames from one chunk.
        match owned.filter(|_| len >= MIN_SHARED && !self.shared.config.compression) {
            Some(owned) => state.batch.share(|out| data.encode_head(len, out), owned.slice(..len)),
            None => state.batch.frames(|out| data.encode(out)),
        }
        state.turns.record(call, len);
        Ok(PartSent::Yes(len))
    }
}

/// Each part of a value with arrays has the mark, so that the node can convert the value from its first part on.
fn on_each_part(mark: Option<Mark>) -> DataFlags {
    DataFlags::default().marked(mark.filter(|mark| *mark == Mark::Arrays))
}

/// A wait for room in the outgoing queue.
pub(crate) type Room = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

enum PartSent {
    Yes(usize),
    NoRoom,
    NoCredit,
}
