//! Collects the pieces of the runs that another node has begun to send.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use sinew_core::{Budget, Reservation};
use sinew_wire::forward::{Flags, ForwardHeader};
use sinew_wire::piece::PieceHeader;
use sinew_wire::{MAX_RUN_MESSAGES, Refusal, entry};

/// The unfinished runs of one node, by slot. [`PieceHeader::decode`] bounds their number and size.
#[derive(Debug, Default)]
pub(crate) struct Reassembly(BTreeMap<u8, Partial>);

#[derive(Debug)]
struct Partial {
    total: u32,
    received: u32,
    /// `None` if there was no memory for the run. Its pieces are then only counted.
    buffer: Option<(Vec<u8>, Reservation)>,
}

impl Reassembly {
    /// Fails unless the piece begins or continues a run.
    pub(crate) fn add(&mut self, header: PieceHeader, data: &[u8], budget: &Arc<Budget>) -> Result<(), Refusal> {
        let PieceHeader { slot, total, offset } = header;
        if offset == 0 {
            self.0.remove(&slot);
            if total == 0 {
                return Ok(());
            }
            let buffer = self.allocate(total as usize, budget);
            self.0.insert(slot, Partial { total, received: 0, buffer });
        }

        let partial = self.0.get_mut(&slot).filter(|partial| partial.total == total && partial.received == offset);
        let partial = partial.ok_or_else(|| Refusal::Protocol("a piece does not continue its run".to_owned()))?;
        partial.received += data.len() as u32;
        if let Some((buffer, _)) = &mut partial.buffer {
            buffer.extend_from_slice(data);
        }
        Ok(())
    }

    /// Like a queue, the buffers grow only while they are smaller than the free memory.
    fn allocate(&self, bytes: usize, budget: &Arc<Budget>) -> Option<(Vec<u8>, Reservation)> {
        let held: usize = self.0.values().filter_map(|partial| Some(partial.buffer.as_ref()?.1.bytes())).sum();
        if held > budget.free() {
            return None;
        }
        budget.try_reserve(bytes).map(|memory| (Vec::with_capacity(bytes), memory))
    }

    /// Turns a forward frame with [`Flags::IN_PIECES`] into the whole frame. Fails if pieces are missing.
    ///
    /// Returns `false` if there was no memory for the run. The frame then has as many empty messages, so that the
    /// caller can drop and report them like any other run without memory.
    pub(crate) fn complete(&mut self, header: &mut ForwardHeader<'_>, body: &mut Bytes) -> Result<bool, Refusal> {
        let is_complete = |partial: &Partial| {
            partial.received == partial.total
                && (header.flags.contains(Flags::PACKED) || partial.total == header.entries_len)
                && header.messages as usize <= MAX_RUN_MESSAGES
        };
        let partial = body.first().and_then(|slot| self.0.remove(slot)).filter(is_complete);
        let partial = partial.ok_or_else(|| Refusal::Protocol("a run does not match its pieces".to_owned()))?;

        if let Some((buffer, _)) = partial.buffer {
            *body = buffer.into();
            return Ok(true);
        }

        *body = vec![0; header.messages as usize * entry::FIXED_LEN].into();
        header.flags = header.flags.without(Flags::PACKED);
        header.entries_len = body.len() as u32;
        // With its stamp, an empty message would delete the retained value.
        header.stamp = 0;
        Ok(false)
    }
}
