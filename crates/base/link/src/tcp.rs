use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use sinew_wire::PeerId;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use tracing::debug;

use crate::LinkError;
use crate::carrier::{Carrier, noting_reads};
use crate::error::HUNG_UP;
use crate::signs::Counts;
use crate::tls::{Credentials, SERVER_NAME, error_of_io, peer_of_chain};
use crate::verifier::PeerVerifier;

/// Maximum encrypted bytes that a link buffers for its socket, so that one batch takes one system call.
const TLS_BUFFER: usize = 256 << 10;

/// Maximum slices per vectored write. The writer has already merged small chunks, so this is a large batch.
const SLICES: usize = 64;

type Shared = Arc<Mutex<TlsStream<Carrier>>>;

/// Reads and writes share the TLS state, so they share its lock, which is never held across a wait.
#[derive(Debug)]
pub(crate) struct TlsReader {
    stream: Shared,
    /// Either side of a handshake waits for one round trip. Zero on loopback.
    pub(crate) round_trip: Duration,
    /// Those of its link.
    pub(crate) counts: Arc<Counts>,
}

impl TlsReader {
    pub(crate) fn stop_keep_alive(&self) {
        if let Some(socket) = self.stream.lock().get_ref().0.socket() {
            stop_keep_alive(socket);
        }
    }
}

pub(crate) fn stop_keep_alive(socket: &TcpStream) {
    let _only_costs_bytes = SockRef::from(socket).set_keepalive(false);
}

#[derive(Debug)]
pub(crate) struct TlsWriter {
    stream: Shared,
    /// The current limit on unsent bytes in the kernel.
    unsent: u32,
}

pub(crate) type Established = (PeerId, TlsReader, TlsWriter);

/// Names `host` in the handshake (SNI), by which ingresses and firewalls route.
pub(crate) async fn connect(
    stream: Carrier,
    host: &str,
    credentials: &Credentials,
    expected: Option<PeerId>,
) -> Result<Established, LinkError> {
    stream.socket().map_or(Ok(()), set_options)?;
    let verifier = Arc::new(PeerVerifier::expecting(expected));
    let mut config = credentials.client_config(verifier).map_err(|error| LinkError::Handshake(error.to_string()))?;

    let name = ServerName::try_from(host.to_owned());
    config.enable_sni = name.is_ok();
    let name = name.or_else(|_| ServerName::try_from(SERVER_NAME)).expect("the constant is a name");

    let connecting = TlsConnector::from(Arc::new(config))
        .connect_with(name, stream.read_ahead(), |tls| tls.set_buffer_limit(Some(TLS_BUFFER)));
    let begun = Instant::now();
    established(connecting.await.map_err(handshake_error)?.into(), begun)
}

pub(crate) async fn accept(stream: Carrier, config: &Arc<rustls::ServerConfig>) -> Result<Established, LinkError> {
    stream.socket().map_or(Ok(()), set_options)?;
    let accepting = TlsAcceptor::from(Arc::clone(config))
        .accept_with(stream.read_ahead(), |tls| tls.set_buffer_limit(Some(TLS_BUFFER)));
    let begun = Instant::now();
    established(accepting.await.map_err(handshake_error)?.into(), begun)
}

fn handshake_error(error: io::Error) -> LinkError {
    match error_of_io(error) {
        LinkError::Reset => LinkError::Handshake(HUNG_UP.to_owned()),
        error => error,
    }
}

fn established(stream: TlsStream<Carrier>, begun: Instant) -> Result<Established, LinkError> {
    let tls = stream.get_ref().1;
    if tls.alpn_protocol() != Some(crate::tls::ALPN) {
        return Err(LinkError::Handshake("the peer does not speak sinew/1".to_owned()));
    }
    let peer = peer_of_chain(tls.peer_certificates())?;
    let is_local =
        stream.get_ref().0.socket().is_some_and(|socket| socket.peer_addr().is_ok_and(crate::socket::is_local));
    let round_trip = if is_local { Duration::ZERO } else { begun.elapsed() };
    let shared = Arc::new(Mutex::new(stream));
    let reader = TlsReader { stream: Arc::clone(&shared), round_trip, counts: Arc::default() };
    Ok((peer, reader, TlsWriter { stream: shared, unsent: UNSENT }))
}

impl TlsReader {
    /// Reads one or more TLS records. Reads nothing at the end of the stream.
    pub(crate) fn poll_read(&mut self, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<Result<(), LinkError>> {
        let (read, has_read) = noting_reads(|| poll_read(&self.stream, cx, room));
        if has_read && read.is_pending() {
            self.counts.read_part_of_record();
        }
        read
    }
}

fn poll_read(shared: &Shared, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<Result<(), LinkError>> {
    Pin::new(&mut *shared.lock()).poll_read(cx, room).map_err(error_of_io)
}

impl TlsWriter {
    /// Lowers the kernel's limit on unsent bytes to about a `turn` of bulk data, or restores it.
    pub(crate) fn limit_unsent(&mut self, turn: Option<usize>) {
        let unsent = turn.map_or(UNSENT, |turn| turn.next_power_of_two().min(UNSENT as usize) as u32);
        if std::mem::replace(&mut self.unsent, unsent) != unsent {
            #[cfg(target_os = "linux")]
            if let Some(socket) = self.stream.lock().get_ref().0.socket() {
                let _only_costs_latency = SockRef::from(socket).set_tcp_notsent_lowat(unsent);
            }
        }
    }

    pub(crate) async fn send(&mut self, chunks: &mut [Bytes]) -> Result<(), LinkError> {
        write_chunks::<SLICES>(chunks, |cx, slices| Pin::new(&mut *self.stream.lock()).poll_write_vectored(cx, slices))
            .await
            .map_err(error_of_io)?;
        poll_fn(|cx| Pin::new(&mut *self.stream.lock()).poll_flush(cx)).await.map_err(error_of_io)
    }

    /// Shuts down the sending side. If the reader was dropped, discards input until the peer closes too: closing a
    /// socket with unread bytes resets the connection and loses unsent data.
    pub(crate) async fn finish(self) -> Result<(), LinkError> {
        poll_fn(|cx| Pin::new(&mut *self.stream.lock()).poll_shutdown(cx)).await.map_err(error_of_io)?;
        let mut discarded = vec![0; 4 << 10];
        while Arc::strong_count(&self.stream) == 1 {
            let mut room = ReadBuf::new(&mut discarded);
            if poll_fn(|cx| poll_read(&self.stream, cx, &mut room)).await.is_err() || room.filled().is_empty() {
                break;
            }
        }
        Ok(())
    }

    pub(crate) fn abort(&self) {
        self.stream.lock().get_mut().0.abort();
    }
}

/// Limit on unsent bytes in the kernel. More would add no throughput and would delay pings: 4 MiB take half a minute at
/// 1 Mbit/s.
const UNSENT: u32 = 128 << 10;

/// TCP keep-alive that detects a vanished host within 9 s. The kernel of a stopped process still answers.
const KEEP_ALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(5)).with_interval(Duration::from_secs(1)).with_retries(4);

/// Sets the socket options for low latency and for detecting a vanished host.
///
/// By default TCP doubles its retransmission timeout after each loss. At 20 % loss that occasionally stalls the stream
/// for two seconds. Linux can retry six times without backoff when too few packets are in flight to cause congestion.
pub(crate) fn set_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    // Some sandboxes lack these options. The link works without them.
    let optional = |what: &str, set: io::Result<()>| {
        if let Err(error) = set {
            debug!(%error, "cannot set {what}");
        }
    };
    optional("SO_KEEPALIVE", socket.set_tcp_keepalive(&KEEP_ALIVE));
    #[cfg(target_os = "linux")]
    {
        optional("TCP_THIN_LINEAR_TIMEOUTS", socket.set_tcp_thin_linear_timeouts(true));
        // On loopback, the limit would only move the backlog into this process.
        if !stream.peer_addr().is_ok_and(crate::socket::is_local) {
            optional("TCP_NOTSENT_LOWAT", socket.set_tcp_notsent_lowat(UNSENT));
        }
    }
    Ok(())
}

/// Writes all chunks with vectored writes of at most `N` slices.
pub(crate) async fn write_chunks<const N: usize>(
    mut chunks: &mut [Bytes],
    mut write: impl FnMut(&mut Context<'_>, &[IoSlice<'_>]) -> Poll<io::Result<usize>>,
) -> io::Result<()> {
    while !chunks.is_empty() {
        let writing = poll_fn(|cx| {
            let mut slices = [IoSlice::new(&[]); N];
            let count = slices.iter_mut().zip(&*chunks).map(|(slice, chunk)| *slice = IoSlice::new(chunk)).count();
            write(cx, &slices[..count])
        });
        match writing.await? {
            0 => return Err(io::ErrorKind::ConnectionReset.into()),
            written => chunks = advance(chunks, written),
        }
    }
    Ok(())
}

/// Takes `count` written bytes off the front.
fn advance(mut chunks: &mut [Bytes], mut count: usize) -> &mut [Bytes] {
    while let Some(first) = chunks.first_mut() {
        if count < first.len() {
            first.advance(count);
            break;
        }
        count -= first.len();
        chunks = &mut chunks[1..];
    }
    chunks
}
