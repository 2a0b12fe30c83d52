//! Checks the realm's store, as the node's readiness report describes it.

use sinew_observe::api::{Facts, MajoritySite};

use super::report::{Line, Verdict};
use crate::commands::store_health::warnings;
use crate::human;

/// Empty in a realm without a store.
pub(super) fn line(facts: &Facts) -> impl Iterator<Item = Line> {
    state(facts).into_iter().chain(facts.store().and_then(|store| uplink(store.majority_site.as_ref()?)))
}

fn uplink(site: &MajoritySite) -> Option<Line> {
    let detail = format!(
        "a majority of the replicas ({} of {}: {}) depends on the uplink of the site behind {}",
        site.nodes.len(),
        site.replicas?,
        site.nodes.join(", "),
        site.router?,
    );
    let mend =
        "if other sites need the store while that uplink is down, move replicas with `sinew store replace OLD NEW`";
    Some(Line { verdict: Verdict::Warning, ..Line::failed("store", detail, mend) })
}

fn state(facts: &Facts) -> Option<Line> {
    let problem = facts.store().and_then(|store| store.problem.clone());
    if let (Some(cause), None) = (facts.stored_topics.as_ref().and_then(|topics| topics.unknown.as_deref()), &problem) {
        return Some(Line::failed("store", "acknowledgements are held until the stored topics are known", cause));
    }

    let store = facts.store()?;
    let problems: Vec<_> = problem.into_iter().chain(warnings(store)).collect();
    if !problems.is_empty() {
        return Some(Line::failed("store", problems.join(", "), "`sinew store` lists the replicas"));
    }

    let free = store.free_bytes.map(|free| format!("; {} free on this disk", human::bytes(free as f64)));
    store.writable.map(|_| Line::passed("store", format!("messages can be stored{}", free.unwrap_or_default())))
}
