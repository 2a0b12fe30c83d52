//! Byte streams over the three transports, with the packet size, windows and buffers that Sinew uses on loopback.

use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use futures::FutureExt;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{Endpoint, EndpointConfig, TokioRuntime, TransportConfig};
use sinew_peer_drivers::tls;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, join};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};

const UDP_PAYLOAD: u16 = 6500;
const UDP_BUFFER: usize = 4 << 20;
const UNIX_BUFFER: usize = 512 << 10;
const WINDOW: u32 = 2 << 20;

pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

pub type Stream = Box<dyn ByteStream>;

pub enum Listener {
    Quic(Endpoint),
    Tls(TcpListener, TlsAcceptor),
    Unix(UnixListener),
}

impl Listener {
    pub async fn bind(url: &str, pem: &Path) -> Result<Self> {
        Ok(match url.split_once("://") {
            Some(("quic", address)) => {
                let mut config =
                    quinn::ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls::server(pem)?)?));
                config.transport_config(quic_transport());
                Self::Quic(endpoint(address.parse()?, Some(config))?)
            }
            Some(("tls", address)) => Self::Tls(TcpListener::bind(address).await?, tls::server(pem)?.into()),
            Some(("unix", path)) => Self::Unix(UnixListener::bind(path)?),
            _ => bail!("{url} does not start with quic://, tls:// or unix://"),
        })
    }

    /// Exchanges one byte with the client: QUIC shows a stream only when it has data.
    pub async fn accept(&self) -> Result<Stream> {
        let mut stream: Stream = match self {
            Self::Quic(endpoint) => {
                let connection = endpoint.accept().await.context("the endpoint is closed")?.await?;
                let (send, receive) = connection.accept_bi().await?;
                Box::new(join(receive, send))
            }
            Self::Tls(listener, acceptor) => Box::new(acceptor.accept(buffered(listener.accept().await?.0)?).await?),
            Self::Unix(listener) => Box::new(widened(listener.accept().await?.0)?),
        };
        greet(&mut stream).await?;
        Ok(stream)
    }
}

pub async fn connect(url: &str, pem: &Path) -> Result<Stream> {
    let mut stream: Stream = match url.split_once("://") {
        Some(("quic", address)) => {
            let mut config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls::client(pem)?)?));
            config.transport_config(quic_transport());
            let endpoint = endpoint(([127, 0, 0, 1], 0).into(), None)?;
            let connection = endpoint.connect_with(config, address.parse()?, &tls::server_name().to_str())?.await?;
            let (send, receive) = connection.open_bi().await?;
            Box::new(join(receive, send))
        }
        Some(("tls", address)) => {
            let socket = buffered(TcpStream::connect(address).await?)?;
            Box::new(TlsConnector::from(tls::client(pem)?).connect(tls::server_name(), socket).await?)
        }
        Some(("unix", path)) => Box::new(widened(UnixStream::connect(path).await?)?),
        _ => bail!("{url} does not start with quic://, tls:// or unix://"),
    };
    greet(&mut stream).await?;
    Ok(stream)
}

/// Waits for bytes, and then reads all that have arrived and fit. Returns 0 at the end of the stream.
pub async fn read_available(stream: &mut Stream, buffer: &mut [u8]) -> Result<usize> {
    let mut count = stream.read(buffer).await?;
    while let Some(Ok(more @ 1..)) = stream.read(&mut buffer[count..]).now_or_never() {
        count += more;
    }
    Ok(count)
}

async fn greet(stream: &mut Stream) -> Result<()> {
    stream.write_u8(0).await?;
    stream.flush().await?;
    stream.read_u8().await?;
    Ok(())
}

fn buffered(socket: TcpStream) -> Result<BufReader<TcpStream>> {
    socket.set_nodelay(true)?;
    Ok(BufReader::with_capacity(tls::READ_AHEAD, socket))
}

fn widened(socket: UnixStream) -> Result<UnixStream> {
    rustix::net::sockopt::set_socket_send_buffer_size(&socket, UNIX_BUFFER)?;
    Ok(socket)
}

fn endpoint(address: SocketAddr, server: Option<quinn::ServerConfig>) -> Result<Endpoint> {
    let socket = UdpSocket::bind(address)?;
    rustix::net::sockopt::set_socket_recv_buffer_size(&socket, UDP_BUFFER)?;
    rustix::net::sockopt::set_socket_send_buffer_size(&socket, UDP_BUFFER)?;
    let mut config = EndpointConfig::default();
    config.max_udp_payload_size(UDP_PAYLOAD)?;
    Ok(Endpoint::new(config, server, socket, Arc::new(TokioRuntime))?)
}

fn quic_transport() -> Arc<TransportConfig> {
    let mut transport = TransportConfig::default();
    transport
        .initial_mtu(UDP_PAYLOAD)
        .min_mtu(UDP_PAYLOAD)
        .mtu_discovery_config(None)
        .send_window(WINDOW.into())
        .stream_receive_window(WINDOW.into());
    Arc::new(transport)
}
