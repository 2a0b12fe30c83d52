//! Sends one HTTP/1.1 request on a new connection.

use std::io::ErrorKind;

use anyhow::Context;
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HOST, HeaderValue};
use hyper::{Method, Request, Uri};
use sinew_link::HttpConnection;
use sinew_observe::LocalPass;
use sinew_observe::api::Failure;
use tokio::net::UnixStream;

use super::server::{Admin, unauthorized};
use crate::commands::hints::Port;
use crate::exit::{Code, failure};

/// Largest body of an error response.
pub(super) const MAX_REFUSAL: usize = 64 << 10;

/// A response. Dropping it closes the connection.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) body: Incoming,
    _connection: HttpConnection,
}

/// Sends a request, with the token if there is one, and waits for the response headers.
///
/// Without a token, the node's own user and root answer a refusal with the node's [`LocalPass`].
pub(super) async fn ask(admin: &Admin, method: Method, path: &str) -> anyhow::Result<Answer> {
    let answer = send(admin, method.clone(), path, None).await?;
    if answer.status != 401 || admin.token.is_some() {
        return Ok(answer);
    }

    let pass = named_pass(answer).await.ok_or_else(|| unauthorized(admin))?;
    send(admin, method, path, Some(&pass)).await
}

async fn named_pass(refusal: Answer) -> Option<LocalPass> {
    let body = Limited::new(refusal.body, MAX_REFUSAL).collect().await.ok()?.to_bytes();
    let body: Failure = serde_json::from_slice(&body).ok()?;
    LocalPass::read(body.detail[LocalPass::FIELD].as_str()?.as_ref()).ok()
}

/// Waits for the server's name to be looked up. Call it before a timeout starts. The request reports a failure.
pub(super) async fn look_up(admin: &Admin) {
    let _kept_by_the_resolver = crate::tcp::resolve(authority(admin)).await;
}

fn authority(admin: &Admin) -> &str {
    let address = admin.address.strip_prefix("http://").unwrap_or(&admin.address).trim_end_matches('/');
    if admin.socket().is_some() { "localhost" } else { address }
}

async fn send(admin: &Admin, method: Method, path: &str, pass: Option<&LocalPass>) -> anyhow::Result<Answer> {
    let address = authority(admin);
    let mut request = request(address, method, path, admin)?;
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    let hint = port.and_then(|port| Port::Admin.instead_of(port)).map(|hint| format!("; {hint}")).unwrap_or_default();
    let unreachable = |error: std::io::Error| {
        let has_no_node = hint.is_empty() && error.kind() == ErrorKind::ConnectionRefused;
        let hint = if has_no_node { "; no node has its admin server there" } else { &hint };
        failure(Code::CannotConnect, format!("{error}{hint}"))
    };
    let mut connection = match admin.socket() {
        Some(path) => HttpConnection::over(Box::new(UnixStream::connect(path).await.map_err(unreachable)?)).await?,
        None => {
            let stream = crate::tcp::connect(address).await.map_err(unreachable)?;
            let ends = stream.local_addr().ok().zip(stream.peer_addr().ok());
            if let Some(secret) = pass.zip(ends).and_then(|(pass, (from, to))| pass.secret_for(from, to)) {
                authorize(&mut request, secret)?;
            }
            HttpConnection::over(Box::new(stream)).await?
        }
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
        authorize(&mut request, token.as_str())?;
    }
    Ok(request)
}

fn authorize(request: &mut Request<Bytes>, token: &str) -> anyhow::Result<()> {
    let invalid = |_| failure(Code::Usage, "--admin-token contains characters that are not allowed in an HTTP header");
    let mut bearer = HeaderValue::from_str(&format!("Bearer {token}")).map_err(invalid)?;
    bearer.set_sensitive(true);
    request.headers_mut().insert(AUTHORIZATION, bearer);
    Ok(())
}
