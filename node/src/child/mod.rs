//! Starts and ends the processes that answer calls, run jobs or hold locks.
//!
//! Each child leads a process group, which is killed if the child is dropped or if this process is killed.

mod stderr;
mod watchdog;

use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use sinew_client::Request;
use sinew_wire::Headers;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{ChildStdin, ChildStdout, Command};
use tokio::sync::oneshot;
use tokio::time::sleep;
use tracing::warn;

use self::watchdog::{Watchdog, Watched};
use crate::{cli, memory, trace};

/// Largest result in bytes: the SDK's default limit.
pub(crate) const MAX_RESULT: u64 = 64 << 20;

/// How often a group is checked for remaining processes. Only the end of its leader can be awaited.
const POLL: Duration = Duration::from_millis(20);

pub(crate) fn shell(line: &str) -> Command {
    let mut command = Command::new("sh");
    command.arg("-c").arg(line).process_group(0);
    command
}

/// A shell command for the procedure `name`.
pub(crate) fn for_procedure(line: &str, name: &str) -> Command {
    static OWN: LazyLock<Vec<OsString>> = LazyLock::new(|| cli::variables_of(&["serve"]));
    let mut command = shell_without(line, &OWN);
    command.env("SINEW_CALL_NAME", name);
    trace::pass_to(&mut command, Headers::default());
    command
}

/// A shell command for a job of a queue.
pub(crate) fn for_job(line: &str, headers: Headers<'_>) -> Command {
    static OWN: LazyLock<Vec<OsString>> = LazyLock::new(|| cli::variables_of(&["queue", "work"]));
    let mut command = shell_without(line, &OWN);
    trace::pass_to(&mut command, headers);
    command
}

/// The variables of this command's flags mean something else to the commands of a script. For example, the lease in
/// `SINEW_TTL` would make the script's keys expire.
fn shell_without(line: &str, variables: &[OsString]) -> Command {
    let mut command = shell(line);
    for variable in variables {
        command.env_remove(variable);
    }
    command
}

/// A shell command whose environment describes a call of the procedure `name`.
pub(crate) fn for_call(line: &str, name: &str, request: &Request) -> Command {
    let mut command = for_procedure(line, name);
    command
        .env("SINEW_CALL_CALLER", request.caller.to_string())
        .env("SINEW_CALL_LOGIN", request.login.as_deref().unwrap_or_default());

    trace::pass_to(&mut command, request.headers());
    command
}

/// The exit code, or 128 plus the signal number as in shells.
pub(crate) fn code(status: ExitStatus) -> u16 {
    if let Some(signal) = status.signal() {
        return 128 + signal as u16;
    }
    status.code().and_then(|code| u16::try_from(code).ok()).unwrap_or(1)
}

/// Starts the children of a command.
pub(crate) struct Launcher {
    watchdog: Watchdog,
}

impl Launcher {
    pub(crate) fn new() -> io::Result<Self> {
        memory::use_any_pages();
        Ok(Self { watchdog: Watchdog::start()? })
    }

    pub(crate) fn start(&self, command: &mut Command) -> io::Result<Child> {
        let process = command.kill_on_drop(true).spawn()?;
        let id = process.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        let id = id.ok_or_else(|| io::Error::other("a new process has no id"))?;

        let watched = self.watchdog.watch(id);
        let watched = watched.inspect_err(|error| warn!(%error, "the command will run on if this process is killed"));
        Ok(Child { id, is_spared: false, process, _watched: watched.ok() })
    }

    /// Starts a command for [`Child::run`].
    pub(crate) fn start_once(&self, command: &mut Command) -> io::Result<Child> {
        self.start(command.stdin(Stdio::piped()).stderr(Stdio::piped()))
    }
}

/// A process and the group that it may lead. Dropping it kills both, unless it was [spared](Self::spare).
pub(crate) struct Child {
    id: Pid,
    is_spared: bool,
    process: tokio::process::Child,
    _watched: Option<Watched>,
}

/// What a command has left after [`Child::run`].
pub(crate) struct Ended {
    pub(crate) status: ExitStatus,
    /// Empty unless it was a pipe.
    pub(crate) stdout: Vec<u8>,
    /// Only the last bytes.
    pub(crate) stderr: Vec<u8>,
}

impl Child {
    pub(crate) const fn id(&self) -> i32 {
        self.id.as_raw_pid()
    }

    /// # Panics
    ///
    /// Unless standard input and output are pipes that nobody has taken.
    pub(crate) fn take_pipes(&mut self) -> (ChildStdin, ChildStdout) {
        self.process.stdin.take().zip(self.process.stdout.take()).expect("both are piped")
    }

    /// Writes the input, and waits until the command has ended and has closed a piped standard output. Its standard
    /// error goes to that of this process. Whatever the command has started in the background runs on.
    pub(crate) async fn run(mut self, input: &[u8]) -> io::Result<Ended> {
        let (running, has_ended) = oneshot::channel::<()>();
        let copying = tokio::spawn(stderr::copy(self.process.stderr.take(), has_ended));

        let (stdin, stdout) = (self.process.stdin.take(), self.process.stdout.take());
        let (stdout, status) = tokio::select! {
            ended = async { io::Result::Ok((read_result(stdout).await?, self.wait().await?)) } => ended?,
            error = feed(stdin, input) => return Err(error),
        };

        self.spare();
        drop(running);
        Ok(Ended { status, stdout, stderr: copying.await.unwrap_or_default() })
    }

    /// Waits for the process, but not for the rest of its group.
    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.process.wait().await
    }

    /// Waits for the whole group. A shell ends at once on SIGTERM, while its children may still be cleaning up.
    pub(crate) async fn wait_for_group(&mut self) {
        let _status = self.wait().await;
        while test_kill_process_group(self.id).is_ok() {
            sleep(POLL).await;
        }
    }

    /// Signals the group. Also wakes its processes, because a stopped one handles no signal.
    pub(crate) fn signal(&self, signal: Signal) {
        // It may have ended by itself.
        let _ = kill_process_group(self.id, signal).and_then(|()| kill_process_group(self.id, Signal::CONT));
    }

    /// Kills the process, even if it has moved to another group, but not the rest of its group.
    pub(crate) async fn kill(&mut self) -> io::Result<ExitStatus> {
        let _has_ended = self.process.start_kill();
        self.wait().await
    }

    /// Lets the remaining processes of the group run on.
    pub(crate) fn spare(mut self) {
        self.is_spared = true;
    }
}

impl Drop for Child {
    /// Runs before the process is reaped, and until then its id cannot be reused.
    fn drop(&mut self) {
        if !self.is_spared {
            self.signal(Signal::KILL);
        }
    }
}

/// Writes the input and closes the pipe. The command is free not to read it. Returns only if the input is lost.
async fn feed(stdin: Option<ChildStdin>, input: &[u8]) -> io::Error {
    if let Some(mut stdin) = stdin
        && let Err(error) = stdin.write_all(input).await
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        return io::Error::new(error.kind(), format!("the command didn't get its input: {error}"));
    }
    std::future::pending().await
}

async fn read_result(stdout: Option<ChildStdout>) -> io::Result<Vec<u8>> {
    let mut result = Vec::new();
    if let Some(stdout) = stdout {
        stdout.take(MAX_RESULT + 1).read_to_end(&mut result).await?;
    }

    if result.len() as u64 > MAX_RESULT {
        let text = format!("the command has printed more than {MAX_RESULT} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
    }
    Ok(result)
}
