//! The operations on leases. Format 7 of the log has added them.

use super::request::{ConsumerRef, Operation, Verdict};

/// The workers from this number on deliver to clients of JetStream, which are told no timeout.
pub const JETSTREAM_WORKERS: u64 = u64::MAX << 40;

/// Whether the topic is that of a job in this queue.
pub fn is_job_of(queue: &str, topic: &str) -> bool {
    topic.strip_prefix("$queue.").and_then(|rest| rest.split('.').next()) == Some(queue)
}

impl Operation {
    /// A verdict on messages that were all in this attempt. A final one counts for any attempt.
    pub fn verdict(
        consumer: ConsumerRef,
        worker: u64,
        attempt: u32,
        verdict: Verdict,
        ranges: Vec<(u64, u64)>,
    ) -> Self {
        if verdict.is_final() {
            Self::Ack { consumer, worker, verdict, ranges }
        } else {
            Self::Report { consumer, worker, attempt, verdict, ranges, error: String::new() }
        }
    }

    /// Whether it ends deliveries, so that losing it would repeat a job or cost it an attempt.
    pub fn settles(&self) -> bool {
        match self {
            Self::Ack { verdict, .. } | Self::Fail { verdict, .. } | Self::Report { verdict, .. } => {
                *verdict != Verdict::Progress
            }
            Self::Return { .. } | Self::Undo { .. } => true,
            _ => false,
        }
    }
}

impl Verdict {
    /// Whether the message is not delivered again.
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Done | Self::Dead)
    }
}
