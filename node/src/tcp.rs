//! Connects to a TCP server.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::timeout;

/// The addresses of `HOST:PORT`.
pub(crate) async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = parts.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "it is not HOST:PORT"))?;

    sinew_link::resolve(host.trim_matches(['[', ']']), port).await
}

/// Connects to `HOST:PORT`, without a timeout.
pub(crate) async fn connect(address: &str) -> io::Result<TcpStream> {
    TcpStream::connect(&*resolve(address).await?).await
}

/// Like [`connect`]. The lookup of the name does not count against `limit`.
pub(crate) async fn connect_within(address: &str, limit: Duration) -> io::Result<TcpStream> {
    let addresses = resolve(address).await?;
    timeout(limit, TcpStream::connect(&*addresses)).await?
}
