//! The tag in which a node tells the others what its loss would mean, and how it is reached.

use crate::knowledge::{KeyStorage, Traits};
use crate::record::NodeInfo;
use crate::tags::{self, Tags};

/// Its value is a list of the words below, each followed by a comma.
pub const TAG: &str = "traits";

/// The node keeps its identity when it restarts.
pub const SAVED_KEY: &str = "saved-key,";
/// Only the program that embeds the node uses it.
pub const OWN_CLIENTS: &str = "own-clients,";
/// The node has lost half of its realm.
pub const CUT_OFF: &str = "cut-off,";
/// The node is stopping for good, so that no change of the access list has to reach it.
pub const RETIRED: &str = "retired,";
/// The node has `mesh.relay_server`.
pub const RELAY: &str = "relay,";
/// The node is behind a NAT, and can be dialled through it.
pub const PUBLIC: &str = "public,";

/// The node's link is thin, so that dials and probes of it need more time.
pub const THIN: &str = "thin,";

/// The tag of a node whose key ends with its process. Only nodes with an access list set it.
pub const UNSAVED_TAG: &str = "unsaved";

/// Adds or removes a word. Returns whether the tag has changed.
pub fn set(tags: &mut Tags, word: &str, is_set: bool) -> bool {
    let words = tags.entry(TAG).or_default();
    if words.contains(word) == is_set {
        return false;
    }

    *words = if is_set { format!("{words}{word}") } else { words.replace(word, "") };
    true
}

/// Whether a record has this word.
pub fn has(info: &NodeInfo, word: &str) -> bool {
    tags::get(info, TAG).is_some_and(|words| words.split_inclusive(',').any(|other| other == word))
}

/// What a record says of its node. `is_local` says whether that node runs on this host.
pub fn of(info: &NodeInfo, is_local: bool) -> Traits {
    let key = if has(info, SAVED_KEY) { KeyStorage::Saved } else { KeyStorage::Unsaved };

    Traits {
        name: tags::name(info).unwrap_or_default().to_owned(),
        key,
        has_only_own_clients: has(info, OWN_CLIENTS),
        is_cut_off: has(info, CUT_OFF),
        is_local,
    }
}
