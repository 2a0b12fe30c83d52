//! Processes that keep running, and answer each line of input with a line of output.

use std::collections::VecDeque;
use std::io;
use std::process::Stdio;

use bytes::{Buf, Bytes};
use futures::FutureExt;
use parking_lot::Mutex;
use sinew_client::AppError;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStdin, ChildStdout};
use tracing::warn;

use crate::child::{Child, Launcher, MAX_RESULT, code, for_procedure};

/// The workers of one procedure. Each handles one call at a time.
pub(super) struct Workers {
    command: String,
    name: String,
    count: usize,
    launcher: Launcher,
    /// Used in turn, so that a new one has the most time to start.
    idle: Mutex<VecDeque<Worker>>,
}

/// Dropping a worker kills its process group.
struct Worker {
    child: Child,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
}

impl Workers {
    pub(super) fn start(command: &str, name: &str, count: u32) -> io::Result<Self> {
        let (command, name, launcher) = (command.to_owned(), name.to_owned(), Launcher::new()?);
        let workers = Self { command, name, count: count as usize, launcher, idle: Mutex::default() };
        *workers.idle.lock() = (0..count).map(|_| workers.start_one()).collect::<io::Result<_>>()?;
        Ok(workers)
    }

    fn start_one(&self) -> io::Result<Worker> {
        let mut command = for_procedure(&self.command, &self.name);
        let mut child = self.launcher.start(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        let (stdin, stdout) = child.take_pipes();
        Ok(Worker { child, stdin, stdout: BufReader::new(stdout) })
    }

    /// Answers one call. After an error or a cancellation the worker is not used again: its next line might be the
    /// answer to this call, and would go to another caller.
    pub(super) async fn call(&self, argument: &[u8]) -> Result<Bytes, AppError> {
        let line = without_line_end(argument);
        if line.contains(&b'\n') {
            return Err(AppError::new(
                400,
                "the argument has several lines, and this procedure takes one line per call",
            ));
        }
        let mut slot = Slot { workers: self, awaits_answer: false, kept: None };
        let mut worker = self.take()?;
        slot.awaits_answer = true;
        let answer = worker.exchange(line).await;
        slot.awaits_answer = false;
        let Some(answer) = answer? else { return Err(worker.exit().await) };
        slot.kept = Some(worker);
        Ok(answer)
    }

    fn take(&self) -> io::Result<Worker> {
        let idle = self.idle.lock().pop_front();
        if let Some(mut worker) = idle {
            match worker.stdout.fill_buf().now_or_never() {
                None => return Ok(worker),
                Some(Ok([_, ..])) => {
                    let text =
                        "the worker printed a line that answers no call; it must print anything else on standard error";
                    return Err(io::Error::other(text));
                }
                Some(_) => warn!("a worker has ended; starting another"),
            }
        }
        self.start_one()
    }
}

impl Worker {
    /// Writes a line and reads one; `None` if the worker has closed a pipe instead.
    async fn exchange(&mut self, line: &[u8]) -> io::Result<Option<Bytes>> {
        let (mut input, mut answer) = (Buf::chain(line, &b"\n"[..]), Vec::new());
        let mut output = (&mut self.stdout).take(MAX_RESULT + 1);
        // Both at once: a worker may begin its answer before it has read a line that is longer than the pipe.
        match tokio::try_join!(self.stdin.write_all_buf(&mut input), output.read_until(b'\n', &mut answer)) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(None),
            other => other?,
        };
        if !answer.ends_with(b"\n") {
            let too_long = || io::Error::other(format!("the worker printed a line of more than {MAX_RESULT} bytes"));
            return if output.limit() == 0 { Err(too_long()) } else { Ok(None) };
        }
        if !self.stdout.buffer().is_empty() {
            return Err(io::Error::other("the worker printed several lines for one call; it must print exactly one"));
        }
        answer.truncate(without_line_end(&answer).len());
        Ok(Some(answer.into()))
    }

    /// Waits for the end of a worker that has closed a pipe.
    async fn exit(mut self) -> AppError {
        drop(self.stdin);
        match self.child.wait().await {
            Ok(status) => {
                self.child.spare();
                AppError::new(code(status).max(1), format!("the worker ended without an answer ({status})"))
            }
            Err(error) => error.into(),
        }
    }
}

/// Returns the worker, or a replacement, to the idle queue however the call ends. Starting the replacement now keeps a
/// slow start from using up the next call's deadline.
struct Slot<'a> {
    workers: &'a Workers,
    awaits_answer: bool,
    kept: Option<Worker>,
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        if self.awaits_answer {
            // Most programs buffer what they write to a pipe, and the caller only sees a timeout.
            warn!(
                "a call ended before its worker answered, and the worker is replaced. Does it flush each line? \
                 (stdbuf -oL, python3 -u, jq --unbuffered)"
            );
        }
        // If none can be started, the next call tries again and gets the error.
        let worker = self.kept.take().or_else(|| self.workers.start_one().ok());
        let mut idle = self.workers.idle.lock();
        idle.extend(worker);
        idle.truncate(self.workers.count);
    }
}

fn without_line_end(line: &[u8]) -> &[u8] {
    line.strip_suffix(b"\r\n").or_else(|| line.strip_suffix(b"\n")).unwrap_or(line)
}
