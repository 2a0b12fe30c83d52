//! The members that the node misses.

use sinew_observe::api::Mesh;
use sinew_wire::TooOld;

use super::report::{Finding, State};
use crate::human::node_names;

/// A warning only while the node is cut off. The larger side of a realm works, and a device may be off for good reason.
pub(super) fn missing(mesh: &Mesh) -> Option<Finding> {
    let cut_off = "this node has lost half of its realm or more, so its views are incomplete";
    let Some(names) = node_names(mesh.missing.iter().filter(|member| !member.too_old).map(|member| &member.id)) else {
        return mesh.cut_off.then(|| Finding::new("missing", State::Warning, cut_off));
    };
    let missing = format!("missing: {names} (if a node is gone for good: `sinew forget NODE`)");

    Some(match mesh.cut_off {
        true => Finding::new("missing", State::Warning, format!("{cut_off}, {missing}")),
        false => Finding::new("missing", State::Ok, missing),
    })
}

/// These nodes are running, so the advice for missing nodes and replicas would mislead.
pub(super) fn too_old(mesh: &Mesh) -> Option<Finding> {
    let names = node_names(mesh.too_old())?;
    Some(Finding::new("releases", State::Warning, format!("refused: {names} ({TooOld})")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_that_is_too_old_gets_the_upgrade_step_and_no_advice_to_forget_it() {
        let members = json!([{ "name": "hall", "too_old": true }, { "name": "yard" }]);
        let mesh = serde_json::from_value(json!({ "missing": members })).unwrap();

        let refused = too_old(&mesh).unwrap();
        assert_eq!((refused.state, refused.detail), (State::Warning, format!("refused: hall ({TooOld})")));
        assert!(missing(&mesh).unwrap().detail.starts_with("missing: yard ("));
    }
}
