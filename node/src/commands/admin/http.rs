//! Sends one HTTP/1.1 request on a new connection.

use std::io::ErrorKind;

use anyhow::Context;
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HOST, HeaderValue};
use hyper::{Method, Request, Uri};
use sinew_link::HttpConnection;
use tokio::net::{TcpStream, UnixStream};

use super::server::Admin;
use crate::commands::hints::Port;
use crate::exit::{Code, failure};

/// A response. Dropping it closes the connection.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) body: Incoming,
    _connection: HttpConnection,
}

/// Sends a request, with the token if there is one, and waits for the response headers.
pub(super) async fn ask(admin: &Admin, method: Method, path: &str) -> anyhow::Result<Answer> {
    let address = admin.address.strip_prefix("http://").unwrap_or(&admin.address).trim_end_matches('/');
    let address = if admin.socket().is_some() { "localhost" } else { address };
    let request = request(address, method, path, admin)?;
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    let hint = port.and_then(|port| Port::Admin.instead_of(port)).map(|hint| format!("; {hint}")).unwrap_or_default();
    let unreachable = |error: std::io::Error| {
        let has_no_node = hint.is_empty() && error.kind() == ErrorKind::ConnectionRefused;
        let hint = if has_no_node { "; no node has its admin server there" } else { &hint };
        failure(Code::CannotConnect, format!("{error}{hint}"))
    };
    let mut connection = match admin.socket() {
        Some(path) => HttpConnection::over(Box::new(UnixStream::connect(path).await.map_err(unreachable)?)).await?,
        None => HttpConnection::over(Box::new(TcpStream::connect(address).await.map_err(unreachable)?)).await?,
    };
    let answer = connection.send(request).await.with_context(|| format!("the answer is not HTTP{hint}"))?;
    let status = answer.status().as_u16();
    Ok(Answer { status, body: answer.into_body(), _connection: connection })
}

fn request(address: &str, method: Method, path: &str, admin: &Admin) -> anyhow::Result<Request<Bytes>> {
    let uri: Uri = path.parse().with_context(|| path.to_owned())?;
    let usage = |words: &str| failure(Code::Usage, words);
    let host = HeaderValue::from_str(address).map_err(|_| usage("--admin is not HOST:PORT"))?;
    let mut request = Request::builder().method(method).uri(uri).header(HOST, host).body(Bytes::new())?;
    if let Some(token) = &admin.token {
        let bearer = HeaderValue::from_str(&format!("Bearer {}", token.as_str()));
        let mut bearer =
            bearer.map_err(|_| usage("--admin-token contains characters that are not allowed in an HTTP header"))?;
        bearer.set_sensitive(true);
        request.headers_mut().insert(AUTHORIZATION, bearer);
    }
    Ok(request)
}
