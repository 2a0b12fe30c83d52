//! The members that the node misses.

use sinew_observe::api::Mesh;

use super::report::{Finding, State};
use crate::human::node_name;

/// More would not fit into a status line.
const MAX_NAMES: usize = 10;

/// A warning only while the node is cut off. The larger side of a realm works, and a device may be off for good reason.
pub(super) fn missing(mesh: &Mesh) -> Option<Finding> {
    let mut names: Vec<_> = mesh.missing.iter().map(|member| node_name(&member.id)).collect();
    let cut_off = "this node has lost half of its realm or more, so its views are incomplete";
    if names.is_empty() {
        return mesh.cut_off.then(|| Finding::new("missing", State::Warning, cut_off));
    }

    names.sort();
    names.dedup();
    let rest = names.split_off(names.len().min(MAX_NAMES));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    let missing = format!("missing: {}{more} (if a node is gone for good: `sinew forget NODE`)", names.join(", "));

    Some(match mesh.cut_off {
        true => Finding::new("missing", State::Warning, format!("{cut_off}, {missing}")),
        false => Finding::new("missing", State::Ok, missing),
    })
}
