//! Passes a child's standard error on to the log, and keeps its end for the report of a failure.

use std::io;
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{ChildStderr, Command};
use tokio::sync::oneshot;
use tokio::time::sleep;

/// How many of the last bytes are kept.
const TAIL: usize = 4 << 10;

/// How long the end of stderr is awaited after the command's. A process that it has left behind may keep it open.
const WAIT: Duration = Duration::from_millis(500);

/// Returns the last bytes.
pub(super) async fn copy(from: Option<ChildStderr>, command_ended: oneshot::Receiver<()>) -> Vec<u8> {
    let Some(mut from) = from else { return Vec::new() };
    let mut left_open = pin!(async {
        let _dropped = command_ended.await;
        sleep(WAIT).await;
    });

    let mut to = tokio::io::stderr();
    let mut tail = Vec::new();
    let mut part = Vec::with_capacity(8 << 10);
    loop {
        let read = tokio::select! {
            read = from.read_buf(&mut part) => read,
            () = &mut left_open => break,
        };
        let Ok(1..) = read else { return tail };

        tail.extend_from_slice(&part);
        tail.drain(..tail.len().saturating_sub(TAIL));

        let _nobody_reads = to.write_all(&part).await;
        let _nobody_reads = to.flush().await;
        part.clear();
    }

    if let Err(error) = keep_copying(from) {
        tracing::warn!(%error, "a process that a command has left behind loses its stderr");
    }
    tail
}

/// Gives the pipe a reader that outlives this process. Without one, a background process dies of SIGPIPE.
fn keep_copying(from: ChildStderr) -> io::Result<()> {
    let from: Stdio = from.try_into()?;
    Command::new("cat").process_group(0).stdin(from).stdout(io::stderr()).spawn().map(drop)
}
