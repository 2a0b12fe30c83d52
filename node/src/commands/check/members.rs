//! The members that the node misses.

use serde_json::Value;

use super::report::{Finding, State};
use crate::human::node_name;

/// More would not fit into a status line.
const MAX_NAMES: usize = 10;

/// A warning only while the node is cut off. The larger side of a realm works, and a device may be off for good reason.
pub(super) fn missing(node: &Value) -> Option<Finding> {
    let mut names: Vec<_> = node["mesh"]["missing"].as_array()?.iter().map(node_name).collect();
    let is_cut_off = node["mesh"]["cut_off"] == true;
    let cut_off = "this node has lost half of its realm or more, so its views are incomplete";
    if names.is_empty() {
        return is_cut_off.then(|| Finding::new("missing", State::Warning, cut_off));
    }

    names.sort();
    names.dedup();
    let rest = names.split_off(names.len().min(MAX_NAMES));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    let missing = format!("missing: {}{more} (if a node is gone for good: `sinew forget NODE`)", names.join(", "));

    Some(match is_cut_off {
        true => Finding::new("missing", State::Warning, format!("{cut_off}, {missing}")),
        false => Finding::new("missing", State::Ok, missing),
    })
}
