//! Client for a node's admin server.

pub(crate) mod embedded;
mod find;
mod http;
mod live;
mod server;
mod sse;

use std::ops::Deref;
use std::time::Duration;

use anyhow::{Context, bail};
use http_body_util::BodyExt;
use hyper::Method;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use sinew_observe::api::{Failure, Node};

pub(crate) use self::live::Live;
use self::server::refused;
pub(crate) use self::server::{Admin, DEFAULT_ADDRESS};
use crate::exit::{Code, failure};

/// Largest response body; no real page comes close.
const MAX_PAGE: usize = 256 << 20;

/// An answer that serializes as it came, so that `--json` neither drops unknown fields nor invents missing ones.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct Verbatim<T> {
    pub(crate) json: Value,
    #[serde(skip)]
    typed: T,
}

impl<T> Verbatim<T> {
    /// The message of an answer that is an error.
    pub(crate) fn error(&self) -> String {
        Failure::deserialize(&self.json).unwrap_or_default().error
    }
}

impl<T> Deref for Verbatim<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.typed
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Verbatim<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(deserializer)?;
        Ok(Self { typed: T::deserialize(&json).map_err(D::Error::custom)?, json })
    }
}

/// Status and JSON of one path.
pub(crate) async fn get<T: DeserializeOwned>(admin: &Admin, path: &str, limit: Duration) -> anyhow::Result<(u16, T)> {
    let (status, body) = text(admin, Method::GET, path, limit).await?;
    Ok((status, parse(admin, &body)?))
}

/// Sends a POST request and returns the status and JSON body.
pub(crate) async fn post<T: DeserializeOwned>(admin: &Admin, path: &str, limit: Duration) -> anyhow::Result<(u16, T)> {
    let (status, body) = text(admin, Method::POST, path, limit).await?;
    Ok((status, parse(admin, &body)?))
}

fn parse<T: DeserializeOwned>(admin: &Admin, body: &str) -> anyhow::Result<T> {
    let json = serde_json::from_str(body).context("the answer is not from a sinew admin server");
    json.with_context(|| admin.address.clone())
}

/// The JSON at `path`. Any status but 200 is an error.
pub(crate) async fn view<T: DeserializeOwned>(admin: &Admin, path: &str, limit: Duration) -> anyhow::Result<T> {
    match text(admin, Method::GET, path, limit).await? {
        (200, body) => parse(admin, &body),
        (status, body) => bail!("{}{path}: status {status}: {}", admin.address, parse::<Value>(admin, &body)?),
    }
}

/// What the node says of itself.
pub(crate) async fn node(admin: &Admin, limit: Duration) -> anyhow::Result<Node> {
    view(admin, "/api/v1/node", limit).await
}

/// The text at `path`. Any status but 200 is an error.
pub(crate) async fn page(admin: &Admin, path: &str, limit: Duration) -> anyhow::Result<String> {
    match text(admin, Method::GET, path, limit).await? {
        (200, page) => Ok(page),
        (status, answer) => bail!("{}{path}: status {status}: {answer}", admin.address),
    }
}

/// The status and body at `path`. Status 401 and 403 are errors.
async fn text(admin: &Admin, method: Method, path: &str, limit: Duration) -> anyhow::Result<(u16, String)> {
    let answer = async {
        let answer = http::ask(admin, method, path).await?;
        let status = answer.status;
        let body = http_body_util::Limited::new(answer.body, MAX_PAGE).collect().await;
        let body = body.map_err(|error| anyhow::anyhow!(error))?.to_bytes();
        let body = String::from_utf8(body.into()).context("the answer is not text")?;
        match refused(admin, status, &body) {
            Some(error) => Err(error),
            None => Ok((status, body)),
        }
    };
    http::look_up(admin).await;
    match tokio::time::timeout(limit, answer).await {
        Ok(answer) => answer.with_context(|| admin.address.clone()),
        Err(_) => Err(failure(Code::TimedOut, format!("{}: no answer within {limit:?}", admin.address))),
    }
}

/// An answer with only these fields.
#[cfg(test)]
pub(crate) fn answer<T: DeserializeOwned>(json: Value) -> T {
    serde_json::from_value(json).expect("any field may be missing")
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use sinew_client::defaults::contexts::Token;

    use super::*;
    use crate::exit::code_of;

    /// Starts a server that answers one request. The task returns that request.
    async fn answering(answer: &'static str, token: Option<&str>) -> (Admin, tokio::task::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let admin = format!("http://{}/", listener.local_addr().expect("it is bound"));
        let served = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            let mut asked = Vec::new();
            while !asked.ends_with(b"\r\n\r\n") {
                asked.push(stream.read_u8().await.expect("a request"));
            }
            stream.write_all(answer.as_bytes()).await.expect("it is read");
            String::from_utf8(asked).expect("is text")
        });
        (Admin { address: admin, token: token.map(|token| Token::from(token.to_owned())) }, served)
    }

    const LIMIT: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn answers_are_read_whole_or_in_chunks() {
        for answer in [
            "HTTP/1.1 503 Service Unavailable\r\ncontent-length: 14\r\n\r\n{\"failing\":[]}",
            "HTTP/1.1 503 Service Unavailable\r\ntransfer-encoding: chunked\r\n\r\n5\r\n{\"fai\r\n9;x=y\r\nling\":[]}\r\n0\r\n\r\n",
            "HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\n\r\n{\"failing\":[]}",
        ] {
            let (admin, served) = answering(answer, None).await;
            let (status, json) = get::<Value>(&admin, "/readyz", LIMIT).await.expect(answer);
            assert_eq!((status, json), (503, serde_json::json!({ "failing": [] })), "{answer}");
            let asked = served.await.expect("it has answered");
            assert!(asked.starts_with("GET /readyz HTTP/1.1\r\n") && !asked.contains("Authorization"), "{asked}");
        }
    }

    #[tokio::test]
    async fn strange_answers_are_errors() {
        for answer in [
            "",
            "SSH-2.0-x\r\n",
            "HTTP/1.1 \r\n\r\n{}",
            "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n{}",
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\n{}",
            "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhello",
        ] {
            let (admin, _served) = answering(answer, None).await;
            assert_eq!(code_of(&get::<Value>(&admin, "/", LIMIT).await.expect_err(answer)), Code::Failure, "{answer}");
        }
    }

    #[tokio::test]
    async fn the_token_is_sent_and_its_refusal_says_what_to_do() {
        let unauthorized = "HTTP/1.1 401 Unauthorized\r\ncontent-length: 2\r\n\r\n{}";
        for (token, words) in [(None, "asks for its admin token"), (Some("0123456789abcdef"), "does not take this")] {
            let (admin, served) = answering(unauthorized, token).await;
            let error = node(&admin, LIMIT).await.expect_err("is refused");
            assert_eq!(code_of(&error), Code::Denied);
            assert!(format!("{error:#}").contains(words), "{error:#}");
            let asked = served.await.expect("it has answered");
            assert_eq!(asked.contains("Authorization: Bearer 0123456789abcdef\r\n"), token.is_some(), "{asked}");
        }
        let foreign = "HTTP/1.1 403 Forbidden\r\ncontent-length: 26\r\n\r\n{\"error\":\"another host\"}  ";
        let (admin, _served) = answering(foreign, None).await;
        let error = page(&admin, "/", LIMIT).await.expect_err("is refused");
        assert_eq!(code_of(&error), Code::Denied);
        assert!(format!("{error:#}").contains("refuses: another host; "), "{error:#}");
    }

    #[tokio::test]
    async fn a_token_that_no_header_can_hold_is_wrong_usage() {
        let (admin, _served) = answering("", Some("a\nb")).await;
        assert_eq!(code_of(&page(&admin, "/", LIMIT).await.expect_err("is no token")), Code::Usage);
    }

    #[tokio::test]
    async fn silence_ends() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let admin = Admin { address: listener.local_addr().expect("it is bound").to_string(), token: None };
        let error = page(&admin, "/", Duration::from_millis(20)).await.expect_err("nobody answers");
        assert_eq!(code_of(&error), Code::TimedOut);
        drop(listener);
        let error = page(&admin, "/", LIMIT).await.expect_err("nobody is there");
        assert_eq!(code_of(&error), Code::CannotConnect);
    }
}
