//! `sinew queue work`: runs a command for each job.

use std::collections::HashMap;
use std::io;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};

use anyhow::{Context, Result};
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt};
use serde_json::json;
use sinew_client::Client;
use sinew_client::streams::{Delivery, StreamError};
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use super::session::configured;
use crate::cli::Work;
use crate::commands::serve::process::{Group, code, shell};
use crate::commands::signals::Signals;
use crate::output::Output;

pub(super) async fn run(client: &Client, flags: &Work, output: Output) -> Result<()> {
    if flags.exec.trim().is_empty() {
        return Err(crate::exit::usage("--exec is empty, which would finish every job without doing it"));
    }
    let mut signals = Signals::listen()?;
    // A prefetched job could wait behind a long one, while other workers are idle.
    let consumer = client.queue(&flags.queue).await?.consumer().prefetch(1);
    let mut worker = configured(consumer, &flags.redelivery).messages().await?;
    output.say(format_args!("working on {}", flags.queue));
    let (mut running, mut left) = (FuturesUnordered::new(), flags.count.unwrap_or(u64::MAX));
    // After a reconnect, a running job can be delivered again. Holding that delivery keeps it from other workers.
    let mut repeats = HashMap::<u64, Vec<Delivery>>::new();
    while left > 0 || !running.is_empty() {
        tokio::select! {
            job = worker.next(), if left > 0 && running.len() < flags.parallel.into() => {
                let job = job.ok_or_else(|| worker.end_reason().unwrap_or(StreamError::Closed))?;
                if let Some(held) = repeats.get_mut(&job.seq()) {
                    held.push(job);
                    continue;
                }
                repeats.insert(job.seq(), Vec::new());
                running.push(process(job, flags, output));
                left -= 1;
            }
            Some(seq) = running.next() => drop(repeats.remove(&seq?)),
            () = signals.next() => break,
        }
    }
    drop(worker);
    if !running.is_empty() {
        output.say("finishing the running jobs; interrupt again to kill them");
    }
    signals.unless(running.map_ok(drop).try_collect()).await
}

/// Returns the job's sequence number.
async fn process(job: Delivery, flags: &Work, output: Output) -> Result<u64> {
    let status = execute(&job, flags, output).await.context("cannot run the command")?;
    let (seq, deliveries) = (job.seq(), job.deliveries());
    if !status.success() {
        output.say(format_args!("job {seq} failed in delivery {deliveries}: {status}"));
    } else if let Err(error) = job.ack().await {
        output.say_always(format_args!("job {seq} is done, but may be delivered again: {error}"));
    }
    if output.is_json() {
        output.result(
            &json!({ "queue": flags.queue, "seq": seq, "deliveries": deliveries, "exit_code": code(status) }),
            "",
        )?;
    }
    Ok(seq)
}

/// Runs the command, and keeps the job from timing out meanwhile. Dropping the future kills the process group.
async fn execute(job: &Delivery, flags: &Work, output: Output) -> io::Result<ExitStatus> {
    let mut child = shell(&flags.exec)
        .env("SINEW_JOB_QUEUE", &flags.queue)
        .env("SINEW_JOB_SEQ", job.seq().to_string())
        .env("SINEW_JOB_DELIVERIES", job.deliveries().to_string())
        .stdin(Stdio::piped())
        .stdout(if output.is_json() { io::stderr().into() } else { Stdio::inherit() })
        .spawn()?;
    let group = Group::of(&child);
    let mut finished = pin!(async {
        if let Some(mut stdin) = child.stdin.take() {
            let _need_not_read = stdin.write_all(job.payload()).await;
        }
        child.wait().await
    });
    loop {
        if let Ok(status) = timeout(job.ack_wait() / 3, &mut finished).await {
            group.ended();
            return status;
        }
        job.progress();
    }
}
