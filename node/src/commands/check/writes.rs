//! Whether the messages of a node's clients get into their streams.

use super::report::{Finding, State};
use super::samples::Samples;

/// Writes that fail for less than this, as in an election, raise no alarm.
const FAILING_SECONDS: f64 = 9.0;

pub(super) fn failing(samples: &Samples<'_>) -> Option<Finding> {
    let seconds = samples.value("sinew_store_failing_seconds").filter(|seconds| *seconds >= FAILING_SECONDS)?;
    let text = format!("writes have been failing for {seconds} s: see `sinew store` and `sinew stream ls`");
    Some(Finding::new("writes", State::Critical, text))
}

pub(super) fn lost(samples: &Samples<'_>) -> Option<Finding> {
    samples.value("sinew_not_stored_recently").filter(|flag| *flag > 0.0)?;

    let reasons = samples.rows("sinew_not_stored_total", "reason").filter(|(_, count)| *count > 0.0);
    let counts: Vec<_> = reasons.map(|(reason, count)| format!("{count} {reason}")).collect();
    let text = format!("messages were not stored within the last minute (since the start: {})", counts.join(", "));
    Some(Finding::new("not_stored", State::Warning, text))
}
