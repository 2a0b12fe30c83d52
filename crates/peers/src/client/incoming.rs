use std::time::{Duration, Instant};

use sinew_pubsub::{Block, Publisher, RunLimits, Submission, Wants};
use sinew_wire::Refusal;
use sinew_wire::publish::{Flags, PublishHeader};

/// Deadline of an acknowledged publish that names none.
const DEFAULT_DEADLINE: Duration = Duration::from_secs(10);

/// Deadline of a report that names none. It tells who listens, and does not wait for a node that may be gone until the
/// realm is sure of that.
const REPORT_DEADLINE: Duration = Duration::from_secs(2);

/// Bounds that a publish frame is checked against.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    pub(crate) run: RunLimits,
    pub(crate) max_deadline: Duration,
}

/// Turns the body of a publish frame into a run that the service can take.
pub(crate) fn decode(body: &[u8], publisher: &Publisher, bounds: &Bounds, now: Instant) -> Result<Submission, Refusal> {
    let (header, bytes) = PublishHeader::decode(body)?;
    let topic = publisher.topic(header.topic).map_err(|error| Refusal::InvalidName(error.to_string()))?;
    if topic.is_reserved() {
        return Err(Refusal::Reserved);
    }
    let block = Block {
        bytes,
        packed: header.flags.contains(Flags::PACKED),
        entries_len: header.entries_len,
        messages: header.messages,
        first_seq: header.first_seq,
        ttl_ms: header.ttl_ms,
    };
    let run = publisher.read(topic, block, &bounds.run, now)?;
    let wants = wants(header.flags);
    Ok(Submission {
        run,
        wants,
        deadline: deadline(header.deadline_ms, wants).min(bounds.max_deadline),
        retain: header.flags.contains(Flags::RETAIN),
        require_subscribers: header.flags.contains(Flags::REQUIRE_SUBSCRIBERS),
    })
}

const fn wants(flags: Flags) -> Option<Wants> {
    if flags.contains(Flags::ACKED) {
        Some(Wants::Confirmed)
    } else if flags.contains(Flags::REPORT) || flags.contains(Flags::REQUIRE_SUBSCRIBERS) {
        Some(Wants::Queued)
    } else {
        None
    }
}

fn deadline(asked_ms: u32, wants: Option<Wants>) -> Duration {
    match (asked_ms, wants) {
        (0, Some(Wants::Queued)) => REPORT_DEADLINE,
        (0, _) => DEFAULT_DEADLINE,
        (asked, _) => Duration::from_millis(asked.into()),
    }
}
