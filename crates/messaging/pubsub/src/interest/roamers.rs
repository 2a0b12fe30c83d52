//! Names the *roamers* among the subscribers of a pattern: the SDK clients that subscribe again when their node restarts
//! or drains.
//!
//! The names are announced as the queue groups of a [mark](crate::facts::Fact::Roamers). A roamer that a drain has sent
//! away has 0 members there.

use std::collections::BTreeMap;
use std::sync::Arc;

use sinew_wire::stable_hash;

use crate::reach::NodeInterest;
use crate::run::Origin;

/// Each change announces all names of its pattern. Beyond this many, a mark has only [`MANY`].
const MAX_NAMES: usize = 32;

/// Stands for roamers without names. Nobody can tell when they are back.
pub(crate) const MANY: &str = "many";

/// The same on every node that the client connects to.
pub(crate) fn client_tag(origin: &Origin) -> u64 {
    stable_hash(&[origin.peer.public_key(), &origin.instance.to_be_bytes()])
}

fn group_tag(group: &str) -> u32 {
    stable_hash(&[group.as_bytes()]) as u32
}

/// The tag of the queue group in a roamer's name, if the roamer is a member of one.
pub(crate) fn group_in(name: &str) -> Option<u32> {
    u32::from_str_radix(name.split_once('-')?.1, 16).ok()
}

/// Whether this group stands in for a roamer's group.
pub(crate) fn is_group(tag: u32, group: &str) -> bool {
    group_tag(sinew_core::share::name(group).unwrap_or(group)) == tag
}

/// The roamers of one pattern on this node.
#[derive(Debug, Default)]
pub(crate) struct Roamers {
    /// The number of subscriptions, by the tags of their client and their group.
    subscriptions: BTreeMap<(u64, Option<u32>), u32>,
    /// A drain has sent one away.
    pub(crate) has_departed: bool,
    is_changed: bool,
}

impl Roamers {
    pub(crate) fn add(&mut self, client: u64, group: Option<&str>) {
        *self.subscriptions.entry((client, group.map(group_tag))).or_default() += 1;
        self.is_changed = true;
    }

    /// A roamer that `is_sent_away` keeps its name.
    pub(crate) fn remove(&mut self, client: u64, group: Option<&str>, is_sent_away: bool) {
        let key = (client, group.map(group_tag));
        let Some(count) = self.subscriptions.get_mut(&key) else { return };
        *count -= 1;
        if *count == 0 && !is_sent_away {
            self.subscriptions.remove(&key);
        }

        self.has_departed |= is_sent_away;
        self.is_changed = true;
    }

    /// The value of the mark, if that may have changed since the last call. It is empty without roamers.
    pub(crate) fn take_change(&mut self) -> Option<NodeInterest> {
        if !std::mem::take(&mut self.is_changed) {
            return None;
        }

        let name = |(client, group): &(u64, Option<u32>)| -> Arc<str> {
            group.map_or_else(|| format!("{client:016x}"), |group| format!("{client:016x}-{group:08x}")).into()
        };
        let groups = match self.subscriptions.len() > MAX_NAMES {
            true => vec![(MANY.into(), (!self.has_departed).into())],
            false => self.subscriptions.iter().map(|(key, count)| (name(key), (*count).min(1))).collect(),
        };
        Some(NodeInterest { groups, ..NodeInterest::default() })
    }
}
