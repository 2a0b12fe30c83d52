//! A NATS client that can only send requests.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use sinew_link::{ByteStream, ClientTls};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufStream};
use tokio::time::timeout;

use super::login::Url;
use crate::cli::StreamImport;
use crate::exit::{Code, failure};

const SILENCE: Duration = Duration::from_secs(30);
const MAX_LINE: u64 = 1 << 20;

/// A message of 64 MiB, in Base64 and JSON.
const MAX_REPLY: usize = 96 << 20;

pub(super) struct Connection {
    stream: BufStream<Box<dyn ByteStream>>,
    inbox: String,
    /// The number of the next request.
    next: u64,
    pub(super) max_payload: u64,
}

impl Connection {
    pub(super) async fn open(flags: &StreamImport, limit: Duration) -> Result<Self> {
        let url = Url::parse(&flags.source)?;
        let address = format!("{}:{}", url.host, url.port);
        let connected = crate::tcp::connect_within(&address, limit).await;
        let stream =
            connected.map_err(|error| failure(Code::CannotConnect, format!("cannot connect to {address}: {error}")))?;
        stream.set_nodelay(true)?;

        let inbox = format!("_INBOX.{:032x}", rand::random::<u128>());
        let connection = Self { stream: BufStream::new(Box::new(stream)), inbox, next: 0, max_payload: 0 };
        connection.log_in(&url, flags).await.with_context(|| address)
    }

    async fn log_in(mut self, url: &Url<'_>, flags: &StreamImport) -> Result<Self> {
        if flags.tlsfirst {
            self = self.secured(url.host, flags).await?;
        }

        let line = self.line().await.context("no greeting (a server with handshake_first needs --tlsfirst)")?;
        let info: Value = line
            .strip_prefix("INFO ")
            .and_then(|json| serde_json::from_str(json).ok())
            .context("this is no NATS server")?;
        self.max_payload = info["max_payload"].as_u64().unwrap_or(0);

        // The greeting is not protected, so it must not be able to turn TLS off.
        let is_required = info["tls_required"] == true;
        if !flags.tlsfirst && (is_required || url.is_tls || flags.tlsca.is_some() || flags.tlscert.is_some()) {
            ensure!(is_required || info["tls_available"] == true, "the server offers no TLS");
            ensure!(info["tls_verify"] != true || flags.tlscert.is_some(), "the server needs --tlscert and --tlskey");
            self = self.secured(url.host, flags).await?;
        }

        let connect = url.connect(&info, flags.nkey.as_deref())?;
        self.stream.write_all(format!("CONNECT {connect}\r\nSUB {}.* 1\r\n", self.inbox).as_bytes()).await?;
        Ok(self)
    }

    async fn secured(self, host: &str, flags: &StreamImport) -> Result<Self> {
        let tls = ClientTls::load(flags.tlsca.as_deref(), flags.tlscert.as_deref().zip(flags.tlskey.as_deref()))?;
        let handshake = timeout(SILENCE, tls.connect(host, self.stream.into_inner())).await;
        let stream = handshake.unwrap_or_else(|late| Err(late.into())).map_err(|error| {
            failure(Code::CannotConnect, format!("TLS failed: {error}; --tlsca names the server's authority"))
        })?;
        Ok(Self { stream: BufStream::new(stream), ..self })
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
                        format!(
                            "the server says {}; name a login as nats://USER:PASSWORD@HOST, or with --nkey",
                            &line[5..]
                        ),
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
