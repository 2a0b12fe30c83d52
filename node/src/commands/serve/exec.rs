//! A command that is run for each call.

use std::io;
use std::process::Stdio;

use bytes::Bytes;
use sinew_client::{AppError, Request};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::ChildStdin;

use super::process::{Group, MAX_RESULT, code, for_call};
use super::watchdog::Watchdog;

/// How many trailing bytes of a failed command's stderr the caller or the log receives.
const MAX_STDERR: usize = 4 << 10;

pub(super) struct Exec {
    command: String,
    name: String,
    watchdog: Watchdog,
}

impl Exec {
    pub(super) fn new(command: &str, name: &str) -> io::Result<Self> {
        Ok(Self { command: command.to_owned(), name: name.to_owned(), watchdog: Watchdog::start()? })
    }

    /// Runs the command with the argument on stdin and returns its stdout. Dropping the future kills its process group.
    pub(super) async fn run(&self, request: Request) -> Result<Bytes, AppError> {
        let mut command = for_call(&self.command, &self.name, &request);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn()?;
        // Declared after the child so that it is dropped first: the process id can't be reused until the child is
        // reaped.
        let group = Group::of(&child);
        let _watched = self.watchdog.watch(&child).inspect_err(|error| {
            tracing::warn!(%error, "the command will run on if this provider is killed");
        });

        let (Some(stdin), Some(stdout), Some(stderr)) = (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            return Err(io::Error::other("the command has no pipes").into());
        };
        let feed = async {
            feed(stdin, &request.body).await;
            Ok(())
        };
        let ((), result, stderr_tail) = tokio::try_join!(feed, result(stdout), stderr_tail(stderr))?;
        let status = child.wait().await?;
        group.ended();
        if status.success() {
            return Ok(result.into());
        }
        let stderr_tail = stderr_tail.trim_ascii_end();
        let text = if stderr_tail.is_empty() { status.to_string().into_bytes() } else { stderr_tail.to_vec() };
        let Some(reference) = request.failure_reference() else { return Err(AppError::new(code(status), text)) };

        // The command has chosen its stdout for the caller, and its stderr for whoever runs it.
        let mut body = result;
        if !body.is_empty() && !body.ends_with(b"\n") {
            body.push(b'\n');
        }
        body.extend(reference.log(&self.name, &String::from_utf8_lossy(&text)).into_bytes());
        Err(AppError::new(code(status), body))
    }
}

/// Writes the argument. The command is free not to read it.
async fn feed(mut stdin: ChildStdin, body: &[u8]) {
    if let Err(error) = stdin.write_all(body).await
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        tracing::warn!(%error, "the command didn't get its argument");
    }
}

async fn result(stdout: impl AsyncRead + Unpin) -> Result<Vec<u8>, AppError> {
    let mut result = Vec::new();
    stdout.take(MAX_RESULT + 1).read_to_end(&mut result).await?;
    if result.len() as u64 > MAX_RESULT {
        return Err(AppError::new(1, format!("the command has printed more than {MAX_RESULT} bytes")));
    }
    Ok(result)
}

/// Reads stderr to its end and returns the last bytes.
async fn stderr_tail(mut stderr: impl AsyncRead + Unpin) -> Result<Vec<u8>, AppError> {
    let mut end = Vec::new();
    let mut part = [0; MAX_STDERR];
    loop {
        let read = stderr.read(&mut part).await?;
        if read == 0 {
            return Ok(end);
        }
        end.extend_from_slice(&part[..read]);
        end.drain(..end.len().saturating_sub(MAX_STDERR));
    }
}
