//! Whether the lines for identity providers admit their users, and nobody else.

use super::report::{Finding, State};
use super::samples::Samples;

pub(super) fn without_keys(samples: &Samples) -> Option<Finding> {
    let lines = lines(samples, "sinew_access_issuer_without_keys")?;
    let text = format!("the node has no keys for {lines}, so those tokens are refused: see its log");
    Some(Finding::new("issuer_keys", State::Critical, text))
}

pub(super) fn without_condition(samples: &Samples) -> Option<Finding> {
    let lines = lines(samples, "sinew_access_issuer_without_condition")?;
    let text = format!("every customer of a shared issuer can log in by {lines}: add `require` with `sinew acl edit`");
    Some(Finding::new("shared_issuers", State::Warning, text))
}

fn lines(samples: &Samples, metric: &str) -> Option<String> {
    let lines: Vec<_> = samples.rows(metric, "issuer").map(|(name, _)| format!("issuers.{name}")).collect();
    (!lines.is_empty()).then(|| lines.join(", "))
}
