//! The unread messages of a subscription with the policy `latest`.
//!
//! The node can't replace a message that it has sent, so the client replaces it. Credit returns when a message arrives,
//! and not when it is read. So the newer messages keep coming however slow the reader is, and no read waits for a round
//! trip.
//!
//! A member of a queue group differs, because the node hands over all that follows the credited bytes when the member
//! leaves. So a member keeps the order of arrival, and returns credit only for what has left the front.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hashbrown::HashMap;
use sinew_topic::Topic;
use sinew_wire::entry::Entries;
use sinew_wire::{Control, Headers};

use crate::received::{InboxItem, RunData};

/// The reader is behind once an item has waited this long. Until then nothing is replaced, because a link delivers in
/// bursts, and a fast reader should lose nothing to that.
const BEHIND: Duration = Duration::from_millis(50);

/// Arrivals get no credit while the unread messages take more than this many windows.
const WINDOWS: u64 = 8;

/// A smaller message is copied, so that it does not keep a whole receive buffer alive.
const COPY_BYTES: usize = 64 << 10;

/// The topic and the header `key`.
type Key = (Topic, Box<[u8]>);

/// A queue in which a message replaces the unread one with the same key, once the reader is behind.
#[derive(Debug, Default)]
pub(crate) struct Latest {
    is_member: bool,
    /// The entry bytes beyond which the node gets no credit, and keeps further messages itself.
    capacity: u64,
    link: u64,
    unread: VecDeque<Unread>,
    /// Entry bytes in `unread`.
    bytes: u64,
    /// The place of the front item. Places are counted from the first item ever.
    front: u64,
    /// The place of the newest message of each key.
    places: HashMap<Key, u64>,
    /// The place after the last `Resumed`. No message may move ahead of that notice.
    resumed: u64,
    /// The count for the next `Lagged`, and the part of it that the node has yet to count.
    missed: u64,
    uncounted: u32,
    /// The reader has just got a `Lagged`. A message comes next, or a slow reader would get nothing but gaps.
    owes_message: bool,
    dues: Dues,
}

#[derive(Debug)]
struct Unread {
    item: InboxItem,
    key: Option<Key>,
    /// When the place was taken. A replacement does not change it.
    since: Instant,
}

/// What the client owes the node on the current link.
#[derive(Debug, Default)]
pub(crate) struct Dues {
    /// Entry bytes, apart from those that a member of a queue group has read.
    pub(crate) credit: u64,
    pub(crate) frames: Vec<Control>,
}

impl Latest {
    pub(crate) fn new(window: u64, is_member: bool) -> Self {
        Self { is_member, capacity: if is_member { window } else { window * WINDOWS }, ..Self::default() }
    }

    /// Whether a message is credited when it arrives, and so not when it is read.
    pub(crate) const fn credits_arrivals(&self) -> bool {
        !self.is_member
    }

    /// Each link brings a new window. So the oldest messages beyond the capacity become a gap.
    pub(crate) fn begin_link(&mut self, link: u64) {
        (self.link, self.dues) = (link, Dues::default());
        while self.is_full() {
            if let Some(InboxItem::Run(run)) = self.pop_front() {
                self.missed = self.missed.saturating_add(run.messages.into());
            }
        }
    }

    pub(crate) fn push(&mut self, item: InboxItem, now: Instant) {
        match item {
            InboxItem::Run(run) => self.push_run(run, now),
            InboxItem::Lagged(missed) => self.missed = self.missed.saturating_add(missed),
            InboxItem::Resumed if matches!(self.unread.back(), Some(Unread { item: InboxItem::Resumed, .. })) => {}
            InboxItem::Resumed => {
                self.append(InboxItem::Resumed, None, now);
                self.resumed = self.end();
            }
        }
    }

    pub(crate) fn pop(&mut self, now: Instant) -> Option<InboxItem> {
        self.skip_superseded(now);
        let is_notice_next = matches!(self.unread.front(), Some(Unread { item: InboxItem::Resumed, .. }));
        if self.missed == 0 || self.owes_message || is_notice_next {
            self.owes_message = false;
            return self.pop_front();
        }

        if self.uncounted > 0 {
            self.dues.frames.push(Control::Replaced { token: 0, messages: std::mem::take(&mut self.uncounted) });
        }
        self.owes_message = !self.unread.is_empty();
        Some(InboxItem::Lagged(std::mem::take(&mut self.missed)))
    }

    pub(crate) fn take_dues(&mut self) -> Dues {
        let is_withheld = self.credits_arrivals() && self.is_full();
        let credit = if is_withheld { 0 } else { std::mem::take(&mut self.dues.credit) };
        Dues { credit, frames: std::mem::take(&mut self.dues.frames) }
    }

    fn push_run(&mut self, run: Arc<RunData>, now: Instant) {
        if self.credits_arrivals() {
            self.dues.credit += run.entries.len() as u64;
        }

        // A token stands for its whole run. Under this policy, a node sends each acked message in a run of its own.
        if run.ack != 0 && run.messages > 1 {
            return self.append(InboxItem::Run(run), None, now);
        }
        for (key, single) in singles(&run) {
            self.insert(key, single, now);
        }
        self.skip_superseded(now);
    }

    /// A replacement keeps the place of the old message. At the back, a busy key would never get its turn.
    fn insert(&mut self, key: Key, single: RunData, now: Instant) {
        let may_replace = !self.is_member && self.is_behind(now);
        let Some(&place) = self.places.get(&key).filter(|place| may_replace && **place >= self.resumed) else {
            return self.append(InboxItem::Run(Arc::new(single)), Some(key), now);
        };

        let new = InboxItem::Run(Arc::new(single));
        self.bytes += bytes_of(&new);
        let old = std::mem::replace(&mut self.unread[(place - self.front) as usize].item, new);
        self.bytes -= bytes_of(&old);
        self.count_replaced(&old);
    }

    fn append(&mut self, item: InboxItem, key: Option<Key>, since: Instant) {
        if let Some(key) = &key {
            self.places.insert(key.clone(), self.end());
        }
        self.bytes += bytes_of(&item);
        self.unread.push_back(Unread { item, key, since });
    }

    /// If the reader is behind, drops the messages at the front whose key has a newer one further back.
    fn skip_superseded(&mut self, now: Instant) {
        if !self.is_behind(now) {
            return;
        }
        while self.unread.front().and_then(|front| self.places.get(front.key.as_ref()?)) > Some(&self.front)
            && let Some(old) = self.pop_front()
        {
            self.count_replaced(&old);
        }
    }

    fn pop_front(&mut self) -> Option<InboxItem> {
        let Unread { item, key, .. } = self.unread.pop_front()?;
        if let Some(key) = key.filter(|key| self.places.get(key) == Some(&self.front)) {
            self.places.remove(&key);
        }
        self.front += 1;
        self.bytes -= bytes_of(&item);
        Some(item)
    }

    fn count_replaced(&mut self, old: &InboxItem) {
        let InboxItem::Run(old) = old else { return };
        self.missed = self.missed.saturating_add(1);

        let is_of_this_link = old.link == self.link;
        if is_of_this_link && self.is_member {
            self.dues.credit += old.entries.len() as u64;
        }
        if is_of_this_link && old.ack != 0 {
            self.dues.frames.push(Control::Replaced { token: old.ack, messages: 1 });
        } else {
            self.uncounted = self.uncounted.saturating_add(1);
        }
    }

    /// Replacing also begins at half the capacity, because no newer message arrives once the credit has stopped.
    fn is_behind(&self, now: Instant) -> bool {
        self.bytes > self.capacity / 2 || self.unread.front().is_some_and(|front| now >= front.since + BEHIND)
    }

    /// A single message always fits, so that the next one can replace it.
    fn is_full(&self) -> bool {
        self.bytes > self.capacity && self.unread.len() > 1
    }

    fn end(&self) -> u64 {
        self.front + self.unread.len() as u64
    }
}

fn bytes_of(item: &InboxItem) -> u64 {
    if let InboxItem::Run(run) = item { run.entries.len() as u64 } else { 0 }
}

/// Each message of a run as a run of its own.
fn singles(run: &RunData) -> impl Iterator<Item = (Key, RunData)> {
    let mut offset = 0;
    Entries::new(&run.entries).enumerate().map(move |(index, (_, entry))| {
        let encoded = &run.entries[offset..offset + entry.encoded_len()];
        offset += encoded.len();
        let entries =
            if encoded.len() < COPY_BYTES { Bytes::copy_from_slice(encoded) } else { run.entries.slice_ref(encoded) };

        let topic = run.topics.as_ref().map_or_else(|| run.topic.clone(), |list| list.topic(index));
        let header = Headers::decode(entry.headers).ok().and_then(|headers| headers.get("key"));
        let key = (topic.clone(), Box::from(header.unwrap_or_default()));
        let first_seq = run.first_seq.wrapping_add(index as u64);
        (key, RunData { topic, topics: None, first_seq, messages: 1, entries, ..*run })
    })
}

#[cfg(test)]
mod tests;
