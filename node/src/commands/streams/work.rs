//! `sinew queue work`: runs a command for each job.

use std::io;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use serde_json::json;
use sinew_client::Client;
use sinew_client::streams::{Attempt, JobError, Runner};
use tokio::sync::{Notify, mpsc};

use super::session::{configured, open_queue};
use crate::child::{Child, Ended, Launcher, code, for_job};
use crate::cli::Work;
use crate::commands::signals::Signals;
use crate::exit::usage;
use crate::output::Output;
use crate::stdout;

/// How much of the end of a failed command's stderr is stored with its job.
const MAX_STDERR: usize = 900;

/// The exit code after SIGKILL.
const KILLED: u16 = 137;

pub(super) async fn run(client: &Client, flags: &Work, output: Output) -> Result<()> {
    if flags.exec.trim().is_empty() {
        return Err(usage("--exec is empty, which would finish every job without doing it"));
    }
    if flags.time_limit == Some(Duration::ZERO) {
        return Err(usage("--time-limit 0 would fail every job: leave it out for no limit"));
    }
    let mut signals = Signals::listen()?;
    let launcher = Launcher::new().context("cannot run the command")?;

    // Starting a process takes longer than fetching a job, and a kill costs each prefetched job an attempt.
    let consumer = open_queue(client, &flags.queue, output).await?.consumer().prefetch(1);
    let worker = configured(consumer, &flags.redelivery).messages().await?;
    output.say(format_args!("working on {}", flags.queue));

    let (fatal, mut problems) = mpsc::channel(1);
    let exec = Arc::new(Exec { line: flags.exec.clone(), queue: flags.queue.clone(), output, launcher, fatal });
    let reporter = Arc::clone(&exec);
    let runner = (flags.time_limit.into_iter().fold(worker.runner(), Runner::time_limit))
        .concurrency(flags.parallel.into())
        .backoff(flags.backoff.iter().copied())
        .max_jobs(flags.count.unwrap_or(u64::MAX))
        .on_end(move |job, error| reporter.report(job, error));

    let stop = Notify::new();
    let mut running = pin!(runner.run_until(stop.notified(), move |job| Arc::clone(&exec).run(job)));
    let result = tokio::select! {
        ended = &mut running => return problems.try_recv().map_or_else(|_| Ok(ended?), Err),
        Some(problem) = problems.recv() => Err(problem),
        () = signals.next() => Ok(()),
    };

    stop.notify_one();
    if let Some(ended) = futures::future::poll_immediate(&mut running).await {
        return result.and_then(|()| Ok(ended?));
    }
    output.say("finishing the running jobs; interrupt again to kill them");
    signals.unless(async { Ok(running.await?) }).await?;
    result
}

#[derive(Debug, thiserror::Error)]
#[error("{status}{}{stderr}", if .stderr.is_empty() { "" } else { ": " })]
struct Exited {
    status: ExitStatus,
    stderr: String,
}

struct Exec {
    line: String,
    queue: String,
    output: Output,
    launcher: Launcher,
    /// Takes the first problem that is the worker's, not a job's.
    fatal: mpsc::Sender<anyhow::Error>,
}

impl Exec {
    /// Dropping the future kills the command's process group.
    async fn run(self: Arc<Self>, job: Attempt) -> Result<(), JobError> {
        let child =
            self.start(&job).inspect_err(|error| self.give_up(&job, anyhow!("cannot run the command: {error}")))?;
        let Ended { status, stderr, .. } = child.run(job.payload()).await?;
        if status.success() {
            return Ok(());
        }

        // Each further job that prints something would fail too.
        if !self.output.is_json() && stdout::is_closed() {
            self.give_up(&job, io::Error::from(io::ErrorKind::BrokenPipe).into());
        }
        let stderr = String::from_utf8_lossy(&stderr[stderr.len().saturating_sub(MAX_STDERR)..]).trim().to_owned();
        Err(Exited { status, stderr }.into())
    }

    /// Stops the worker, and gives the job back without using an attempt.
    fn give_up(&self, job: &Attempt, problem: anyhow::Error) {
        job.set_begun(false);
        let _not_the_first = self.fatal.try_send(problem);
    }

    fn start(&self, job: &Attempt) -> io::Result<Child> {
        let mut command = for_job(&self.line, job.headers());
        command
            .env("SINEW_JOB_QUEUE", &self.queue)
            .env("SINEW_JOB_SEQ", job.seq().to_string())
            .env("SINEW_JOB_DELIVERIES", job.deliveries().to_string())
            .env("SINEW_JOB_TICKS", job.ticks().to_string())
            .env("SINEW_JOB_KEY", job.key().unwrap_or_default())
            .stdout(if self.output.is_json() { io::stderr().into() } else { Stdio::inherit() });
        self.launcher.start_once(&mut command)
    }

    fn report(&self, job: &Attempt, error: Option<&JobError>) {
        let seq = job.seq();
        let deliveries = job.deliveries();

        let mut exit_code = 0;
        if let Some(error) = error {
            let status = error.cause().downcast_ref::<Exited>().map(|exited| exited.status);
            let reason = status.map_or_else(|| error.reason(), |status| status.to_string());
            self.output.say(format_args!("job {seq} failed in delivery {deliveries}: {reason}"));
            exit_code = status.map_or(KILLED, code);
        }

        let row = json!({ "queue": self.queue, "seq": seq, "deliveries": deliveries, "exit_code": exit_code });
        if self.output.is_json()
            && let Err(error) = self.output.item(&row, "")
        {
            let _not_the_first = self.fatal.try_send(error.into());
        }
    }
}
