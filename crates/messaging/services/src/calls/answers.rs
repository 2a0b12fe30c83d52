//! Collects the answers of a call that goes to all providers.

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};
use sinew_core::Reservation;
use sinew_wire::arrays::Payload;
use sinew_wire::call::{DataFlags, GatheredItem, Reply, Status};
use sinew_wire::{Mark, PeerId};

use crate::calls::conversion::MAX_BYTES;
use crate::calls::id::CallId;
use crate::calls::replies::{not_acceptable, unconverted_text};

#[derive(Debug)]
pub(crate) struct Gather {
    pub(crate) children: Vec<Child>,
    /// Providers that have not answered yet.
    unanswered: usize,
    /// Set while more providers may be added, because some members have yet to list theirs.
    is_growing: bool,
    /// The call ends after this many results. 0 waits for all.
    enough: usize,
    results: usize,
    /// Unless this is set, the caller gets arrays as JSON.
    reads_arrays: bool,
    /// Encoded answers that wait for the caller's credit, each with the mark of its result.
    items: VecDeque<(Bytes, Option<Mark>)>,
    /// Charges the buffered answers to the memory budget.
    pub(crate) memory: Reservation,
}

/// One of the providers that were called.
#[derive(Debug)]
pub(crate) struct Child {
    /// The child call, or `None` once it has ended.
    pub(crate) call: Option<CallId>,
    pub(crate) node: PeerId,
    pub(crate) provider: PeerId,
    /// `None` if the node stands for its providers, or if the caller cannot read an instance.
    pub(crate) instance: Option<u64>,
    /// The data frames of its answer so far.
    pub(crate) parts: BytesMut,
}

impl Gather {
    pub(crate) const fn new(enough: usize, reads_arrays: bool, memory: Reservation) -> Self {
        Self {
            children: Vec::new(),
            unanswered: 0,
            is_growing: true,
            enough,
            results: 0,
            reads_arrays,
            items: VecDeque::new(),
            memory,
        }
    }

    /// Adds providers, and returns the index of the first one.
    pub(crate) fn grow(&mut self, children: impl Iterator<Item = Child>, may_grow_again: bool) -> usize {
        let first = self.children.len();
        self.children.extend(children);
        self.unanswered += self.children.len() - first;
        self.is_growing = may_grow_again;
        first
    }

    /// The child calls that are still open.
    pub(crate) fn open_children(&self) -> impl Iterator<Item = CallId> {
        self.children.iter().filter_map(|children| children.call)
    }

    pub(crate) fn is_done(&self) -> bool {
        let has_all = self.unanswered == 0 && !self.is_growing;
        self.items.is_empty() && (has_all || (self.enough > 0 && self.results >= self.enough))
    }

    /// The next part of the answers, of at most `most` bytes.
    pub(crate) fn next_part(&self, most: usize) -> Option<(DataFlags, Bytes)> {
        let (item, mark) = self.items.front().filter(|_| most > 0)?;
        let flags = if item.len() <= most { DataFlags::END_ITEM.marked(*mark) } else { DataFlags::default() };
        Some((flags, item.slice(..item.len().min(most))))
    }

    /// Removes that part.
    pub(crate) fn sent(&mut self, bytes: usize) {
        self.memory.resize(self.memory.bytes().saturating_sub(bytes));
        match self.items.front_mut() {
            Some((item, _)) if bytes < item.len() => item.advance(bytes),
            _ => _ = self.items.pop_front(),
        }
    }

    /// Queues an answer for the caller. If there is no memory for its body, the status `Unknown` is queued instead.
    pub(crate) fn add(&mut self, index: usize, reply: &Reply<'_>) {
        let Some(children) = self.children.get_mut(index) else { return };
        children.call = None;
        self.unanswered = self.unanswered.saturating_sub(1);
        let mut parts = std::mem::take(&mut children.parts);
        let held = self.memory.bytes().saturating_sub(parts.len());
        let is_result = matches!(reply.status, Status::Ok | Status::Application);
        if !is_result {
            parts.clear();
        }

        let converted;
        let mut mark = Mark::of(reply.headers);
        let mut reply = *reply;
        if mark == Some(Mark::Arrays) && !self.reads_arrays {
            parts.extend_from_slice(reply.body);
            converted = as_json(&std::mem::take(&mut parts));
            (mark, reply) = match &converted {
                Ok((form, json)) => (*form, Reply { body: json, ..reply }),
                Err(text) => (None, not_acceptable(text)),
            };
        }

        let bytes =
            GatheredItem::HEAD_LEN + children.instance.map_or(0, |_| size_of::<u64>()) + parts.len() + reply.body.len();
        self.memory.resize(held);
        let fits = self.memory.resize(held + bytes);
        let (status, code) = if fits { (reply.status, reply.code) } else { (Status::Unknown, 0) };
        self.results += usize::from(is_result && fits);
        let mut item = BytesMut::with_capacity(bytes);
        let Child { node, provider, instance, .. } = *children;
        GatheredItem { node, provider, instance, status, code, body: &[] }.encode(&mut item);
        if fits {
            item.extend_from_slice(&parts);
            item.extend_from_slice(reply.body);
        }
        self.items.push_back((item.freeze(), mark));
    }
}

/// The mark and the JSON of a result with arrays, or the text of its failure.
fn as_json(result: &[u8]) -> Result<(Option<Mark>, Vec<u8>), String> {
    let converted = Payload::parse(result).and_then(|payload| Ok((payload.form(), payload.to_json(MAX_BYTES)?)));
    converted.map_err(|error| unconverted_text("caller", error))
}
