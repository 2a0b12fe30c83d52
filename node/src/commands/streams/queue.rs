//! `sinew queue`: adds jobs, lists queues, and deals with dead letters.

use anyhow::{Context, Result};
use futures::{StreamExt, TryStreamExt, future, stream};
use serde_json::json;
use sinew_client::streams::{DEAD_LETTERS, DeadLetters, Rejection, StreamConfig, StreamError, StreamKind};
use sinew_client::{Client, Reconnect};
use sinew_wire::stream::DEAD_PREFIX;

use super::session::work_with;
use super::{jobs, manage, receipts, schedules, work};
use crate::cli::{Common, Letters, Push, QueueCommand};
use crate::commands::connect::{connect, connect_copier};
use crate::commands::table::Listing;
use crate::commands::{lines, payload};
use crate::exit::{Code, failure};
use crate::output::Output;
use crate::trace;

pub(crate) async fn run(command: QueueCommand, common: Common, output: Output) -> Result<Code> {
    let client = match command {
        QueueCommand::Requeue { .. } | QueueCommand::Dead { .. } => connect_copier(&common, "sinew queue").await?,
        _ => connect(&common, "sinew queue", Reconnect::default()).await?,
    };
    work_with(client, &common, async |client| match command {
        QueueCommand::Push(flags) => push(client, &flags, output).await,
        QueueCommand::Work(flags) => work::run(client, &flags, output).await,
        QueueCommand::Requeue { letters, republish } => requeue(client, &letters, republish, output).await,
        QueueCommand::Cancel { queue, seq } => cancel(client, &queue, seq, output).await,
        QueueCommand::DropDead(flags) => report(&flags, "dropped", letters(client, &flags).discard().await?, output),
        QueueCommand::Ls => list(client, output).await,
        QueueCommand::Schedule(flags) => schedules::set(client, &flags, output).await,
        QueueCommand::Schedules { queue } => schedules::list(client, queue, output).await,
        QueueCommand::Unschedule { queue, schedule } => schedules::remove(client, &queue, &schedule, output).await,
        QueueCommand::Jobs { of, state, limit } => jobs::list(client, &of, state, limit as usize, output).await,
        QueueCommand::Order { of, by } => jobs::order(client, &of, by, output).await,
        QueueCommand::Dead { queue, limit } => jobs::dead(client, &queue, limit as usize, output).await,
        QueueCommand::Create(new) => {
            manage::create(client, StreamConfig::queue(&new.name), &new.settings, output).await
        }
    })
    .await
}

async fn push(client: &Client, flags: &Push, output: Output) -> Result<()> {
    let jobs = match &flags.file {
        file if !flags.lines => {
            stream::iter([Ok(payload::read(flags.payload.as_deref(), file.as_deref()).await?.into())]).boxed()
        }
        Some(path) => lines::text(std::fs::File::open(path).with_context(|| path.display().to_string())?)?.boxed(),
        None => lines::text(std::io::stdin())?.boxed(),
    };
    let queue = &client.queue(&flags.queue).await?;
    let jobs = jobs.try_filter(|job: &bytes::Bytes| future::ready(!(flags.lines && job.is_empty())));
    let headers = &trace::inherited(&[]);
    let sent = jobs.enumerate().then(|(index, job)| async move {
        let mut push = queue.push(job?).delay(flags.delay.unwrap_or_default());
        for (key, value) in headers {
            push = push.header(key, value);
        }
        if let Some(key) = &flags.key {
            push = push.key(key);
        }
        if let Some(id) = &flags.id {
            push = if flags.lines { push.id(format!("{id}-{}", index + 1)) } else { push.id(id) };
        }
        Ok(push.send().await?)
    });
    receipts::report(sent, ("queue", &flags.queue), output).await
}

async fn cancel(client: &Client, queue: &str, seq: u64, output: Output) -> Result<()> {
    // Opening a queue with a mistyped name would create it.
    client.stream(queue).info().await?;
    if !client.queue(queue).await?.cancel(seq).await? {
        return Err(failure(Code::NobodyThere, format!("{queue} has no open job {seq}")));
    }

    let json = json!({ "event": "cancelled", "queue": queue, "seq": seq });
    Ok(output.result(&json, format_args!("{queue}: cancelled job {seq}"))?)
}

async fn requeue(client: &Client, flags: &Letters, republish: bool, output: Output) -> Result<()> {
    let letters = letters(client, flags);
    let count = if republish { letters.republish().await? } else { letters.requeue().await? };

    // A mistyped name must not look like a queue without failures.
    if count == 0
        && let Err(error @ StreamError::Rejected(Rejection::NoSuchStream(_) | Rejection::NoLog)) =
            client.stream(&flags.queue).info().await
    {
        return Err(error.into());
    }
    report(flags, "requeued", count, output)
}

fn letters(client: &Client, flags: &Letters) -> DeadLetters {
    flags.seq.into_iter().fold(client.dead_letters(&flags.queue), DeadLetters::only)
}

fn report(Letters { queue, seq }: &Letters, event: &str, letters: u64, output: Output) -> Result<()> {
    if let (Some(seq), 0) = (seq, letters) {
        return Err(failure(Code::NobodyThere, format!("{queue} has no dead letter {seq}")));
    }
    let (json, plural) =
        (json!({ "event": event, "queue": queue, "letters": letters }), if letters == 1 { "" } else { "s" });
    Ok(output.result(&json, format_args!("{queue}: {event} {letters} dead letter{plural}"))?)
}

async fn list(client: &Client, output: Output) -> Result<()> {
    let mut queues = Vec::new();
    for queue in client.current_streams(None).await?.into_iter().filter(|info| info.config.kind == StreamKind::Queue) {
        if let Some(mut consumer) = client.stream(&queue.config.name).consumers().await?.pop() {
            let dead_total = consumer.dead;
            if dead_total > 0 {
                consumer.dead = count_letters(client, &queue.config.name).await?.unwrap_or(consumer.dead);
            }
            consumer.config.name = queue.config.name;
            queues.push((consumer, dead_total));
        }
    }
    let listing = Listing { head: ["QUEUE", "PENDING", "IN PROGRESS", "RETRYING", "DEAD"], nothing: "no queues" };
    let to_json = |(info, dead_total): &(_, u64)| {
        let mut row = manage::consumer_json(info);
        row["dead_total"] = json!(dead_total);
        row
    };
    Ok(listing.print(output, queues, to_json, |(info, _)| {
        let [pending, busy, retrying, dead] =
            [info.pending, info.in_progress, info.retrying, info.dead].map(|n| n.to_string());
        [info.config.name.clone(), pending, busy, retrying, dead]
    })?)
}

/// The consumer's own count includes the letters that were requeued or dropped. `None` if the store does not tell, for
/// example because the login may not read the letters.
async fn count_letters(client: &Client, queue: &str) -> Result<Option<u64>> {
    match client.stream(DEAD_LETTERS).filter(format!("{DEAD_PREFIX}{queue}.>")).topics().await {
        Ok(topics) => Ok(Some(topics.iter().map(|topic| topic.messages).sum())),
        Err(StreamError::Rejected(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
