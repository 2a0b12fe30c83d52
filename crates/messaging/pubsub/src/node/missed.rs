//! Counts of dropped messages that another node has yet to learn of.

use std::time::Instant;

use hashbrown::HashMap;
use sinew_wire::MeshControl;

use crate::reach::{Listener, Recipients};

/// Maximum number of counts by listener and interest version. It exceeds the number of patterns a node may have.
const MAX_LISTENERS: usize = 131_072;

/// Messages dropped for another node and not reported to it yet.
///
/// They are counted by [`Listener`], because a node's patterns are bounded and topics are not.
#[derive(Debug, Default)]
pub(crate) struct MissedCounts {
    listeners: HashMap<(Listener, u64), u64>,
    /// The listeners that have a gap of unknown size. Each counts 0.
    uncounted: HashMap<(Listener, u64), u64>,
    /// The listeners that this node has learned of late, with the time of the last message before that.
    overlooked: HashMap<(Listener, u64), Instant>,
    /// Messages counted without a listener.
    unattributed: u64,
}

impl MissedCounts {
    pub(crate) fn add(&mut self, messages: u64, to: &Recipients) {
        for listener in &to.listeners {
            self.unattributed += count(&mut self.listeners, MAX_LISTENERS, (listener.clone(), to.known), messages);
        }
    }

    /// Counts messages whose topics are unknown, and with `None` their number too.
    pub(crate) fn add_for(&mut self, listener: Listener, known: u64, messages: Option<u64>) {
        let table = if messages.is_some() { &mut self.listeners } else { &mut self.uncounted };
        self.unattributed += count(table, MAX_LISTENERS, (listener, known), messages.unwrap_or(0));
    }

    pub(crate) fn add_overlooked(&mut self, listener: Listener, known: u64, at: Instant) {
        if self.overlooked.len() < MAX_LISTENERS {
            self.overlooked.insert((listener, known), at);
        } else {
            self.unattributed += 1;
        }
    }

    /// The patterns that have a count or a gap.
    pub(crate) fn patterns(&self) -> impl Iterator<Item = &str> {
        let listeners = self.listeners.keys().chain(self.uncounted.keys()).chain(self.overlooked.keys());
        listeners.map(|(listener, _)| listener.pattern.as_str())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.listeners.is_empty() && self.uncounted.is_empty() && self.overlooked.is_empty() && self.unattributed == 0
    }

    /// Removes up to `max` counts from each table and returns them as frames.
    pub(crate) fn take(&mut self, max: usize, now: Instant) -> Vec<MeshControl> {
        let mut frames = Vec::new();
        let uncounted = take_some(&mut self.uncounted, max);
        for ((Listener { pattern, group }, known), messages) in
            take_some(&mut self.listeners, max).into_iter().chain(uncounted)
        {
            let (pattern, group) = (pattern.as_str().to_owned(), group.map(|group| (*group).to_owned()));
            frames.push(MeshControl::MissedBy { pattern, group, messages, known });
        }
        let overlooked = take_some(&mut self.overlooked, max).into_iter();
        frames.extend(overlooked.map(|((listener, known), at)| MeshControl::Overlooked {
            pattern: listener.pattern.as_str().to_owned(),
            group: listener.group.as_deref().map(str::to_owned),
            age_us: now.saturating_duration_since(at).as_micros() as u64,
            known,
        }));
        let unattributed = std::mem::take(&mut self.unattributed);
        if unattributed > 0 {
            let (topic, groups) = (String::new(), Vec::new());
            frames.push(MeshControl::Missed { topic, messages: unattributed, direct: true, groups });
        }
        frames
    }
}

/// Adds to a count in a bounded table. Returns `messages` if the table is full, otherwise 0.
fn count<K: std::hash::Hash + Eq>(table: &mut HashMap<K, u64>, max: usize, key: K, messages: u64) -> u64 {
    if let Some(count) = table.get_mut(&key) {
        *count = count.saturating_add(messages);
    } else if table.len() < max {
        table.insert(key, messages);
    } else {
        return messages;
    }
    0
}

fn take_some<K: std::hash::Hash + Eq, V>(table: &mut HashMap<K, V>, max: usize) -> Vec<(K, V)> {
    if table.len() <= max {
        return std::mem::take(table).into_iter().collect();
    }
    table.extract_if(|_, _| true).take(max).collect()
}
