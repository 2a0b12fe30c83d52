//! Checks the realm's store, as the node's readiness report describes it.

use serde_json::Value;

use super::report::{Line, Verdict};
use crate::commands::store_health::warnings;
use crate::human;

/// Empty in a realm without a store.
pub(super) fn line(readiness: &Value) -> impl Iterator<Item = Line> {
    state(readiness).into_iter().chain(uplink(&readiness["store"]["majority_site"]))
}

fn uplink(site: &Value) -> Option<Line> {
    let nodes: Vec<_> = site["nodes"].as_array()?.iter().filter_map(Value::as_str).collect();
    let detail = format!(
        "a majority of the replicas ({} of {}: {}) depends on the uplink of the site behind {}",
        nodes.len(),
        site["replicas"],
        nodes.join(", "),
        site["router"].as_str()?,
    );
    let mend =
        "if other sites need the store while that uplink is down, move replicas with `sinew store replace OLD NEW`";
    Some(Line { verdict: Verdict::Warning, ..Line::failed("store", detail, mend) })
}

fn state(readiness: &Value) -> Option<Line> {
    if let Some(cause) =
        readiness["stored_topics"]["unknown"].as_str().filter(|_| readiness["store"]["problem"].is_null())
    {
        return Some(Line::failed("store", "acknowledgements are held until the stored topics are known", cause));
    }

    let store = readiness.get("store").filter(|store| store.is_object())?;
    let problems: Vec<_> = store["problem"].as_str().map(str::to_owned).into_iter().chain(warnings(store)).collect();
    if !problems.is_empty() {
        return Some(Line::failed("store", problems.join(", "), "`sinew store` lists the replicas"));
    }

    let free = store["free_bytes"].as_f64().map(|free| format!("; {} free on this disk", human::bytes(free)));
    Some(Line::passed("store", format!("messages can be stored{}", free.unwrap_or_default())))
}
