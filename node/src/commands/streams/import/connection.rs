//! A NATS client that can only send requests.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufStream};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::exit::{Code, failure, usage};

const SILENCE: Duration = Duration::from_secs(30);
const MAX_LINE: u64 = 1 << 20;

/// A message of 64 MiB, in Base64 and JSON.
const MAX_REPLY: usize = 96 << 20;

pub(super) struct Connection {
    stream: BufStream<TcpStream>,
    inbox: String,
    /// The number of the next request.
    next: u64,
    pub(super) max_payload: u64,
}

impl Connection {
    /// `url` is `nats://[USER:PASSWORD@|TOKEN@]HOST[:PORT]`.
    pub(super) async fn open(url: &str, limit: Duration) -> Result<Self> {
        let rest = url.trim().strip_prefix("nats://").unwrap_or_else(|| url.trim()).trim_end_matches('/');
        if rest.contains("://") {
            return Err(usage(
                "the server must be nats://HOST:PORT; for one that needs TLS, put a tunnel in front of it",
            ));
        }
        let (login, host) = rest.rsplit_once('@').unwrap_or(("", rest));
        let address = if host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok()) {
            host.to_owned()
        } else {
            format!("{host}:4222")
        };
        let connected = timeout(limit, TcpStream::connect(&address)).await.unwrap_or_else(|late| Err(late.into()));
        let stream =
            connected.map_err(|error| failure(Code::CannotConnect, format!("cannot connect to {address}: {error}")))?;
        stream.set_nodelay(true)?;
        let inbox = format!("_INBOX.{:032x}", rand::random::<u128>());
        let mut connection = Self { stream: BufStream::new(stream), inbox, next: 0, max_payload: 0 };
        connection.log_in(login).await.with_context(|| address)?;
        Ok(connection)
    }

    async fn log_in(&mut self, login: &str) -> Result<()> {
        let line = self.line().await?;
        let info: Value = line
            .strip_prefix("INFO ")
            .and_then(|json| serde_json::from_str(json).ok())
            .context("this is no NATS server")?;
        ensure!(
            info["tls_required"] != true,
            "the server needs TLS, which the import lacks; run it beside a server of the cluster that has none for clients"
        );
        self.max_payload = info["max_payload"].as_u64().unwrap_or(0);
        let mut connect =
            json!({ "verbose": false, "headers": true, "no_responders": true, "name": "sinew stream import" });
        let decoded = |text: &str| Value::from(percent_encoding::percent_decode_str(text).decode_utf8_lossy());
        match login.split_once(':') {
            Some((user, password)) => (connect["user"], connect["pass"]) = (decoded(user), decoded(password)),
            None if login.is_empty() => {}
            None => connect["auth_token"] = decoded(login),
        }
        Ok(self.stream.write_all(format!("CONNECT {connect}\r\nSUB {}.* 1\r\n", self.inbox).as_bytes()).await?)
    }

    async fn line(&mut self) -> Result<String> {
        let (mut line, mut limited) = (String::new(), (&mut self.stream).take(MAX_LINE));
        timeout(SILENCE, limited.read_line(&mut line))
            .await
            .map_err(|_| failure(Code::TimedOut, "the server does not answer"))??;
        ensure!(line.ends_with('\n'), "the server has closed the connection; run the command again to go on");
        Ok(line.trim_end().to_owned())
    }

    /// Sends all requests at once, and returns their replies in order.
    pub(super) async fn ask(&mut self, subject: &str, requests: &[Value]) -> Result<Vec<Value>> {
        let (first, mut replies) = (self.next, vec![Value::Null; requests.len()]);
        for request in requests.iter().map(Value::to_string) {
            self.stream
                .write_all(
                    format!("PUB {subject} {}.{} {}\r\n{request}\r\n", self.inbox, self.next, request.len()).as_bytes(),
                )
                .await?;
            self.next += 1;
        }
        self.stream.flush().await?;
        while replies.contains(&Value::Null) {
            let (number, payload) = self.reply().await?;
            ensure!(!payload.is_empty(), "the server has no JetStream for this login");
            if let Some(reply) = number.checked_sub(first).and_then(|at| replies.get_mut(at as usize)) {
                *reply = serde_json::from_slice(&payload).context("the server's reply is not JSON")?;
            }
        }
        Ok(replies)
    }

    /// The number of a request, and the payload of its reply.
    async fn reply(&mut self) -> Result<(u64, Vec<u8>)> {
        loop {
            let line = self.line().await?;
            let (subject, headers, total) = match line.split_ascii_whitespace().collect::<Vec<_>>()[..] {
                ["MSG", subject, .., total] => (subject, 0, total.parse()?),
                ["HMSG", subject, .., headers, total] => (subject, headers.parse()?, total.parse()?),
                ["PING"] => {
                    self.stream.write_all(b"PONG\r\n").await?;
                    self.stream.flush().await?;
                    continue;
                }
                ["-ERR", ..] if line.contains("Violation") => {
                    return Err(failure(
                        Code::Denied,
                        format!("the server says {}; name a login as nats://USER:PASSWORD@HOST", &line[5..]),
                    ));
                }
                ["-ERR", ..] => bail!("the server says {line}"),
                _ => continue,
            };
            ensure!(headers <= total && total <= MAX_REPLY, "the server has sent a reply of {total} bytes");
            let mut body = vec![0; total + 2];
            timeout(SILENCE, self.stream.read_exact(&mut body)).await??;
            body.truncate(total);
            body.drain(..headers);
            return Ok((subject.rsplit('.').next().and_then(|number| number.parse().ok()).unwrap_or(u64::MAX), body));
        }
    }
}
