//! `sinew queue jobs`, `order` and `dead`: where the jobs are, and why they have failed.

use std::time::{Duration, SystemTime};

use anyhow::Result;
use serde_json::json;
use sinew_client::Client;
use sinew_client::streams::{DEAD_LETTERS, JobState, OrderBy, ReadEvent, Start, StoredMessage};
use sinew_wire::Mark;
use sinew_wire::stream::{DEAD_PREFIX, check_name};

use crate::cli::ConsumerName;
use crate::commands::payload::arrays_as_json;
use crate::commands::subscribe::stored::print_json;
use crate::commands::table::Listing;
use crate::human::age;
use crate::output::Output;

/// The characters of a payload that a table shows.
const PREVIEW: usize = 32;

pub(super) async fn list(
    client: &Client,
    of: &ConsumerName,
    state: Option<JobState>,
    limit: usize,
    output: Output,
) -> Result<()> {
    let jobs = client.stream(&of.queue).consumer(&of.consumer).jobs(state, limit.saturating_add(1)).await?;

    let listing = Listing { head: ["JOB", "STATE", "ATTEMPTS", "DUE IN", "KEY", "LAST ERROR"], nothing: "no jobs" };
    listing.print(
        output,
        jobs.iter().take(limit),
        |job| sinew_protocols::json::job(job),
        |job| {
            let key = if job.topic.starts_with("$queue.") { job.key().unwrap_or_default() } else { &job.topic };
            [
                job.seq.to_string(),
                job.state.to_string(),
                job.attempts.to_string(),
                job.due_ms.map(time_until).unwrap_or_default(),
                key.to_owned(),
                one_line(job.error.as_deref().unwrap_or_default()),
            ]
        },
    )?;

    if jobs.len() > limit {
        report_more(limit, output);
    }
    Ok(())
}

pub(super) async fn order(client: &Client, of: &ConsumerName, by: Option<OrderBy>, output: Output) -> Result<()> {
    let ConsumerName { queue, consumer: name } = of;
    let consumer = client.stream(queue).consumer(name);

    // Fails for a mistyped name, for which a worker would create a consumer.
    let mut order = consumer.order().await?;
    if let Some(by) = by {
        consumer.clone().order_by(by).messages().await?;
        order = consumer.order().await?;
    }

    let json = json!({ "queue": queue, "consumer": name, "order_by": order.to_string() });
    let alias = match order {
        OrderBy::Topic => " (in a queue, by key)",
        _ if order.is_keyed() => " (by key, and jobs without a key side by side)",
        _ => "",
    };
    Ok(output.result(&json, format_args!("{name} of {queue}: order by {order}{alias}"))?)
}

pub(super) async fn dead(client: &Client, queue: &str, limit: usize, output: Output) -> Result<()> {
    check_name(queue)?;
    let mut reader =
        client.stream(DEAD_LETTERS).filter(format!("{DEAD_PREFIX}{queue}.>")).read_current(Start::First).await?;

    let mut rows = Vec::new();
    let has_more = loop {
        match reader.next().await? {
            ReadEvent::Message(_) if rows.len() == limit => break true,
            ReadEvent::Message(letter) => {
                if output.is_json() {
                    print_json(&letter, output).await?;
                }
                rows.push(cells_of(&letter));
            }
            ReadEvent::CaughtUp => break false,
            _ => {}
        }
    };

    if rows.is_empty() {
        // A mistyped name must not look like a queue without failures.
        client.stream(queue).info().await?;
    }
    if !output.is_json() {
        let head = ["LETTER", "JOB", "AGE", "ATTEMPTS", "PAYLOAD", "LAST ERROR"];
        Listing { head, nothing: "no dead letters" }.print(output, rows, |_| (), Clone::clone)?;
    }
    if has_more {
        report_more(limit, output);
    }
    Ok(())
}

fn cells_of(letter: &StoredMessage) -> [String; 6] {
    let json = (Mark::of(letter.headers()) == Some(Mark::Arrays))
        .then(|| arrays_as_json(letter.payload()).unwrap_or_else(|error| format!("({error})").into_bytes()));
    let payload: String =
        String::from_utf8_lossy(json.as_deref().unwrap_or(&letter.payload()[..])).chars().take(PREVIEW).collect();
    [
        letter.seq().to_string(),
        letter.source().map(|(_, seq)| seq.to_string()).unwrap_or_default(),
        age(letter.time().elapsed().unwrap_or_default().as_secs()),
        letter.attempts().map(|attempts| attempts.to_string()).unwrap_or_default(),
        one_line(&payload),
        one_line(letter.error().unwrap_or_default()),
    ]
}

fn time_until(unix_ms: u64) -> String {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    age(Duration::from_millis(unix_ms).saturating_sub(now).as_secs())
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn report_more(limit: usize, output: Output) {
    output.say_always(format_args!("these are the oldest {limit}; --limit lists more"));
}
