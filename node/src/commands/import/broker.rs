//! Downloads the retained messages of a running broker.
//!
//! They are collected in memory first, because Mosquitto drops what a client does not read at once.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::{Buf, BytesMut};
use sinew_core::session::Publish;
use sinew_mqtt::{Download, Downloaded};
use sinew_node::Limits;
use sinew_wire::Refusal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::exit::{Code, failure};
use crate::output::Output;

/// How long the broker may be silent before it is probed, and in all. It first collects all its retained messages.
const PROBE_AFTER: Duration = Duration::from_secs(2);
const SILENCE: Duration = Duration::from_secs(60);

const READ_BYTES: usize = 4 << 20;

/// Mosquitto's default for `max_queued_messages`. It drops nothing of a shorter download.
const BROKER_QUEUE: usize = 1000;

const WAYS_OUT: &str = "start it, name it with --broker HOST:PORT, or add --no-retained";

const AGAINST_DROPS: &str =
    "set max_queued_messages 10000000 in its configuration, reload it with SIGHUP, and repeat the import";

/// A retained message in Sinew's terms.
pub(super) struct Message {
    pub(super) topic: String,
    pub(super) reply: Option<String>,
    pub(super) headers: Vec<u8>,
    pub(super) payload: Vec<u8>,
    pub(super) ttl_ms: u64,
}

impl From<Publish<'_>> for Message {
    fn from(Publish { topic, reply, headers, payload, options }: Publish<'_>) -> Self {
        let (topic, reply) = (String::from_utf8_lossy(topic).into_owned(), reply.map(str::to_owned));
        Self { topic, reply, headers: headers.to_vec(), payload: payload.to_vec(), ttl_ms: options.ttl_ms }
    }
}

#[derive(Default)]
pub(super) struct Retained {
    pub(super) messages: Vec<Message>,
    /// Each of these has been reported.
    pub(super) skipped: usize,
    /// Whether the broker forbids the import's login some topics.
    pub(super) may_be_hidden: bool,
    /// Whether the broker's own count gives reason to doubt that it has sent all messages.
    is_count_doubtful: bool,
}

impl Retained {
    /// Whether nothing says that messages may be missing.
    pub(super) fn is_complete(&self) -> bool {
        self.ensure_whole().is_ok() && !self.is_count_doubtful
    }

    /// Fails if messages were left out. The broker's count is too rough to fail an import.
    pub(super) fn ensure_whole(&self) -> Result<()> {
        let lack = match self.skipped {
            0 if self.may_be_hidden => "may lack retained messages that the broker hides",
            0 => return Ok(()),
            _ => "lacks the retained messages that were skipped",
        };
        Err(failure(Code::TimedOut, format!("the import is written, but {lack}")))
    }

    pub(super) fn skip(&mut self, topic: &str, reason: impl std::fmt::Display, output: Output) {
        self.skipped += 1;
        output.say_always(format_args!("skipping the retained message of {topic:.200}: {reason}"));
    }
}

/// `login` is a user name and a password. Fails if the messages exceed the node's `limits`.
pub(super) async fn download(
    address: &str,
    login: Option<(&str, &str)>,
    limits: &Limits,
    connect_timeout: Duration,
    output: Output,
) -> Result<Retained> {
    let connected = crate::tcp::connect_within(address, connect_timeout).await;
    let mut stream = connected.map_err(|error| {
        failure(Code::CannotConnect, format!("cannot copy the retained messages of {address}: {error}; {WAYS_OUT}"))
    })?;
    stream.set_nodelay(true)?;
    let (mut input, mut out, mut retained, mut bytes) = (BytesMut::new(), BytesMut::new(), Retained::default(), 0);
    let mut download = Download::start(&format!("sinew{:016x}", rand::random::<u64>()), login, &mut out);
    loop {
        let Some((downloaded, len)) = download.read(&input, &mut out).map_err(|refusal| refused(address, refusal))?
        else {
            let exchanged = exchange(&mut stream, &mut download, &mut input, &mut out).await;
            exchanged.with_context(|| format!("cannot copy the retained messages of {address}"))?;
            continue;
        };
        match downloaded {
            Downloaded::Message(message) => {
                bytes += (message.headers.len() + message.payload.len()) as u64;
                retained.messages.push(message.into());
                ensure!(
                    retained.messages.len() <= limits.retained_values && bytes <= limits.retained_bytes,
                    "the broker has more retained messages than fit: set SINEW_LIMITS_RETAINED_VALUES or \
                     SINEW_LIMITS_RETAINED_BYTES, for this command and for the node"
                );
            }
            Downloaded::Unusable(topic, refusal) => retained.skip(topic, refusal, output),
            Downloaded::Other => {}
            Downloaded::Overrun => bail!("the broker has dropped retained messages on their way here: {AGAINST_DROPS}"),
            Downloaded::Complete => break,
        }
        input.advance(len);
    }
    let _all_has_arrived = stream.write_all_buf(&mut out).await;
    retained.is_count_doubtful = !check_count(retained.messages.len() + retained.skipped, download.expected(), output)?;
    Ok(retained)
}

/// Sends what is due, and waits for more input.
async fn exchange(
    stream: &mut TcpStream,
    download: &mut Download,
    input: &mut BytesMut,
    out: &mut BytesMut,
) -> Result<()> {
    input.reserve(READ_BYTES);
    let (start, (mut reader, mut writer)) = (Instant::now(), stream.split());
    loop {
        // Reading comes first: the broker reads nothing while it sends the retained messages.
        tokio::select! {
            biased;
            read = reader.read_buf(input) => {
                ensure!(read? > 0, "the broker has closed the connection; it must accept MQTT 5 without TLS");
                return Ok(());
            }
            written = writer.write_buf(out), if !out.is_empty() => ensure!(written? > 0, "the broker has closed the connection"),
            () = tokio::time::sleep(PROBE_AFTER) => {
                ensure!(start.elapsed() < SILENCE, "the broker does not answer");
                download.probe(out);
            }
        }
    }
}

/// A broker tells nobody what it has dropped. Its own count is only a hint: it may be old, and it includes topics that
/// start with `$` or that the user may not read. Returns false after a warning.
fn check_count(received: usize, expected: Option<usize>, output: Output) -> Result<bool> {
    match expected.filter(|expected| expected.saturating_add(BROKER_QUEUE) >= received) {
        Some(expected) if expected <= received => return Ok(true),
        Some(expected) if received > BROKER_QUEUE && expected - received > BROKER_QUEUE => {
            bail!("the broker has sent only {received} of its {expected} retained messages. If this user may read #, {AGAINST_DROPS}")
        }
        Some(expected) => output.say_always(format_args!(
            "warning: the broker counts {expected} retained messages, and has sent {received}. The others start with $, \
             are hidden from this user, or were just deleted. If its log says that it drops messages, {AGAINST_DROPS}"
        )),
        None if received > BROKER_QUEUE => output.say_always(format_args!(
            "warning: the broker has no current count under $SYS to check the retained messages against. If its log says \
             that it drops messages, {AGAINST_DROPS}"
        )),
        None => return Ok(true),
    }
    Ok(false)
}

fn refused(address: &str, refusal: Refusal) -> anyhow::Error {
    match refusal {
        Refusal::Denied(text) => failure(
            Code::Denied,
            format!("{address}: {text}. To copy its retained messages, add --user NAME; or add --no-retained"),
        ),
        other => anyhow!("cannot copy the retained messages of {address}: {other}"),
    }
}
