//! Whether the messages of a node's clients get into their streams and files.

use sinew_observe::api::{Node, StoredTopics};

use super::report::{Finding, State};
use super::samples::Samples;

/// Writes that fail for less than this, as in an election, raise no alarm.
const FAILING_SECONDS: f64 = 9.0;

/// For this long after its start, a node warns of a file that it has had to mend.
const DAMAGE_SECONDS: u64 = 60;

/// The hint is no warning, because nothing is wrong until such a node starts empty and alone.
pub(super) fn held(topics: &StoredTopics) -> Option<Finding> {
    if let Some(cause) = &topics.unknown {
        let text = format!("acknowledgements are held until the stored topics are known: {cause}");
        return Some(Finding::new("stored_topics", State::Warning, text));
    }

    let hint = "set `store.expected = true`, so that this node waits for the store if it starts empty; if it has a join \
                file from `sinew realm new`, also write a new one: sinew invite --dir DIR";
    topics.needs_expected.then(|| Finding::new("stored_topics", State::Ok, hint))
}

pub(super) fn failing(samples: &Samples) -> Option<Finding> {
    let seconds = samples.value("sinew_store_failing_seconds").filter(|seconds| *seconds >= FAILING_SECONDS)?;
    let text = format!("writes have been failing for {seconds} s: see `sinew store` and `sinew stream ls`");
    Some(Finding::new("writes", State::Critical, text))
}

pub(super) fn unsaved_list(samples: &Samples) -> Option<Finding> {
    samples.value("sinew_access_unsaved").filter(|unsaved| *unsaved > 0.0)?;
    let text =
        "the access list cannot be saved, so a restart may admit a revoked login: give the node a data directory";
    Some(Finding::new("access_list", State::Warning, text))
}

pub(super) fn lost(samples: &Samples) -> Option<Finding> {
    samples.value("sinew_not_stored_recently").filter(|flag| *flag > 0.0)?;

    let reasons = samples.rows("sinew_not_stored_total", "reason").filter(|(_, count)| *count > 0.0);
    let counts: Vec<_> = reasons.map(|(reason, count)| format!("{count} {reason}")).collect();
    let text = format!("messages were not stored within the last minute (since the start: {})", counts.join(", "));
    Some(Finding::new("not_stored", State::Warning, text))
}

pub(super) fn damaged_files(samples: &Samples, node: &Node) -> Option<Finding> {
    node.uptime_seconds.filter(|seconds| *seconds < DAMAGE_SECONDS)?;

    let files = [("sinew_retained_file_damaged", "retained values"), ("sinew_mqtt_file_damaged", "MQTT sessions")];
    let damaged = files.into_iter().filter(|(metric, _)| samples.value(metric) > Some(0.0));
    let names: Vec<_> = damaged.map(|(_, name)| name).collect();
    let text = format!("the saved {} were damaged, and some may be lost: see the log", names.join(" and "));
    (!names.is_empty()).then(|| Finding::new("files", State::Warning, text))
}
