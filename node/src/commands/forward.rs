//! `sinew forward`: the caller's end of a tunnel, on a TCP connection or on standard input and output.

use std::fs::File;
use std::io::{self, IsTerminal};
use std::net::Shutdown;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use serde_json::json;
use sinew_client::{CallBuilder, Client, ConnectionEvent, Reconnect, Tunnel};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::connect::{CLOSE_TIMEOUT, connect_or_wait, few_retries, report_events};
use super::signals::Signals;
use crate::cli::{Common, Forward};
use crate::exit::{self, Code, failure};
use crate::output::Output;
use crate::runtime::raise_file_limit;

/// Bytes of the buffer for each direction of a connection.
const BUFFER: usize = 32 << 10;

/// How long a reset may wait for the data that came before it. That often says why, as when an upload is refused.
const RESET_GRACE: Duration = Duration::from_secs(1);

/// Connections that may wait to be accepted.
const BACKLOG: i32 = 4_096;

/// The pause after a failed `accept`, as when no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(crate) async fn run(forward: Forward, common: Common, output: Output) -> anyhow::Result<Code> {
    let mut signals = Signals::listen()?;
    let reconnect =
        if forward.listen.is_some() || forward.wait_for_node { Reconnect::default() } else { few_retries() };
    let client = signals.unless(connect_or_wait(&common, "sinew forward", reconnect, forward.wait_for_node)).await?;

    let mut call = client.calling(&forward.name);
    if let Some(deadline) = common.explicit_timeout() {
        call = call.deadline(deadline);
    }

    let ended = match &forward.listen {
        Some(address) => {
            tokio::spawn(report_events(client.events(), output));
            tokio::select! {
                failed = listen(address, &forward.name, call, output) => failed,
                error = given_up(&client) => Err(error),
                () = signals.next() => Ok(()),
            }
        }
        None => signals.unless(forward_stdio(call)).await.with_context(|| forward.name.clone()),
    };

    let _node_is_gone = timeout(CLOSE_TIMEOUT, client.close()).await;
    ended.map(|()| Code::Ok)
}

/// Resolves when the client has stopped reconnecting, as after its revocation.
async fn given_up(client: &Client) -> anyhow::Error {
    let mut events = client.events();
    while let Some(event) = events.next().await {
        if let ConnectionEvent::Lost { error } = event {
            return failure(if error.is_denied() { Code::Denied } else { Code::CannotConnect }, error.to_string());
        }
    }
    failure(Code::CannotConnect, "the client is closed")
}

async fn listen(address: &str, name: &str, call: CallBuilder, output: Output) -> anyhow::Result<()> {
    raise_file_limit();
    let listener = TcpListener::bind(address).await.with_context(|| format!("can't listen on {address}"))?;
    SockRef::from(&listener).listen(BACKLOG)?;

    let address = listener.local_addr()?;
    if !address.ip().is_loopback() {
        output.say(format_args!("whoever can connect to {address} reaches {name} with this client's permission"));
    }
    let words = format!("forwarding {address} to {name}, until interrupted");
    output.result(&json!({ "event": "forwarding", "name": name, "listen": address.to_string() }), words)?;

    // The node bounds the open connections, and the deadline those that wait for it.
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((socket, _)) => _ = connections.spawn(forward_socket(socket, call.clone())),
                Err(error) => {
                    output.error(format_args!("can't accept a connection: {error}"));
                    sleep(ACCEPT_PAUSE).await;
                }
            },
            Some(ended) = connections.join_next() => {
                if let Err(error) = ended? {
                    output.say(format_args!("{name}: {}", exit::words(&error)));
                }
            }
        }
    }
}

async fn forward_socket(socket: TcpStream, call: CallBuilder) -> anyhow::Result<()> {
    let socket = Socket::new(socket)?;
    Ok(socket.join(call.tunnel().await?).await?)
}

/// A TCP connection that is reset unless both its directions end cleanly, even if this process is killed.
pub(super) struct Socket(TcpStream);

impl Socket {
    pub(super) fn new(socket: TcpStream) -> io::Result<Self> {
        SockRef::from(&socket).set_linger(Some(Duration::ZERO))?;
        // Nothing else would end the stream of a peer that has vanished.
        SockRef::from(&socket).set_keepalive(true)?;
        socket.set_nodelay(true)?;
        Ok(Self(socket))
    }

    pub(super) async fn join(mut self, tunnel: Tunnel) -> io::Result<()> {
        let broken = tunnel.broken();
        let (mut from_tunnel, mut to_tunnel) = tokio::io::split(tunnel);
        let (mut from_socket, mut to_socket) = self.0.split();
        let is_reset = AtomicBool::new(false);

        let receiving = relay(&mut from_tunnel, &mut to_socket, &is_reset);
        let sending = relay(&mut from_socket, &mut to_tunnel, &is_reset);
        let both = async move { tokio::try_join!(receiving, sending) };
        let overdue = async move {
            let error = broken.await;
            sleep(RESET_GRACE).await;
            error
        };

        tokio::select! {
            biased;
            relayed = both => relayed?,
            error = overdue => return Err(error),
        };
        SockRef::from(&self.0).set_linger(None)
    }
}

/// Carries one direction of a connection. After a failed write, the other direction gets time to read up to the reset.
async fn relay(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    is_reset: &AtomicBool,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER];
    loop {
        let len = from.read(&mut buffer).await?;
        // A socket reports its reset only once. If a write got it, a read sees what looks like a clean end.
        if len == 0 && is_reset.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::ConnectionReset.into());
        }

        let written = if len == 0 { to.shutdown().await } else { to.write_all(&buffer[..len]).await };
        if written.is_err() {
            is_reset.store(true, Ordering::Relaxed);
            sleep(RESET_GRACE).await;
            return written;
        }
        if len == 0 {
            return Ok(());
        }
    }
}

async fn forward_stdio(call: CallBuilder) -> anyhow::Result<()> {
    let tunnel = call.tunnel().await?;
    let ended = tunnel.ended();
    let (mut from, mut to) = tokio::io::split(tunnel);
    let (received, has_received) = oneshot::channel();

    let receiving = async {
        copy(&mut from, &mut tokio::io::stdout()).await?;
        let _has_sent_all = received.send(());
        close_stdout()
    };
    let sending = async {
        let interrupted = async {
            let _has_failed = has_received.await;
            // A person need not end the input after the other side has hung up.
            if io::stdin().is_terminal() { Ok(()) } else { ended.await }
        };

        let mut stdin = tokio::io::stdin();
        tokio::select! {
            copied = copy(&mut stdin, &mut to) => copied?,
            interrupted = interrupted => interrupted?,
        }
        to.shutdown().await
    };

    // If the provider ends first, what it has sent must still be printed. So only an error of the input ends both.
    let sending = async {
        match sending.await {
            Err(error) if error.raw_os_error().is_some() => Err(error),
            // The provider has ended cleanly, and needed no more input.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(Ok(())),
            sent => Ok(sent),
        }
    };

    let ((), sent) = tokio::try_join!(receiving, sending)?;
    Ok(sent?)
}

/// Like `tokio::io::copy`, with a larger buffer: each read and write of standard I/O costs a switch of threads.
async fn copy(from: &mut (impl AsyncRead + Unpin), to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
    let mut buffer = vec![0; 2 * BUFFER];
    loop {
        let len = from.read(&mut buffer).await?;
        if len == 0 {
            return Ok(());
        }
        to.write_all(&buffer[..len]).await?;
        to.flush().await?;
    }
}

/// Lets the reader of standard output see its end, while this process still reads its input.
fn close_stdout() -> io::Result<()> {
    let _is_no_socket = SockRef::from(&io::stdout()).shutdown(Shutdown::Write);
    Ok(rustix::stdio::dup2_stdout(File::options().write(true).open("/dev/null")?)?)
}
