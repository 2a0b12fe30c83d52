//! The result line of `sinew pub`.

use serde::Serialize;
use sinew_client::Report;

use crate::cli::{Level, Publish};

/// The result of `pub`. It counts deliveries: messages times subscribers.
#[derive(Debug, Serialize)]
pub(super) struct Outcome<'a> {
    topic: &'a str,
    matched: u64,
    /// Confirmed (level acked), or queued for the subscriber (level fire).
    delivered: u64,
    dropped: u64,
    /// Deliveries with an unknown outcome. An unanswered message counts as one.
    #[serde(skip_serializing_if = "is_zero")]
    unknown: u64,
    #[serde(skip_serializing_if = "is_zero")]
    duplicates: u64,
    /// The nodes that cannot be reached, and had a matching subscriber.
    #[serde(skip_serializing_if = "is_zero")]
    unreachable: u64,
    /// Whether subscribers acknowledged the deliveries. Absent if there were none.
    #[serde(skip_serializing_if = "Option::is_none")]
    confirmed: Option<bool>,
}

fn is_zero(n: &u64) -> bool {
    *n == 0
}

impl<'a> Outcome<'a> {
    pub(super) fn of(publish: &'a Publish, total: &Report) -> Self {
        Self {
            topic: &publish.topic,
            matched: total.matched,
            delivered: total.delivered,
            dropped: total.dropped,
            unknown: total.unknown,
            duplicates: total.duplicates.into(),
            unreachable: total.unreachable.into(),
            confirmed: (total.delivered > 0).then_some(publish.level == Level::Acked),
        }
    }

    pub(super) fn words(&self) -> String {
        let Self { topic, matched, delivered, dropped, unknown, duplicates, unreachable, confirmed } = self;
        let mut words = format!("{topic}: {delivered} of {matched} delivered, {dropped} dropped");
        for (n, what) in [(unknown, "unknown"), (duplicates, "suppressed as duplicates")] {
            if *n > 0 {
                words.push_str(&format!(", {n} {what}"));
            }
        }
        if *unreachable > 0 {
            words.push_str(&format!(
                "; missing nodes with subscribers: {unreachable} (see `sinew check` and `sinew forget`)"
            ));
        }
        if *confirmed == Some(false) {
            words.push_str("; not confirmed (--level acked waits for that)");
        }
        words
    }
}
