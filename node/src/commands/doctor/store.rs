//! Checks the node's replica, as its readiness report describes it.

use serde_json::Value;

use super::report::Line;
use crate::human;

/// `None` for a node without a replica.
pub(super) fn line(readiness: &Value) -> Option<Line> {
    let store = &readiness["store"];
    let free = human::bytes(store["free_bytes"].as_f64()?);
    let advice = "`sinew store` lists the replicas";
    Some(match (store["problem"].as_str(), store["replicas_behind"].as_u64()?) {
        (Some(problem), _) => Line::failed("store", problem, advice),
        (None, 0) => Line::passed("store", format!("messages can be stored; {free} free on this disk")),
        (None, behind) => Line::failed("store", format!("replicas down or behind: {behind}"), advice),
    })
}
