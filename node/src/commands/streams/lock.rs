//! `sinew lock`: runs a command while it holds a lock.

use std::io::{self, IsTerminal};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::Signal;
use sinew_client::Client;
use sinew_client::streams::Lock;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

use super::session::with_client;
use crate::cli::{self, Common};
use crate::commands::serve::process::{Group, code, shell};
use crate::commands::signals::Signals;
use crate::exit::{Code, failure};
use crate::output::Output;

/// The most time between SIGTERM and SIGKILL.
const MAX_GRACE: Duration = Duration::from_secs(5);

/// Reads the id of a process group, and kills that group when its input ends: so also when this process is killed.
const WATCHDOG: &str = "trap '' HUP INT TERM; read group && { read end; kill -9 -$group; }";

pub(crate) async fn run(flags: cli::Lock, common: Common, output: Output) -> Result<Code> {
    let mut exit_code = 0;
    with_client(&common, "sinew lock", async |client| {
        let mut signals = Signals::listen()?;
        let lock = signals.unless(take(client, &flags, output)).await?;
        let ended = supervise(&lock, &flags, &mut signals).await;

        if let Err(error) = lock.release().await {
            output.say_always(format_args!("the lock {} was not released, and will expire: {error}", flags.name));
        }
        exit_code = ended?;
        Ok(())
    })
    .await?;

    std::process::exit(exit_code.into())
}

async fn take(client: &Client, flags: &cli::Lock, output: Output) -> Result<Lock> {
    let locking = client.lock(&flags.name).bucket(&flags.bucket).ttl(flags.ttl);
    let mut taking = std::pin::pin!(locking.within(flags.wait.unwrap_or(Duration::MAX)));

    let taken = match timeout(Duration::from_secs(1), &mut taking).await {
        Ok(taken) => taken,
        Err(_) => {
            output.say(format_args!("waiting for the lock {}", flags.name));
            taking.await
        }
    };
    taken?.ok_or_else(|| failure(Code::TimedOut, format!("somebody else holds the lock {}", flags.name)))
}

/// Returns the command's exit code.
async fn supervise(lock: &Lock, flags: &cli::Lock, signals: &mut Signals) -> Result<u16> {
    // Ctrl-Z would stop the renewals, but not the command.
    let _ignored = signal(SignalKind::from_raw(Signal::TSTP.as_raw()))?;

    let watchdog = shell(WATCHDOG).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let mut watchdog = watchdog.context("cannot run sh")?;
    let mut lifeline = watchdog.stdin.take().context("sh has no input")?;

    let mut child = start(lock, flags)?;
    let group = Group::of(&child);
    let id = child.id().context("the command has no process id")?;
    lifeline.write_all(format!("{id}\n").as_bytes()).await.context("sh has ended")?;

    let mut is_interrupted = false;
    loop {
        tokio::select! {
            _ = child.wait() => break,
            _ = lock.lost() => break group.signal(Signal::TERM),
            () = signals.next() => {
                group.signal(if is_interrupted { Signal::KILL } else { Signal::TERM });
                is_interrupted = true;
            }
        }
    }

    let held = lock.check();
    if is_interrupted || held.is_err() {
        // Half of the time that a lock has left when its renewals fail.
        let _killed_then = timeout(MAX_GRACE.min(flags.ttl / 6), all_ended(&mut child, &group)).await;
        drop(group);
    } else {
        group.ended();
    }
    let status = child.wait().await?;
    watchdog.kill().await?;

    if let Err(lost) = held {
        bail!("the lock {} was lost, so the command was stopped: {lost}", flags.name);
    }
    Ok(code(status))
}

fn start(lock: &Lock, flags: &cli::Lock) -> Result<Child> {
    let (program, arguments) = flags.command.split_first().context("the command is missing")?;

    // A process group in the background is stopped when it reads from the terminal.
    let input = if io::stdin().is_terminal() { Stdio::null() } else { Stdio::inherit() };
    Command::new(program)
        .args(arguments)
        .env("SINEW_LOCK_FENCE", lock.fence().to_string())
        .stdin(input)
        .process_group(0)
        .spawn()
        .with_context(|| format!("cannot run {}", program.to_string_lossy()))
}

/// A shell ends at once on SIGTERM, while its children may still be cleaning up.
async fn all_ended(child: &mut Child, group: &Group) {
    let _status = child.wait().await;
    while !group.is_empty() {
        sleep(Duration::from_millis(20)).await;
    }
}
