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

/// Reads ids of process groups, and kills them when its input ends: so also when this process is killed.
const WATCHDOG: &str =
    r#"trap '' HUP INT TERM; groups=; while read id; do groups="$groups -$id"; done; kill -9 $groups"#;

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
    let mut watchdog = helper(WATCHDOG)?;
    let mut founder = helper("read end")?;
    let group_id = entrust(&mut watchdog, &founder).await?;

    // A command such as `timeout` leaves for a group of its own.
    let mut child = start(lock, flags, group_id)?;
    let groups = [Group::of(&founder), Group::of(&child)];
    let send = |signal| groups.iter().for_each(|group| group.signal(signal));
    entrust(&mut watchdog, &child).await?;

    let mut is_interrupted = false;
    loop {
        tokio::select! {
            _ = child.wait() => break,
            _ = lock.lost() => break send(Signal::TERM),
            () = signals.next() => {
                send(if is_interrupted { Signal::KILL } else { Signal::TERM });
                is_interrupted = true;
            }
        }
    }

    let held = lock.check();
    founder.kill().await?;
    if is_interrupted || held.is_err() {
        // Half of the time that a lock has left when its renewals fail.
        let _killed_then = timeout(MAX_GRACE.min(flags.ttl / 6), all_ended(&mut child, &groups)).await;
        drop(groups);
    } else {
        groups.into_iter().for_each(Group::ended);
    }
    let status = child.wait().await?;
    watchdog.kill().await?;

    if let Err(lost) = held {
        bail!("the lock {} was lost, so the command was stopped: {lost}", flags.name);
    }
    Ok(code(status))
}

fn helper(script: &str) -> Result<Child> {
    shell(script).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().context("cannot run sh")
}

/// Tells the watchdog of the group that this process may lead, and returns its id.
async fn entrust(watchdog: &mut Child, leader: &Child) -> Result<i32> {
    let id = leader.id().context("a new process has no id")?;
    let input = watchdog.stdin.as_mut().context("sh has no input")?;
    input.write_all(format!("{id}\n").as_bytes()).await.context("sh has ended")?;
    Ok(i32::try_from(id)?)
}

fn start(lock: &Lock, flags: &cli::Lock, group_id: i32) -> Result<Child> {
    let (program, arguments) = flags.command.split_first().context("the command is missing")?;

    // A process group in the background is stopped when it reads from the terminal.
    let input = if io::stdin().is_terminal() { Stdio::null() } else { Stdio::inherit() };
    Command::new(program)
        .args(arguments)
        .env("SINEW_LOCK_FENCE", lock.fence().to_string())
        .stdin(input)
        .process_group(group_id)
        .spawn()
        .with_context(|| format!("cannot run {}", program.to_string_lossy()))
}

/// A shell ends at once on SIGTERM, while its children may still be cleaning up.
async fn all_ended(child: &mut Child, groups: &[Group]) {
    let _status = child.wait().await;
    while !groups.iter().all(Group::is_empty) {
        sleep(Duration::from_millis(20)).await;
    }
}
