//! `sinew queue schedule`, `schedules` and `unschedule`.

use std::time::Duration;

use anyhow::Result;
use serde_json::{Value, json};
use sinew_client::Client;
use sinew_client::streams::{Rejection, ScheduleInfo, Scheduling, StreamError, StreamKind};

use super::session::open_queue;
use crate::cli::Schedule;
use crate::commands::payload;
use crate::commands::table::Listing;
use crate::exit::{Code, failure};
use crate::human::clean;
use crate::output::Output;

/// The characters of a payload that the table shows.
const PREVIEW: usize = 32;

pub(super) async fn set(client: &Client, flags: &Schedule, output: Output) -> Result<()> {
    let Schedule { queue, schedule: name, .. } = flags;
    let job = payload::read(flags.payload.as_deref(), None).await?;

    let find =
        async || client.stream(queue).schedules().await.into_iter().flatten().find(|stored| stored.name == *name);
    let scheduling = open_queue(client, queue, output).await?.schedule(name, job);
    let replaced = find().await;

    let scheduling = flags.every.into_iter().fold(scheduling, Scheduling::every);
    let scheduling = flags.cron.iter().fold(scheduling, Scheduling::cron);
    let scheduling = flags.time_zone.iter().fold(scheduling, Scheduling::time_zone);
    flags.key.iter().fold(scheduling, Scheduling::key).await?;

    // The next tick shows a mistaken pattern or zone at once. The schedule is stored even if this read fails.
    let stored = find().await;
    let next = stored.as_ref().map(next_tick);
    let json = json!({ "event": "scheduled", "queue": queue, "name": name, "next": next });
    let text = next.map(|next| format!(", next at {next}")).unwrap_or_default();
    output.result(&json, format_args!("{queue}: scheduled {name}{text}"))?;

    if let Some((replaced, stored)) = replaced.zip(stored) {
        warn_of_losses(&replaced, &stored, output);
    }
    Ok(())
}

/// Somebody who takes over a schedule may not know what its owner had set.
fn warn_of_losses(replaced: &ScheduleInfo, stored: &ScheduleInfo, output: Output) {
    let Some(former_owner) = replaced.owner.as_deref().map(clean) else { return };

    if stored.owner.is_none() {
        output.say_always(format_args!(
            "the schedule belonged to {former_owner}, and now has no owner, so no revocation can pause it; to give it \
             an owner, set it again with a login"
        ));
    }
    if replaced.is_paused() && (&replaced.payload, &replaced.topic) != (&stored.payload, &stored.topic) {
        let payload = clean(&String::from_utf8_lossy(replaced.payload.as_deref().unwrap_or_default()));
        let topic = clean(&replaced.topic);
        output.say_always(format_args!(
            "the schedule now adds other jobs than before its pause; {former_owner} had set the payload {payload:?} on {topic}"
        ));
    }
}

pub(super) async fn remove(client: &Client, queue: &str, name: &str, output: Output) -> Result<()> {
    if !client.stream(queue).unschedule(name).await? {
        return Err(failure(Code::NobodyThere, format!("{queue} has no schedule named {name}")));
    }

    let json = json!({ "event": "unscheduled", "queue": queue, "name": name });
    Ok(output.result(&json, format_args!("{queue}: unscheduled {name}"))?)
}

pub(super) async fn list(client: &Client, queue: Option<String>, output: Output) -> Result<()> {
    let lists_all = queue.is_none();
    let mut queues = Vec::from_iter(queue);
    if lists_all {
        let all = client.current_streams(None).await?.into_iter().map(|info| info.config);
        queues.extend(all.filter(|config| config.kind != StreamKind::Bucket).map(|config| config.name));
    }

    let mut rows = Vec::new();
    for queue in &queues {
        let schedules = match client.stream(queue).schedules().await {
            // A login also sees the queues that it may only push to.
            Err(StreamError::Rejected(Rejection::Denied(_))) if lists_all => continue,
            schedules => schedules?,
        };
        rows.extend(schedules.into_iter().map(|schedule| (queue, schedule)));
    }

    let listing = Listing { head: ["QUEUE", "NAME", "WHEN", "NEXT", "ADDS", "OWNER"], nothing: "no schedules" };
    Ok(listing.print(output, rows, |(queue, row)| json_of(queue, row), |(queue, row)| cells_of(queue, row))?)
}

fn json_of(queue: &str, schedule: &ScheduleInfo) -> Value {
    let mut json = sinew_protocols::json::schedule(schedule);
    json["queue"] = queue.into();
    json
}

fn cells_of(queue: &str, schedule: &ScheduleInfo) -> [String; 6] {
    let when = match (schedule.every_ms, &schedule.cron, &schedule.time_zone) {
        (Some(ms), ..) => format!("every {}", humantime::format_duration(Duration::from_millis(ms))),
        (_, Some(pattern), Some(zone)) => format!("{pattern} ({zone})"),
        _ => "once".to_owned(),
    };
    let adds = match &schedule.payload {
        Some(payload) => String::from_utf8_lossy(payload).chars().take(PREVIEW).collect(),
        None => schedule.topic.clone(),
    };
    let next = schedule.pause_reason().map_or_else(|| next_tick(schedule), |reason| format!("paused ({reason})"));
    let owner = schedule.owner.as_deref().unwrap_or("-");
    [queue.to_owned(), schedule.name.clone(), when, next, adds, owner.to_owned()]
}

fn next_tick(schedule: &ScheduleInfo) -> String {
    sinew_protocols::json::time(schedule.next_ms)
}
