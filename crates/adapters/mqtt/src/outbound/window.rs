//! The messages of QoS 1 and 2 that the client has not fully acknowledged.

use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::sync::Arc;

use crate::message::Stored;

#[derive(Debug)]
pub(super) struct InFlight {
    pub(super) id: u16,
    /// The type of the packet that the client must send next.
    pub(super) awaits: u8,
    pub(super) confirm: Option<u64>,
    /// Only in a persistent session, and only until the PUBREC.
    pub(super) copy: Option<Arc<Stored>>,
    /// The ticket of a message that another member of its shared subscription can get.
    pub(super) share: Option<NonZeroU64>,
}

impl InFlight {
    fn bytes(&self) -> usize {
        self.copy.as_ref().map_or(0, |copy| copy.bytes())
    }
}

/// Messages in the order in which they were sent. Clients acknowledge in that order, so a search ends at the front.
#[derive(Debug, Default)]
pub(super) struct Window {
    messages: VecDeque<InFlight>,
    bytes: usize,
    last_id: u16,
    /// The identifiers that were in use when the numbering last wrapped around, in descending order.
    skipped: Vec<u16>,
}

impl Window {
    /// An empty window that continues after `last_id`, and will get these messages back.
    pub(super) fn after(last_id: u16, to_resend: &VecDeque<InFlight>) -> Self {
        let mut skipped: Vec<_> = to_resend.iter().map(|message| message.id).filter(|id| *id > last_id).collect();
        skipped.sort_unstable_by(|a, b| b.cmp(a));
        skipped.dedup();
        Self { last_id, skipped, ..Self::default() }
    }

    pub(super) const fn last_id(&self) -> u16 {
        self.last_id
    }

    pub(super) fn len(&self) -> usize {
        self.messages.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &InFlight> {
        self.messages.iter()
    }

    /// The caller must not change its copy.
    pub(super) fn last_mut(&mut self) -> Option<&mut InFlight> {
        self.messages.back_mut()
    }

    /// The bytes of all copies.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// A packet identifier that is not in use. One exists because the window is far smaller than their range.
    #[inline]
    pub(super) fn next_id(&mut self) -> u16 {
        loop {
            if self.last_id == u16::MAX {
                self.last_id = 0;
                self.skipped.extend(self.messages.iter().map(|message| message.id));
                self.skipped.sort_unstable_by(|a, b| b.cmp(a));
            }
            self.last_id += 1;
            if self.skipped.pop_if(|id| *id == self.last_id).is_none() {
                return self.last_id;
            }
        }
    }

    #[inline]
    pub(super) fn push(&mut self, message: InFlight) {
        self.bytes += message.bytes();
        self.messages.push_back(message);
    }

    /// Removes the message that awaits this packet.
    #[inline]
    pub(super) fn remove(&mut self, packet: u8, id: u16) -> Option<InFlight> {
        let index = self.messages.iter().position(|message| message.id == id && message.awaits == packet)?;
        self.messages.remove(index).inspect(|message| self.bytes -= message.bytes())
    }

    pub(super) fn take_all(&mut self) -> VecDeque<InFlight> {
        self.bytes = 0;
        std::mem::take(&mut self.messages)
    }
}
