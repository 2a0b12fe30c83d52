//! Messages and jobs as JSON, for HTTP and the command line.

use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
pub use sinew_survey::json::{Message, Payload, Values, headers};
use sinew_wire::stream::{JobInfo, ScheduleInfo};

/// An unfinished message of a consumer.
pub fn job(job: &JobInfo) -> Value {
    json!({
        "seq": job.seq,
        "topic": job.topic,
        "key": job.key(),
        "state": job.state.to_string(),
        "attempts": job.attempts,
        "due": job.due_ms.map(time),
        "error": job.error,
    })
}

/// A schedule of a queue or a stream.
pub fn schedule(schedule: &ScheduleInfo) -> Value {
    let mut shown = json!({
        "name": schedule.name,
        "topic": schedule.topic,
        "every_ms": schedule.every_ms,
        "cron": schedule.cron,
        "time_zone": schedule.time_zone,
        "next": time(schedule.next_ms),
        "paused": schedule.is_paused(),
    });
    if let Some(reason) = schedule.pause_reason() {
        shown["pause_reason"] = reason.into();
    }
    if schedule.owner_known {
        shown["owner"] = json!(schedule.owner);
    }

    match schedule.payload.as_deref().map(Payload::of) {
        Some(Payload::Text(text)) => shown["payload"] = text.into(),
        Some(Payload::Bytes(encoded)) => shown["payload_b64"] = encoded.into(),
        None => {}
    }
    shown
}

/// RFC 3339.
pub fn time(unix_ms: u64) -> String {
    const END_OF_9999_MS: u64 = 253_402_300_799_999;
    let time = SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms.min(END_OF_9999_MS));
    humantime::format_rfc3339_millis(time).to_string()
}
