//! One HTTP request, after which the connection carries another protocol.

use std::{fmt, io};

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::carrier::Carrier;

/// The most bytes and headers in the head of a response.
const MAX_HEAD: usize = 16 << 10;
const MAX_HEADERS: usize = 100;

#[derive(Debug)]
pub(super) struct Response {
    pub(super) status: u16,
    reason: String,
    headers: Vec<(String, String)>,
}

pub(super) async fn exchange(stream: &mut Carrier, request: &str) -> io::Result<Response> {
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;

    // Byte by byte, because what follows the head belongs to the next protocol.
    let mut head = Vec::new();
    while head.len() < MAX_HEAD {
        let byte = stream.read_u8().await.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => io::Error::other("it hung up without an HTTP response"),
            _ => error,
        })?;
        head.push(byte);
        if byte == b'\n'
            && let Some(response) = Response::parse(&head)?
        {
            return Ok(response);
        }
    }
    Err(io::Error::other(format!("the headers of its response exceed {MAX_HEAD} bytes")))
}

impl Response {
    /// `None` if the head is incomplete.
    fn parse(head: &[u8]) -> io::Result<Option<Self>> {
        let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut response = httparse::Response::new(&mut headers);
        let parsed =
            response.parse(head).map_err(|error| io::Error::other(format!("it does not speak HTTP: {error}")))?;

        Ok(parsed.is_complete().then(|| Self {
            status: response.code.unwrap_or_default(),
            reason: printable(response.reason.unwrap_or_default().as_bytes()),
            headers: response.headers.iter().map(|header| (header.name.to_owned(), printable(header.value))).collect(),
        }))
    }

    pub(super) fn header(&self, wanted: &str) -> Option<&str> {
        self.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value.as_str())
    }
}

impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.status, self.reason)
    }
}

/// These texts come from a stranger, and end up in logs and terminals.
fn printable(text: &[u8]) -> String {
    text.iter().filter(|byte| matches!(byte, b' '..=b'~')).take(200).copied().map(char::from).collect()
}
