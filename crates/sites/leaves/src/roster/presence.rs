//! Whether each leaf is up at any node of the realm.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Instant;

use sinew_access::name_token;
use sinew_peers::Tagged;
use sinew_pubsub::PubSub;
use sinew_topic::{LEAVES_PREFIX, Topic};
use sinew_uplink::State;
use sinew_wire::PeerId;

use super::book::LinkRow;

/// A leaf is down once this many rounds in a row have not found it. The news of its move to another node takes two.
const ROUNDS: u8 = 4;

/// The leaves that one node knows, and whether each is up there.
pub(super) type View = BTreeMap<String, bool>;

pub(super) fn view_of<'a>(known: impl Iterator<Item = &'a String>, sessions: &[LinkRow]) -> View {
    let mut view: View = known.map(|name| (name.clone(), false)).collect();
    let connected = sessions.iter().filter(|row| !row.is_uplink() && row.is(State::Up));
    view.extend(connected.map(|row| (row.name.clone(), true)));
    view
}

/// Tells the other nodes when to ask again.
pub(super) fn tag_of(view: &View) -> String {
    let mut hasher = DefaultHasher::new();
    view.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

struct Heard {
    tag: String,
    view: View,
}

#[derive(Default)]
struct Leaf {
    /// What was last published.
    is_up: Option<bool>,
    missed_rounds: u8,
}

/// The limits of the nodes' rosters bound it.
#[derive(Default)]
pub(super) struct Presence {
    others: HashMap<PeerId, Heard>,
    leaves: BTreeMap<String, Leaf>,
    published: u64,
}

impl Presence {
    /// Whether a node has to be asked for its view.
    pub(super) fn lacks(&self, node: &Tagged) -> bool {
        node.up && self.others.get(&node.peer).is_none_or(|heard| heard.tag != node.value)
    }

    pub(super) fn note(&mut self, node: PeerId, tag: String, view: View) {
        self.others.insert(node, Heard { tag, view });
    }

    /// Ends a round, and publishes what has changed. `all` is this node's own view.
    pub(super) fn publish(&mut self, mut all: View, nodes: &[Tagged], pubsub: &PubSub) {
        self.others.retain(|peer, _| nodes.iter().any(|node| node.peer == *peer));
        for node in nodes {
            for (name, is_up) in self.others.get(&node.peer).into_iter().flat_map(|heard| &heard.view) {
                *all.entry(name.clone()).or_default() |= *is_up && node.up;
            }
        }

        let mut publish = |name: &str, payload: &str| {
            let topic = name_token(name).and_then(|token| Topic::parse(&format!("{LEAVES_PREFIX}{token}")).ok());
            let Some(topic) = topic else {
                return tracing::warn!(leaf = name, "no topic can hold the name of this leaf");
            };

            self.published += 1;
            pubsub.set_own_value(&topic, payload.as_bytes(), self.published, Instant::now());
        };

        let mut before = std::mem::take(&mut self.leaves);
        for (name, is_up) in all {
            let mut leaf = before.remove(&name).unwrap_or_default();
            leaf.missed_rounds = if is_up { 0 } else { leaf.missed_rounds.saturating_add(1) };
            if (is_up || leaf.missed_rounds >= ROUNDS) && leaf.is_up.replace(is_up) != Some(is_up) {
                publish(&name, if is_up { "up" } else { "down" });
            }
            self.leaves.insert(name, leaf);
        }
        before.keys().for_each(|forgotten| publish(forgotten, ""));
    }

    /// What was last published.
    pub(super) fn leaves(&self) -> Vec<(String, bool)> {
        self.leaves.iter().filter_map(|(name, leaf)| Some((name.clone(), leaf.is_up?))).collect()
    }
}
