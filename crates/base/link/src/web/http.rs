//! The HTTP/1.1 client, for proxies, WebSocket upgrades, the keys of identity providers, traces and the admin server.

use std::error::Error as _;
use std::io::{self, ErrorKind};

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{HeaderValue, USER_AGENT};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::task::JoinSet;

use crate::carrier::ByteStream;

const AGENT: &str = concat!("sinew/", env!("CARGO_PKG_VERSION"));

/// A connection to an HTTP server, for one request at a time. It follows no redirect and has no timeout.
///
/// Dropping it closes the stream, so keep it while you read a body.
#[derive(Debug)]
pub struct HttpConnection {
    sender: http1::SendRequest<Full<Bytes>>,
    /// The task that reads and writes. Its errors also reach the response or its body.
    _driver: JoinSet<hyper::Result<()>>,
}

impl HttpConnection {
    /// Speaks HTTP on a stream, such as that of [`connect_to_web`](crate::connect_to_web).
    pub async fn over(stream: Box<dyn ByteStream>) -> io::Result<Self> {
        // Some proxies know header names only in their usual spelling.
        let mut builder = http1::Builder::new();
        builder.title_case_headers(true);
        let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(explain)?;

        Ok(Self { sender, _driver: drive(connection) })
    }

    /// Sends a request, which needs a `Host` header, and waits for the head of the response. No status is an error.
    ///
    /// Dropping the future ends the connection.
    pub async fn send(&mut self, mut request: Request<Bytes>) -> io::Result<Response<Incoming>> {
        request.headers_mut().entry(USER_AGENT).or_insert_with(|| HeaderValue::from_static(AGENT));
        self.sender.send_request(request.map(Full::new)).await.map_err(explain)
    }

    /// Whether the server takes another request. Call it after reading the last response, and before sending again.
    pub async fn is_reusable(&mut self) -> bool {
        self.sender.ready().await.is_ok()
    }

    /// The stream of the next protocol, after a response that has accepted an upgrade or a `CONNECT`.
    pub(super) async fn upgrade(self, response: Response<Incoming>) -> io::Result<Box<dyn ByteStream>> {
        let upgraded = hyper::upgrade::on(response).await.map_err(explain)?;
        Ok(Box::new(TokioIo::new(upgraded)))
    }
}

/// Not part of an `async fn`, so that hyper's client is compiled in this crate only.
fn drive(connection: http1::Connection<TokioIo<Box<dyn ByteStream>>, Full<Bytes>>) -> JoinSet<hyper::Result<()>> {
    let mut driver = JoinSet::new();
    driver.spawn(connection.with_upgrades());
    driver
}

/// hyper's own texts leave out the cause.
fn explain(error: hyper::Error) -> io::Error {
    match error.source().and_then(|cause| cause.downcast_ref::<io::Error>()) {
        Some(cause) if cause.kind() != ErrorKind::UnexpectedEof => io::Error::new(cause.kind(), cause.to_string()),
        _ if error.is_parse() => io::Error::other(format!("it does not speak HTTP: {error}")),
        _ if error.is_user() => io::Error::other(error),
        _ => io::Error::other("it hung up without an HTTP response"),
    }
}
