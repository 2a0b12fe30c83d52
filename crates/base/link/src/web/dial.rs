//! Opens a WebSocket to a node.

use std::io;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::ext::ReasonPhrase;
use hyper::{Request, Response, StatusCode, header};
use rustls::pki_types::ServerName;
use rustls::{CertificateError, Error};
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio_rustls::{TlsConnector, TlsStream};
use tungstenite::handshake::client::generate_key;

use super::forward_proxy::ForwardProxy;
use super::http::HttpConnection;
use super::stream::{WebSocketStream, websocket_accept};
use super::trust;
use crate::address::{WebAddress, authority};
use crate::carrier::{ByteStream, Carrier};
use crate::race::{ATTEMPT_DELAY, race};
use crate::resolver::resolve;
use crate::tcp;

/// The header in which a node says why it refuses a WebSocket. A proxy may compress or replace the body.
pub const REFUSAL_HEADER: &str = "sinew-refusal";

/// What a WebSocket carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Plane {
    /// What a `tls://` listener speaks.
    Link,
    /// What a TCP listener of the overlay speaks.
    Overlay,
}

impl Plane {
    /// Its name in `Sec-WebSocket-Protocol`.
    pub const fn subprotocol(self) -> &'static str {
        match self {
            Self::Link => "sinew.link.1",
            Self::Overlay => "sinew.overlay.1",
        }
    }
}

/// Boxed, so that it is compiled once and does not enlarge the dials of other transports.
type Opening<'a> = Pin<Box<dyn Future<Output = io::Result<Box<dyn ByteStream>>> + Send + 'a>>;

/// Opens a WebSocket, through the proxy of the environment if there is one. The node is not authenticated yet.
///
/// It has no timeout. Dropping the future closes the connection.
pub fn open_websocket(target: WebAddress<'_>, plane: Plane) -> Opening<'_> {
    Box::pin(async move {
        let stream = connect_securely(target).await?;
        let stream = upgrade(stream, target, plane).await?;
        Ok(Box::new(WebSocketStream::client(stream)) as Box<dyn ByteStream>)
    })
}

/// Connects to a web server. With `tls`, the proxy and the trusted certificates are those of [`open_websocket`].
///
/// It has no timeout. Dropping the future closes the connection.
pub fn connect_to_web(host: &str, port: u16, tls: bool) -> Opening<'_> {
    Box::pin(async move {
        let stream = match tls {
            true => connect_securely(WebAddress { host, port, path: "/" }).await?,
            false => connect(host, port).await?,
        };
        Ok(Box::new(stream) as Box<dyn ByteStream>)
    })
}

/// The host that a dial connects to: the proxy, if there is one. An invalid proxy fails the dial itself.
pub(crate) fn first_host(target: WebAddress<'_>) -> Option<String> {
    let proxy = ForwardProxy::of_environment(target).ok()?;
    Some(proxy.map_or_else(|| target.host.to_owned(), |proxy| proxy.host))
}

async fn connect_securely(target: WebAddress<'_>) -> io::Result<Carrier> {
    let stream = match ForwardProxy::of_environment(target)? {
        Some(proxy) => tunnel(&proxy, target).await.map_err(|error| {
            io::Error::other(format!("the proxy {} of HTTPS_PROXY: {error}", authority(&proxy.host, proxy.port)))
        })?,
        None => connect(target.host, target.port).await?,
    };
    secure(stream, target.host).await
}

async fn connect(host: &str, port: u16) -> io::Result<Carrier> {
    let resolved = resolve(host, port).await;
    let resolved = resolved.map_err(|error| io::Error::other(format!("cannot resolve {host}: {error}")))?;

    let attempts: Vec<_> = resolved.into_iter().map(TcpStream::connect).collect();
    let connected = race(attempts, ATTEMPT_DELAY).await;
    let socket = connected.map_err(|mut errors| errors.pop().expect("a resolved host has an address"))?;

    tcp::set_options(&socket)?;
    // Such probes would only show that a proxy is alive, and a leaf may pay for each byte.
    tcp::stop_keep_alive(&socket);
    Ok(Carrier::Tcp(socket))
}

async fn tunnel(proxy: &ForwardProxy, target: WebAddress<'_>) -> io::Result<Carrier> {
    let mut stream = connect(&proxy.host, proxy.port).await?;
    if proxy.tls {
        stream = secure(stream, &proxy.host).await?;
    }

    let mut connection = HttpConnection::over(Box::new(stream)).await?;
    let response = connection.send(proxy.request(target)?).await?;
    let remedy = match response.status().as_u16() {
        200..=299 => return Ok(Carrier::nested(connection.upgrade(response).await?)),
        401 | 407 => "it needs a valid login, as in http://USER:PASSWORD@HOST:PORT",
        _ => "to go around it, add the host to NO_PROXY",
    };
    Err(io::Error::other(format!("it answers {}; {remedy}", status_line(&response))))
}

async fn secure(stream: Carrier, host: &str) -> io::Result<Carrier> {
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let config = spawn_blocking(trust::client_config).await??;

    match TlsConnector::from(Arc::new(config)).connect(name, stream).await {
        Ok(stream) => Ok(Carrier::nested(TlsStream::from(stream))),
        Err(error) => Err(io::Error::other(match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
                format!("its certificate is not trusted: {}", trust::REMEDY)
            }
            Some(Error::InvalidCertificate(_)) => error.to_string(),
            _ => format!("no HTTPS on that port: {error}"),
        })),
    }
}

async fn upgrade(stream: Carrier, target: WebAddress<'_>, plane: Plane) -> io::Result<Box<dyn ByteStream>> {
    let key = generate_key();
    let request = Request::get(target.path)
        .header(header::HOST, target.authority())
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_VERSION, "13")
        .header(header::SEC_WEBSOCKET_KEY, &key)
        .header(header::SEC_WEBSOCKET_PROTOCOL, plane.subprotocol())
        .body(Bytes::new())
        .map_err(io::Error::other)?;

    let mut connection = HttpConnection::over(Box::new(stream)).await?;
    let response = connection.send(request).await?;

    let is_accepted = response.status() == StatusCode::SWITCHING_PROTOCOLS
        && header_text(&response, "sec-websocket-accept") == Some(websocket_accept(key.as_bytes()))
        && header_text(&response, "sec-websocket-protocol").as_deref() == Some(plane.subprotocol());
    if is_accepted { connection.upgrade(response).await } else { Err(io::Error::other(explain(&response))) }
}

fn explain(response: &Response<Incoming>) -> String {
    if let Some(refusal) = header_text(response, REFUSAL_HEADER) {
        return refusal;
    }

    let status = status_line(response);
    match (response.status().as_u16(), header_text(response, "location")) {
        (300..=399, Some(location)) => format!("it redirects to {location}: name that host and path"),
        (502..=504, _) => format!("it answers {status}: the node behind it may be down"),
        _ => format!("it answers {status}, but not as a node: check the path"),
    }
}

/// A proxy may say in words of its own why it refuses.
fn status_line(response: &Response<Incoming>) -> String {
    match response.extensions().get::<ReasonPhrase>() {
        Some(reason) => format!("{} {}", response.status().as_u16(), printable(reason.as_bytes())),
        None => response.status().to_string(),
    }
}

fn header_text(response: &Response<Incoming>, name: &str) -> Option<String> {
    response.headers().get(name).map(|value| printable(value.as_bytes()))
}

/// These texts come from a stranger, and end up in logs and terminals.
fn printable(text: &[u8]) -> String {
    text.iter().filter(|byte| matches!(byte, b' '..=b'~')).take(200).copied().map(char::from).collect()
}
