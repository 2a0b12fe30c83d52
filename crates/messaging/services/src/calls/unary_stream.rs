//! The answers of a streamed call, for clients of protocols that have no call frames.

use bytes::{Bytes, BytesMut};
use sinew_core::Reservation;
use sinew_wire::call::{CallFrame, DataFlags, Status};

use crate::calls::replies::OUT_OF_MEMORY;
use crate::calls::unary::{OpenCall, UnaryCaller, UnaryOptions, UnaryReply};

/// The answers of [`UnaryCaller::stream`]. The provider gets credit only for what is read here, so a slow reader holds
/// it back. Dropping this cancels the call.
#[derive(Debug)]
pub struct StreamedAnswers {
    /// After the end of the call, its reply.
    call: Result<OpenCall, UnaryReply>,
    /// The received part of the current item.
    item: BytesMut,
    /// Charges `item` to the memory budget.
    memory: Option<Reservation>,
    max_item_bytes: usize,
}

impl UnaryCaller {
    /// As [`UnaryCaller::call_with`], but asks for a stream of items. The limit on the result applies to each item.
    ///
    /// With [`Strategy::All`](sinew_wire::call::Strategy::All), each item is a
    /// [`GatheredItem`](sinew_wire::call::GatheredItem).
    pub fn stream(&self, name: &str, options: &UnaryOptions<'_>, body: &[u8]) -> StreamedAnswers {
        StreamedAnswers {
            call: self.open_stream(name, options, body).map_err(UnaryReply::refused),
            item: BytesMut::new(),
            memory: self.router.budget.try_reserve(0),
            max_item_bytes: self.max_reply_bytes,
        }
    }
}

impl StreamedAnswers {
    /// Returns the next item. Cancel safe.
    ///
    /// # Errors
    /// The call has ended with this reply. A result in a successful reply has already been returned as the last item.
    pub async fn next(&mut self) -> Result<Bytes, UnaryReply> {
        loop {
            let frame = match &mut self.call {
                Ok(call) => call.next_frame().await,
                Err(reply) => return Err(reply.clone()),
            };

            match self.handle(&frame) {
                Ok(Some(item)) => return Ok(item),
                Ok(None) => {}
                Err(text) => self.call = Err(UnaryReply::failure(Status::Unknown, text)),
            }
        }
    }

    /// Returns an item if the frame completes one.
    fn handle(&mut self, frame: &[u8]) -> Result<Option<Bytes>, String> {
        let is_whole = match CallFrame::decode(frame).map_err(|error| error.to_string())? {
            CallFrame::Data(data) => {
                self.extend(data.body)?;
                self.call.iter().try_for_each(|call| call.grant(data.body.len()))?;
                data.flags.contains(DataFlags::END_ITEM)
            }
            CallFrame::Reply(reply) if reply.status == Status::Ok => {
                self.extend(reply.body)?;
                self.call = Err(UnaryReply::new(&reply, Bytes::new()));
                !self.item.is_empty()
            }
            CallFrame::Reply(reply) => {
                // A long error body begins in data frames.
                if reply.status != Status::Application {
                    self.item.clear();
                }
                self.item.extend_from_slice(reply.body);
                self.call = Err(UnaryReply::new(&reply, self.item.split().freeze()));
                false
            }
            _ => false,
        };
        Ok(is_whole.then(|| std::mem::take(&mut self.item).freeze()))
    }

    fn extend(&mut self, part: &[u8]) -> Result<(), String> {
        let len = self.item.len() + part.len();
        if len > self.max_item_bytes {
            return Err(format!("an item is larger than the limit of {} bytes", self.max_item_bytes));
        }
        if !self.memory.as_mut().is_some_and(|memory| memory.resize(len)) {
            return Err(OUT_OF_MEMORY.to_owned());
        }

        self.item.extend_from_slice(part);
        Ok(())
    }
}
