//! `sinew lock`: runs a command while it holds a lock.

use std::io::{self, IsTerminal};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::Signal;
use sinew_client::Client;
use sinew_client::streams::Lock;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

use super::session::with_client;
use crate::child::{Child, Launcher, code, shell};
use crate::cli::{self, Common};
use crate::commands::signals::Signals;
use crate::exit::{Code, failure};
use crate::output::Output;

/// The most time between SIGTERM and SIGKILL when the lock is lost.
const MAX_GRACE: Duration = Duration::from_secs(5);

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

    // The watchdog must know the command's group before the command runs, so an idle shell founds that group.
    let launcher = Launcher::new().context("cannot run sh")?;
    let founder = launcher.start(shell("read end").stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()));
    let founder = founder.context("cannot run sh")?;
    let mut groups = Groups { command: start(&launcher, lock, flags, founder.id())?, founder };

    let mut is_interrupted = false;
    loop {
        tokio::select! {
            _ = groups.command.wait() => break,
            _ = lock.lost() => break groups.signal(Signal::TERM),
            () = signals.next() => {
                groups.signal(if is_interrupted { Signal::KILL } else { Signal::TERM });
                is_interrupted = true;
            }
        }
    }

    groups.founder.kill().await?;
    if is_interrupted {
        // The lock is still renewed, so the program behind a script may finish its work.
        tokio::select! {
            _ = timeout(flags.ttl.max(MAX_GRACE), groups.ended()) => groups.signal(Signal::KILL),
            () = signals.next() => groups.signal(Signal::KILL),
            _ = lock.lost() => {}
        }
    }

    let held = lock.check();
    if held.is_err() {
        // Half of the time that a lock has left when its renewals fail.
        let _killed_then = timeout(MAX_GRACE.min(flags.ttl / 6), groups.ended()).await;
        groups.signal(Signal::KILL);
    }
    let status = groups.command.wait().await?;
    groups.founder.spare();
    groups.command.spare();

    if let Err(lost) = held {
        bail!("the lock {} was lost, so the command was stopped: {lost}", flags.name);
    }
    Ok(code(status))
}

fn start(launcher: &Launcher, lock: &Lock, flags: &cli::Lock, group_id: i32) -> Result<Child> {
    let (program, arguments) = flags.command.split_first().context("the command is missing")?;

    // A process group in the background is stopped when it reads from the terminal.
    let input = if io::stdin().is_terminal() { Stdio::null() } else { Stdio::inherit() };
    let mut command = Command::new(program);
    command.args(arguments).env("SINEW_LOCK_FENCE", lock.fence().to_string()).stdin(input).process_group(group_id);
    launcher.start(&mut command).with_context(|| format!("cannot run {}", program.to_string_lossy()))
}

/// The group in which the command starts, and the one for which a command such as `timeout` leaves.
struct Groups {
    founder: Child,
    command: Child,
}

impl Groups {
    fn signal(&self, signal: Signal) {
        self.founder.signal(signal);
        self.command.signal(signal);
    }

    async fn ended(&mut self) {
        self.command.wait_for_group().await;
        self.founder.wait_for_group().await;
    }
}
