use std::future::poll_fn;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use quinn::congestion::CubicConfig;
use quinn::crypto::rustls::{HandshakeData, QuicClientConfig, QuicServerConfig};
use quinn::{
    AckFrequencyConfig, ClientConfig, Connecting, Connection, ConnectionError, ConnectionId, Endpoint, EndpointConfig,
    IdleTimeout, MtuDiscoveryConfig, ReadError, RecvStream, SendStream, ServerConfig, TransportConfig,
    TransportErrorCode, VarInt, WriteError,
};
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use rustls::pki_types::CertificateDer;
use sinew_wire::PeerId;
use sinew_wire::round_trip::patience;
use tokio::io::ReadBuf;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tracing::debug;

use crate::connection_id::ConnectionIds;
use crate::inline::{self, InlineRuntime};
use crate::shared_port::Handed;
use crate::socket::{Families, is_local};
use crate::tls::{Credentials, SERVER_NAME, peer_of_chain};
use crate::verifier::PeerVerifier;
use crate::{LinkConfig, LinkError, socket};

/// Both halves of the link were dropped.
const CLOSE_DROPPED: VarInt = VarInt::from_u32(0);
/// The link was aborted.
const CLOSE_ABORTED: VarInt = VarInt::from_u32(1);

/// Writes up to this size poll the driver inline. Larger ones leave the sending to another thread, while the writer
/// prepares the next batch.
const INLINE: usize = 16 << 10;

/// Initial congestion window on loopback. With the ten packets of RFC 9002, a busy new link waits several times for
/// acknowledgements that the peer may delay by 25 ms (`max_ack_delay`), which adds up to 80 ms.
const LOCAL_WINDOW: u64 = 1 << 20;

/// Packets that a loopback peer may leave unacknowledged, for up to 25 ms (draft-ietf-quic-ack-frequency). RFC 9000
/// acknowledges every second packet, so on a lightly loaded link every second message waits while an ACK is sent. Loss
/// is still reported at once. Not used between hosts, where slow start needs frequent acknowledgements.
const LOCAL_ACKS: u32 = 8;

/// Keep-alive interval of a dialer. A restarted listener answers the next packet with a reset, so an idle link notices
/// a restart within this time.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// Limits on attempts that are not accepted yet: their number, and their buffered bytes, each and in total.
const MAX_WAITING: usize = 1024;
const WAITING_BYTES: u64 = 64 << 10;
const ALL_WAITING_BYTES: u64 = 8 << 20;

/// Largest payload that works with segmentation offload. quinn writes up to ten packets at once, and a write above the
/// kernel's limit of 65,507 bytes is silently lost.
const LARGEST_SEGMENT: u16 = 6550;

/// The initial payload size, which every path supports (RFC 9000).
const INITIAL_PAYLOAD: u16 = 1200;

/// The precision of MTU discovery between hosts, with which it reaches Ethernet's size in two probes. The default needs
/// four in each direction, which cost twice as much as the handshake.
const PAYLOAD_STEP: u16 = 126;

/// The application protocol of the overlay.
pub(crate) const OVERLAY_ALPN: &[u8] = b"libp2p";

/// Says in a node's first packet what its connection is for, by the start of the connection id.
///
/// quinn fixes a connection's windows and timeouts before it reveals the ALPN, and has answered by then. With the mark, a
/// socket that serves both planes picks the right settings, and the right queue. The ALPN still decides what is served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mark {
    Overlay,
    /// A link to a socket of the overlay.
    Link,
}

impl Mark {
    const fn prefix(self) -> &'static [u8; 8] {
        match self {
            Self::Overlay => b"sinew/ov",
            Self::Link => b"sinew/ln",
        }
    }

    pub(crate) fn of(incoming: &quinn::Incoming) -> Option<Self> {
        [Self::Overlay, Self::Link].into_iter().find(|mark| incoming.orig_dst_cid().starts_with(mark.prefix()))
    }

    /// The other 12 bytes are random. QUIC needs at least 8 (RFC 9000, section 7.2).
    pub(crate) fn put_on(self, client: &mut ClientConfig) {
        client.initial_dst_cid_provider(Arc::new(move || {
            let mut random = [0; 12];
            SystemRandom::new().fill(&mut random).expect("the handshake's keys come from the same source");
            ConnectionId::new(&[&self.prefix()[..], &random].concat())
        }));
    }
}

/// The QUIC connection that both halves of a link share. It is closed when the second half is dropped.
#[derive(Debug)]
pub(crate) struct SharedConnection {
    connection: Connection,
    /// `None` for a dialled link.
    windows: Option<Arc<WindowBudget>>,
}

/// The budget for unacknowledged and unread bytes of all links of a listener. Each link gets an equal share, up to the
/// configured window.
#[derive(Debug)]
pub(crate) struct WindowBudget {
    total: u64,
    max_share: u64,
    links: AtomicU64,
}

impl WindowBudget {
    /// The smallest window per link. A smaller one would stall a link that has any network latency.
    const MIN_SHARE: u64 = 64 << 10;

    pub(crate) fn new(config: &LinkConfig) -> Arc<Self> {
        let max_share = u64::from(config.send_window.min(config.receive_window)).max(Self::MIN_SHARE);
        Arc::new(Self { total: config.shared_windows, max_share, links: AtomicU64::new(0) })
    }

    fn share(&self) -> u64 {
        (self.total / self.links.load(Ordering::Relaxed).max(1)).clamp(Self::MIN_SHARE, self.max_share)
    }
}

impl Drop for SharedConnection {
    fn drop(&mut self) {
        if let Some(windows) = &self.windows {
            windows.links.fetch_sub(1, Ordering::Relaxed);
        }
        let path = self.connection.stats().path;
        debug!(
            remote = %self.connection.remote_address(),
            rtt = ?path.rtt,
            mtu = path.current_mtu,
            packets = path.sent_packets,
            lost = path.lost_packets,
            "closing a QUIC link"
        );
        self.connection.close(CLOSE_DROPPED, b"the peer dropped the link");
    }
}

#[derive(Debug)]
pub(crate) struct QuicReader {
    stream: RecvStream,
    open: Arc<SharedConnection>,
}

#[derive(Debug)]
pub(crate) struct QuicWriter {
    /// Set for a dialled link, whose program may exit right after the last write.
    driver: Option<Waker>,
    stream: SendStream,
    open: Arc<SharedConnection>,
    /// The link's share of its listener's windows, as it was last applied. Zero for a dialled link.
    share: u64,
    /// The send window while no bulk data limits it.
    full_window: u64,
    /// The send window that was last applied to the link.
    send_window: u64,
}

/// A listener's configurations for loopback peers and for remote peers.
#[derive(Debug)]
pub(crate) struct ServerConfigs {
    local: Arc<ServerConfig>,
    remote: Arc<ServerConfig>,
    windows: Arc<WindowBudget>,
    tls: rustls::ServerConfig,
    /// Takes the overlay's connections on a shared port.
    pub(crate) overlay: Option<mpsc::Sender<Handed>>,
}

impl ServerConfigs {
    pub(crate) fn new(tls: rustls::ServerConfig, config: &LinkConfig) -> io::Result<Self> {
        let crypto = QuicServerConfig::try_from(tls.clone()).map_err(io::Error::other)?;
        let mut remote = ServerConfig::with_crypto(Arc::new(crypto));
        remote
            .max_incoming(MAX_WAITING)
            .incoming_buffer_size(WAITING_BYTES)
            .incoming_buffer_size_total(ALL_WAITING_BYTES);
        let mut local = remote.clone();
        local.transport_config(Arc::new(transport(config, true, 1)));
        remote.transport_config(Arc::new(transport(config, false, 1)));

        let windows = WindowBudget::new(config);
        Ok(Self { local: Arc::new(local), remote: Arc::new(remote), windows, tls, overlay: None })
    }

    /// The same with the overlay's ALPN, whose connections go to `overlay`.
    pub(crate) fn shared_with(&self, overlay: mpsc::Sender<Handed>, config: &LinkConfig) -> io::Result<Self> {
        let mut tls = self.tls.clone();
        tls.alpn_protocols.push(OVERLAY_ALPN.to_vec());
        Ok(Self { overlay: Some(overlay), ..Self::new(tls, config)? })
    }
}

/// A link that has passed its handshake.
pub(crate) type Established = (PeerId, QuicReader, QuicWriter);

pub(crate) fn listen(
    address: SocketAddr,
    families: Families,
    credentials: &Credentials,
    config: &LinkConfig,
) -> Result<(Endpoint, ServerConfigs), ListenError> {
    let tls = credentials.server_config().map_err(|error| ListenError::Setup(error.to_string()))?;
    let configs = ServerConfigs::new(tls, config).map_err(|error| ListenError::Setup(error.to_string()))?;
    let server = Some(ServerConfig::clone(&configs.remote));
    Ok((endpoint((address, families), restartable_endpoint(credentials), server, config)?, configs))
}

/// Why an endpoint cannot listen.
#[derive(Debug)]
pub(crate) enum ListenError {
    Io(io::Error),
    Setup(String),
}

impl From<io::Error> for ListenError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Derives the keys for connection ids and reset tokens from the identity. A restarted listener can then recognise
/// packets of its previous incarnation and answer with a stateless reset (RFC 9000, section 10.3), so that peers need
/// not wait for a timeout.
fn restartable_endpoint(credentials: &Credentials) -> EndpointConfig {
    let reset = credentials.secret_for(b"sinew/1 stateless reset");
    let ids = credentials.secret_for(b"sinew/1 connection ids");
    let mut endpoint = EndpointConfig::new(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, &reset)));
    // A reset is smaller than the packet it answers, so there is no amplification. A non-zero interval would allow only
    // one reset per batch of datagrams and keep thousands of peers retransmitting.
    endpoint.min_reset_interval(Duration::ZERO);
    endpoint.cid_generator(move || Box::new(ConnectionIds::new(&ids)));
    endpoint
}

pub(crate) fn dialling_endpoint(address: SocketAddr, config: &LinkConfig) -> io::Result<Endpoint> {
    endpoint((address, Families::Both), EndpointConfig::default(), None, config)
}

/// Must be called inside of a tokio runtime.
fn endpoint(
    (address, families): (SocketAddr, Families),
    mut endpoint: EndpointConfig,
    server: Option<ServerConfig>,
    config: &LinkConfig,
) -> io::Result<Endpoint> {
    let largest = config.local_udp_payload.max(config.remote_udp_payload);
    endpoint
        .max_udp_payload_size(largest)
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "a UDP payload is from 1200 to 65527 bytes"))?;
    endpoint_on(socket::udp(address, families, config.socket_buffer)?, endpoint, server)
}

pub(crate) fn endpoint_on(
    socket: UdpSocket,
    endpoint: EndpointConfig,
    server: Option<ServerConfig>,
) -> io::Result<Endpoint> {
    #[cfg(unix)]
    let socket = Arc::new(crate::quic_socket::QuicSocket::new(socket)?);
    #[cfg(not(unix))]
    let socket = quinn::Runtime::wrap_udp_socket(&InlineRuntime, socket)?;
    Endpoint::new_with_abstract_socket(endpoint, server, socket, Arc::new(InlineRuntime))
}

fn transport(config: &LinkConfig, local: bool, streams_of_peer: u32) -> TransportConfig {
    let mut transport = TransportConfig::default();
    let payload = if local { config.local_udp_payload } else { config.remote_udp_payload };
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(payload);
    if local {
        // Send one probe of the largest size instead of searching: quinn parses probe padding byte by byte, so a search
        // takes a third of the CPU time of a new connection. If the probe is lost, as with a container port published
        // on loopback, packets keep their initial size.
        discovery.minimum_change(payload.saturating_sub(INITIAL_PAYLOAD).max(1));
    } else {
        discovery.minimum_change(PAYLOAD_STEP);
    }
    transport
        .max_concurrent_bidi_streams(streams_of_peer.into())
        .max_concurrent_uni_streams(0u32.into())
        .datagram_receive_buffer_size(None)
        .max_idle_timeout(IdleTimeout::try_from(config.idle_timeout).ok())
        .send_window(config.send_window.into())
        .stream_receive_window(config.receive_window.into())
        .receive_window(config.receive_window.into())
        .enable_segmentation_offload(config.segmentation_offload && payload <= LARGEST_SEGMENT)
        .mtu_discovery_config(Some(discovery));
    if local {
        let mut congestion = CubicConfig::default();
        congestion.initial_window(LOCAL_WINDOW);
        let mut acks = AckFrequencyConfig::default();
        acks.ack_eliciting_threshold(LOCAL_ACKS.into());
        transport.congestion_controller_factory(Arc::new(congestion)).ack_frequency_config(Some(acks));
    }
    transport
}

/// The smoothed round-trip time. Zero on loopback, where it would measure load rather than distance.
pub(crate) fn rtt(connection: &Connection) -> Duration {
    if is_local(connection.remote_address()) { Duration::ZERO } else { connection.rtt() }
}

pub(crate) async fn connect(
    endpoint: &Endpoint,
    (address, mark): (SocketAddr, Option<Mark>),
    credentials: &Credentials,
    expected: Option<PeerId>,
    config: &LinkConfig,
) -> Result<Established, LinkError> {
    let setup = |error: &dyn std::fmt::Display| LinkError::Handshake(error.to_string());
    let verifier = Arc::new(PeerVerifier::expecting(expected));
    let tls = credentials.client_config(Arc::clone(&verifier)).map_err(|error| setup(&error))?;
    let crypto = QuicClientConfig::try_from(tls).map_err(|error| setup(&error))?;
    let mut client = ClientConfig::new(Arc::new(crypto));
    let mut transport = transport(config, is_local(address), 0);
    transport.keep_alive_interval(config.keep_alive.then_some(KEEP_ALIVE));
    client.transport_config(Arc::new(transport));
    mark.into_iter().for_each(|mark| mark.put_on(&mut client));
    let (connecting, driver) = inline::with_driver(|| endpoint.connect_with(client, address, SERVER_NAME));
    let connecting = connecting.map_err(|error| setup(&error))?;
    let connection = tokio::select! {
        biased;
        connected = timeout(config.handshake_timeout, connecting) => match connected {
            Ok(Ok(connection)) => connection,
            Ok(Err(error)) => return Err(verifier.why().map_or_else(|| error_of(error), LinkError::from)),
            Err(_) => return Err(LinkError::HandshakeTimeout(config.handshake_timeout)),
        },
        // A NAT calls a punched hole closed, except to the socket that has punched it.
        error = socket::unreachable(address), if mark.is_none() => return Err(LinkError::Io(error)),
    };
    // This does not wait: the listener granted one stream during the handshake.
    let (send, receive) = connection.open_bi().await.map_err(error_of)?;
    let (peer, reader, writer) = established(connection, send, receive, None, config.send_window.into())?;
    Ok((peer, reader, QuicWriter { driver, ..writer }))
}

/// Fails after `limit`, stretched to the round trip that the handshake has measured so far.
pub(crate) async fn accept(
    incoming: quinn::Incoming,
    configs: &ServerConfigs,
    limit: Duration,
) -> Result<Established, LinkError> {
    let config = if is_local(incoming.remote_address()) { &configs.local } else { &configs.remote };
    let (begun, mut connecting) =
        (tokio::time::Instant::now(), incoming.accept_with(Arc::clone(config)).map_err(error_of)?);
    if let Some(overlay) = &configs.overlay
        && timeout(limit, wants_overlay(&mut connecting)).await.map_err(|_| LinkError::HandshakeTimeout(limit))??
    {
        let _refused_if_full = overlay.try_send(Handed::Answered(connecting));
        return Err(LinkError::ForOverlay);
    }

    // Only to see the round trip. Nothing is read or written before the handshake has ended.
    let (connection, handshake) =
        connecting.into_0rtt().map_err(|_| LinkError::Handshake("it has not begun".to_owned()))?;
    let mut opening = pin!(async {
        handshake.await;
        connection.accept_bi().await
    });
    let (send, receive) = loop {
        let limit = patience(limit, rtt(&connection));
        match tokio::time::timeout_at(begun + limit, &mut opening).await {
            Ok(opened) => break opened.map_err(error_of)?,
            Err(_) if patience(limit, rtt(&connection)) > limit => {}
            Err(_) => return Err(LinkError::HandshakeTimeout(limit)),
        }
    };
    established(connection.clone(), send, receive, Some(Arc::clone(&configs.windows)), configs.windows.share())
}

/// For a peer whose first packet has no [`Mark`], such as a node that is too old, and has to learn why it is refused.
async fn wants_overlay(connecting: &mut Connecting) -> Result<bool, LinkError> {
    let hello = connecting.handshake_data().await.map_err(error_of)?.downcast::<HandshakeData>();
    Ok(hello.is_ok_and(|hello| hello.protocol.as_deref() == Some(OVERLAY_ALPN)))
}

fn established(
    connection: Connection,
    send: SendStream,
    receive: RecvStream,
    windows: Option<Arc<WindowBudget>>,
    full_window: u64,
) -> Result<Established, LinkError> {
    let peer = peer_of(&connection)?;
    if let Some(windows) = &windows {
        windows.links.fetch_add(1, Ordering::Relaxed);
    }
    let open = Arc::new(SharedConnection { connection, windows });
    let reader = QuicReader { stream: receive, open: Arc::clone(&open) };
    Ok((peer, reader, QuicWriter { stream: send, open, share: 0, full_window, send_window: 0, driver: None }))
}

/// The peer of a finished handshake.
pub(crate) fn peer_of(connection: &Connection) -> Result<PeerId, LinkError> {
    let chain = connection.peer_identity().and_then(|any| any.downcast::<Vec<CertificateDer<'static>>>().ok());
    peer_of_chain(chain.as_deref().map(Vec::as_slice))
}

impl QuicReader {
    pub(crate) fn connection(&self) -> &Connection {
        &self.open.connection
    }

    /// Reads all available bytes that fit. Reads nothing at the end of the stream.
    pub(crate) fn poll_read(&mut self, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<Result<(), LinkError>> {
        self.stream.poll_read_buf(cx, room).map_err(|error| match error {
            ReadError::Reset(_) => LinkError::Closed("the peer gave the link up".to_owned()),
            ReadError::ConnectionLost(error) => error_of(error),
            other => LinkError::Transport(other.to_string()),
        })
    }
}

impl QuicWriter {
    pub(crate) async fn send(&mut self, chunks: &mut [Bytes]) -> Result<(), LinkError> {
        let bytes: usize = chunks.iter().map(Bytes::len).sum();
        let mut writing = pin!(self.stream.write_all_chunks(chunks));
        let written =
            if bytes <= INLINE { poll_fn(|cx| inline::run(|| writing.as_mut().poll(cx))).await } else { writing.await };
        written.map_err(write_error)
    }

    /// Fits the windows to the link's share, and the send window also to the `turn` of bulk data. A change of less than
    /// an eighth is skipped.
    pub(crate) fn fit_windows(&mut self, turn: Option<usize>) {
        let SharedConnection { connection, windows } = &*self.open;
        if let Some(share) = windows.as_ref().map(|windows| windows.share())
            && share.abs_diff(self.share) > self.share / 8
        {
            self.share = share;
            self.full_window = share;
            connection.set_receive_window(VarInt::from_u64(share).unwrap_or(VarInt::MAX));
        }

        // One congestion window is in flight. A second keeps the link busy while a loss is repaired.
        let needed =
            turn.map_or(u64::MAX, |turn| connection.stats().path.cwnd.saturating_mul(2).saturating_add(turn as u64));
        let window = needed.min(self.full_window);
        if window.abs_diff(self.send_window) > self.send_window / 8 {
            self.send_window = window;
            connection.set_send_window(window);
        }
    }

    /// Writes the last chunks and the FIN, in one packet if they fit. The peer's reply then acknowledges the FIN too.
    /// If the FIN were sent separately, the peer could wait 25 ms (`max_ack_delay`) before acknowledging it.
    pub(crate) async fn send_last(&mut self, chunks: &mut [Bytes]) -> Result<(), LinkError> {
        let mut ending = pin!(async {
            self.stream.write_all_chunks(chunks).await.map_err(write_error)?;
            self.stream.finish().map_err(|_| LinkError::ClosedHere)
        });
        poll_fn(|cx| {
            inline::run_last(|| {
                self.driver.iter().for_each(Waker::wake_by_ref);
                ending.as_mut().poll(cx)
            })
        })
        .await
    }

    /// Waits until the peer has acknowledged the whole finished stream.
    pub(crate) async fn finish(self) -> Result<(), LinkError> {
        match self.stream.stopped().await {
            Ok(None) => Ok(()),
            Ok(Some(_)) => Err(LinkError::Closed("the peer stopped reading".to_owned())),
            Err(quinn::StoppedError::ConnectionLost(error)) => Err(error_of(error)),
            Err(other) => Err(LinkError::Transport(other.to_string())),
        }
    }

    pub(crate) fn abort(&self) {
        self.open.connection.close(CLOSE_ABORTED, b"the peer gave the link up");
    }
}

fn write_error(error: WriteError) -> LinkError {
    match error {
        WriteError::Stopped(_) => LinkError::Closed("the peer stopped reading".to_owned()),
        WriteError::ConnectionLost(error) => error_of(error),
        other => LinkError::Transport(other.to_string()),
    }
}

/// TLS alerts travel as transport errors with this bit.
const CRYPTO_ERROR: u64 = 0x100;

fn is_crypto(code: TransportErrorCode) -> bool {
    (CRYPTO_ERROR..2 * CRYPTO_ERROR).contains(&u64::from(code))
}

pub(crate) fn error_of(error: ConnectionError) -> LinkError {
    match error {
        ConnectionError::TransportError(error) if is_crypto(error.code) => match certificate_problem(&error.reason) {
            Some(why) => LinkError::Certificate(why.to_owned()),
            None => LinkError::Handshake(error.reason),
        },
        ConnectionError::ConnectionClosed(close) if close.error_code == TransportErrorCode::CONNECTION_REFUSED => {
            LinkError::Busy
        }
        ConnectionError::ConnectionClosed(close) if is_crypto(close.error_code) => {
            let reason = String::from_utf8_lossy(&close.reason);
            LinkError::Rejected(certificate_problem(&reason).unwrap_or(&reason).to_owned())
        }
        ConnectionError::ConnectionClosed(close) => LinkError::Closed(close.to_string()),
        ConnectionError::ApplicationClosed(close) => {
            LinkError::Closed(String::from_utf8_lossy(&close.reason).into_owned())
        }
        ConnectionError::Reset => LinkError::Reset,
        ConnectionError::TimedOut => LinkError::TimedOut,
        ConnectionError::LocallyClosed => LinkError::ClosedHere,
        ConnectionError::VersionMismatch => LinkError::Handshake("no common version of QUIC".to_owned()),
        other => LinkError::Transport(other.to_string()),
    }
}

/// Extracts our verifier's reason from the error text of rustls.
fn certificate_problem(text: &str) -> Option<&str> {
    let why = text.strip_prefix("invalid peer certificate: ")?;
    Some(why.strip_prefix("Other(OtherError(").and_then(|why| why.strip_suffix("))")).unwrap_or(why))
}

#[cfg(test)]
mod tests;
