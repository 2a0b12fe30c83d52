//! Applies a node's events to a view, and carries the view over a reconnect.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use hashbrown::HashMap;
use sinew_topic::Topic;
use sinew_wire::entry::{self, EntryLimits};
use sinew_wire::view::{Presence, ViewEvent, ViewSource, ViewValue};
use sinew_wire::{MAX_HEADERS, MAX_LARGE_PAYLOAD, PeerId};

use crate::error::services::WatchError;
use crate::received::{Message, Run, RunData};
use crate::views::entries::{Entries, Entry, Key, ViewChange};
use crate::views::versions::Versions;

/// How long an instance stays after its connection has ended. A reconnect may take 5 s, and its gossip a little more.
const GRACE: Duration = Duration::from_secs(6);

/// A larger view ends with [`WatchError::TooLarge`].
const MAX_ENTRIES: usize = 100_000;
const MAX_BYTES: usize = 256 << 20;

/// A value, and when it expires.
type Expiring = (Entry, Option<Instant>);

/// The client's copy of what a view shows.
#[derive(Debug)]
pub(crate) struct LocalCopy {
    pub(crate) source: ViewSource,
    pub(crate) entries: Entries,
    /// The entries from before a reload that the node has not sent again. A node that is behind may have sent an older
    /// value instead, which is noted here until that node has the newer one.
    unconfirmed: HashMap<Key, Option<Expiring>>,
    /// The client may have lost the permission for those, so they do not wait for a complete list.
    pub(crate) may_be_denied: bool,
    /// The value whose parts are arriving.
    arriving: Option<(ViewValue, BytesMut)>,
    /// The lease and the version of the next instance.
    next_version: Option<(u32, u64)>,
    versions: Versions,
    /// Whether the first list has ended, or cannot come.
    pub(crate) is_open: bool,
    is_node_complete: bool,
    pub(crate) is_complete: bool,
    /// What the application was last told.
    was_complete: bool,
    pub(crate) ended: Option<WatchError>,
}

impl LocalCopy {
    pub(crate) fn new(source: ViewSource) -> Self {
        Self {
            source,
            entries: Entries::default(),
            unconfirmed: HashMap::new(),
            may_be_denied: false,
            arriving: None,
            next_version: None,
            versions: Versions::default(),
            is_open: false,
            is_node_complete: false,
            is_complete: false,
            was_complete: false,
            ended: None,
        }
    }

    const fn is_presence(&self) -> bool {
        matches!(self.source, ViewSource::Presence { .. })
    }

    /// Keeps the entries until a node has sent its list again.
    pub(crate) fn suspend(&mut self, now: Instant) {
        self.entries.expire(now);
        if self.is_presence() {
            self.entries.clear_deadlines();
        }

        self.unconfirmed = self.entries.iter().map(|(key, _)| (key.clone(), None)).collect();
        self.arriving = None;
        self.next_version = None;
        self.is_node_complete = false;
        self.is_complete = false;
    }

    /// A view that the node ends, as after a revocation, shows nothing more. Its last changes are the removals.
    pub(crate) fn end(&mut self, reason: WatchError) {
        if self.ended.is_none() && matches!(reason, WatchError::Refused(_)) {
            let keys: Vec<_> = self.entries.iter().map(|(key, _)| key.clone()).collect();
            keys.iter().for_each(|key| self.entries.set(key, None, None));
            (self.unconfirmed, self.arriving) = (HashMap::new(), None);
        }

        self.ended.get_or_insert(reason);
        self.is_complete = false;
    }

    /// Ends the first list, whose entries are no changes.
    fn open(&mut self) {
        if !std::mem::replace(&mut self.is_open, true) {
            self.entries.forget_changes();
            self.was_complete = self.is_complete;
        }
    }

    /// Fails if the node breaks the protocol.
    pub(crate) fn apply(&mut self, event: ViewEvent, now: Instant) -> Result<(), String> {
        match event {
            ViewEvent::Version { lease, version } => self.next_version = Some((lease, version)),
            ViewEvent::Instance(presence) => self.set_instance(presence),
            ViewEvent::Left { name, provider, instance, may_return } => {
                let key = self.key(&name, provider, instance);
                if may_return {
                    self.entries.remove_at(&key, Some(now + GRACE));
                } else {
                    self.entries.set(&key, None, None);
                }
            }
            ViewEvent::Value(value) => self.arriving = Some((value, BytesMut::new())),
            ViewEvent::Part(part) => self.add_part(&part, now)?,
            ViewEvent::Deleted { topic, time } => self.set_value(&(topic.into(), None), time, None),
            ViewEvent::State { is_complete } => self.set_state(is_complete, now),
        }

        self.is_complete = self.is_node_complete && self.unconfirmed.is_empty() && self.ended.is_none();
        if self.entries.len() > MAX_ENTRIES || self.entries.bytes() > MAX_BYTES {
            self.end(WatchError::TooLarge);
        }
        Ok(())
    }

    fn key(&self, name: &str, provider: PeerId, instance: u64) -> Key {
        let by_name = matches!(self.source, ViewSource::Presence { by_name: true, .. });
        (name.into(), (!by_name).then_some((provider, instance)))
    }

    fn set_instance(&mut self, presence: Presence) {
        let key = self.key(&presence.name, presence.provider, presence.instance);
        self.unconfirmed.remove(&key);

        let advance = |(lease, version)| self.versions.advance((presence.provider, presence.instance, lease), version);
        if self.next_version.take().is_none_or(advance) {
            self.entries.set(&key, Some(Entry::Instance(Arc::new(presence))), None);
        } else {
            // The node is behind, and will send the later state when it has caught up.
            self.entries.remove_at(&key, None);
        }
    }

    fn add_part(&mut self, part: &[u8], now: Instant) -> Result<(), String> {
        let (value, mut bytes) = self.arriving.take().ok_or("a part of a view's value came without the value")?;
        bytes.extend_from_slice(part);
        if bytes.len() > (value.len as usize).min(MAX_BYTES) {
            return Err("a view's value is longer than it says".to_owned());
        }
        if bytes.len() < value.len as usize {
            self.arriving = Some((value, bytes));
            return Ok(());
        }

        let entry = Entry::Value(message(&value, bytes)?, value.time);
        let until = now.checked_add(Duration::from_millis(value.ttl_ms)).filter(|_| value.ttl_ms > 0);
        self.set_value(&(value.topic.into(), None), value.time, Some((entry, until)));
        Ok(())
    }

    fn set_value(&mut self, key: &Key, time: u64, value: Option<Expiring>) {
        let is_older = matches!(self.entries.get(key), Some(Entry::Value(_, known)) if time != 0 && time < *known);
        let may_be_behind = is_older && (value.is_some() || !self.is_node_complete);
        if let Some(kept) = self.unconfirmed.get_mut(key).filter(|_| may_be_behind) {
            *kept = value;
            return;
        }

        self.unconfirmed.remove(key);
        let (entry, until) = value.unzip();
        self.entries.set(key, entry, until.flatten());
    }

    fn set_state(&mut self, is_complete: bool, now: Instant) {
        if std::mem::take(&mut self.may_be_denied) {
            for (key, _) in self.unconfirmed.extract_if(|_, sent_again| sent_again.is_none()) {
                self.entries.set(&key, None, None);
            }
        }

        if self.is_presence() {
            // These clients may be reconnecting too. They don't wait for a complete list, which a crash delays for long.
            for (key, _) in self.unconfirmed.drain() {
                self.entries.remove_at(&key, Some(now + GRACE));
            }
        } else if is_complete {
            // A value never goes back. The view stays incomplete until the node has the newer one.
            for (key, _) in self.unconfirmed.extract_if(|_, older| older.is_none()) {
                self.entries.set(&key, None, None);
            }
        }

        self.is_node_complete = is_complete;
        self.is_complete = is_complete && self.unconfirmed.is_empty();
        self.open();
    }

    /// A view says that it is incomplete before any change, and that it is complete only after the last one.
    pub(crate) fn next_change(&mut self) -> Option<ViewChange<Entry>> {
        let has_become_incomplete = self.was_complete && !self.is_complete && self.ended.is_none();
        if !has_become_incomplete && let Some(change) = self.entries.next_change() {
            return Some(change);
        }

        let has_changed = std::mem::replace(&mut self.was_complete, self.is_complete) != self.is_complete;
        (has_changed && self.ended.is_none()).then_some(ViewChange::Complete(self.is_complete))
    }
}

fn message(value: &ViewValue, entry: BytesMut) -> Result<Message, String> {
    let limits = EntryLimits { payload: MAX_LARGE_PAYLOAD, headers: MAX_HEADERS };
    let summary = entry::validate(&entry, &limits).map_err(|error| error.to_string())?;

    let data = RunData {
        topic: Topic::parse(&value.topic).map_err(|error| format!("invalid topic: {error}"))?,
        topics: None,
        publisher: value.publisher,
        instance: value.instance,
        first_seq: value.seq,
        retained: true,
        messages: 1,
        entries: entry.freeze(),
        ack: 0,
        link: 0,
        expiry: None,
    };
    let message = (summary.messages == 1).then(|| Run::new(Arc::new(data)).into_iter().next());
    message.flatten().ok_or_else(|| "a view's value is not one message".to_owned())
}

#[cfg(test)]
mod tests;
