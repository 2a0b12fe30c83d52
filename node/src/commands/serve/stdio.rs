//! `sinew serve --stdio`: a command that is started for each tunnel, with the tunnel as its input and output.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::Signal;
use sinew_client::{AppError, Request, Tunnel};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::process::{ChildStdin, ChildStdout};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout;

use super::tunnels::{accept, decline, opening_time};
use crate::child::{Child, Launcher, code, for_call};
use crate::logging::ConnectionLog;

/// The time between SIGTERM and SIGKILL. A command such as `docker run` needs it to stop what it has started.
const GRACE: Duration = Duration::from_secs(2);

/// Bytes of the buffer for the command's output, which is as large as a pipe.
const BUFFER: usize = 64 << 10;

/// The commands of one procedure.
pub(super) struct Commands {
    line: String,
    name: String,
    concurrency: u32,
    /// A process group keeps its permit until it is gone, which may be after the end of its tunnel.
    permits: Arc<Semaphore>,
    launcher: Launcher,
    log: ConnectionLog,
}

impl Commands {
    pub(super) fn new(line: &str, name: &str, concurrency: u32, log: ConnectionLog) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self {
            line: line.to_owned(),
            name: name.to_owned(),
            concurrency,
            permits: Arc::new(Semaphore::new(concurrency as usize)),
            launcher: Launcher::new()?,
            log,
        }))
    }

    /// Starts the command for one caller, and serves the tunnel until the command or the tunnel ends.
    pub(super) async fn serve(self: Arc<Self>, mut request: Request) -> Result<(), AppError> {
        let tunnel = request.tunnel()?;
        let log = self.log.clone();

        let permit = timeout(opening_time(&request), Arc::clone(&self.permits).acquire_owned()).await;
        let permit = permit.map_err(|_| decline(&request, "earlier commands are still ending", &log))??;

        let mut command = for_call(&self.line, &self.name, &request);
        let child = self.launcher.start(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let child = child.map_err(|error| decline(&request, &format!("can't start the command: {error}"), &log))?;
        accept(&request, &log);

        // This future is dropped when the tunnel breaks. A task of its own can still end the group in an orderly way.
        let status = tokio::spawn(run(child, tunnel, permit)).await??;
        if status.success() {
            return Ok(());
        }

        let text = format!("the command has failed ({status})");
        log.write(&text);
        Err(AppError::new(code(status), text))
    }

    /// Waits until all process groups are gone.
    pub(super) async fn ended(&self) {
        let _all_permits = self.permits.acquire_many(self.concurrency).await;
    }
}

async fn run(mut child: Child, tunnel: Tunnel, _permit: OwnedSemaphorePermit) -> io::Result<ExitStatus> {
    let (stdin, stdout) = child.take_pipes();
    let broken = tunnel.broken();
    let (from_tunnel, to_tunnel) = tokio::io::split(tunnel);
    let (gone, is_gone) = oneshot::channel();

    let supervising = async {
        tokio::select! {
            _ = child.wait() => {}
            _ = broken => {}
            _ = feed(from_tunnel, stdin) => {}
        }

        let status = end_group(child).await;
        let _output_has_ended = gone.send(());
        status
    };

    let (status, sent) = tokio::join!(supervising, send_output(stdout, to_tunnel, is_gone));
    sent.and(status)
}

/// Copies the tunnel to the command's input, and closes the input at its end. Resolves only if the tunnel fails.
async fn feed(mut tunnel: impl AsyncRead + Unpin, mut stdin: ChildStdin) -> io::Result<()> {
    match tokio::io::copy(&mut tunnel, &mut stdin).await {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => return Err(error),
        _ => drop(stdin),
    }

    // The command is free to close its input, and the caller's writes must not block then.
    tokio::io::copy(&mut tunnel, &mut tokio::io::sink()).await?;
    std::future::pending().await
}

/// Copies the command's output to the tunnel, until the output ends or the process group is gone.
async fn send_output(
    mut stdout: ChildStdout,
    mut tunnel: impl AsyncWrite + Unpin,
    mut is_gone: oneshot::Receiver<()>,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER];
    loop {
        let len = tokio::select! {
            biased;
            _ = &mut is_gone => break,
            read = stdout.read(&mut buffer) => read?,
        };
        if len == 0 {
            return tunnel.shutdown().await;
        }
        tunnel.write_all(&buffer[..len]).await?;
    }

    // A daemon that has left the group may keep the pipe open, so only the bytes that are in it now are sent.
    let unread = rustix::io::ioctl_fionread(&stdout)?;
    tokio::io::copy(&mut stdout.take(unread), &mut tunnel).await?;
    tunnel.shutdown().await
}

/// Ends the command and all other processes of its group, and gives the command's status.
async fn end_group(mut child: Child) -> io::Result<ExitStatus> {
    child.signal(Signal::TERM);
    if timeout(GRACE, child.wait_for_group()).await.is_err() {
        child.signal(Signal::KILL);
    }

    let status = child.kill().await;
    child.spare();
    status
}
