//! Reads and checks a request's head before any resources are spent on it.

use std::io;
use std::time::Duration;

use axum::http::StatusCode;
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// Maximum size of a request head, and roughly of the response buffer. Request bodies are never read.
pub(crate) const MAX_BYTES: usize = 16 << 10;

/// Maximum header fields in a request.
const MAX_FIELDS: usize = 100;

/// How long the rest of a refused request is read and discarded. Closing earlier could make the client miss the
/// response.
const LINGER: Duration = Duration::from_secs(1);

/// The result of reading a head.
#[derive(Debug)]
pub(crate) enum Head {
    /// The complete head, possibly followed by more bytes.
    Whole(Vec<u8>),
    /// A malformed or oversized request.
    Refused(Refusal),
}

/// What is wrong with a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    status: StatusCode,
    problem: String,
}

/// Reads until the head is complete or invalid.
pub(crate) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Head> {
    let mut head = Vec::with_capacity(1024);
    loop {
        if stream.read_buf(&mut head).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        match evaluate(&head) {
            None => {}
            Some(Ok(())) => return Ok(Head::Whole(head)),
            Some(Err(refusal)) => return Ok(Head::Refused(refusal)),
        }
    }
}

/// Checks the bytes read so far; `None` if more are needed.
fn evaluate(head: &[u8]) -> Option<Result<(), Refusal>> {
    let too_large = |problem| Some(Err(Refusal { status: StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, problem }));
    let mut fields = [httparse::EMPTY_HEADER; MAX_FIELDS];
    match httparse::Request::new(&mut fields).parse(head) {
        Ok(httparse::Status::Complete(_)) => Some(Ok(())),
        Ok(httparse::Status::Partial) if head.len() < MAX_BYTES => None,
        Ok(httparse::Status::Partial) => {
            let what = if head.contains(&b'\n') { "head of the request" } else { "request line" };
            too_large(format!("the {what} is longer than {MAX_BYTES} bytes"))
        }
        Err(httparse::Error::TooManyHeaders) => {
            too_large(format!("the request has more than {MAX_FIELDS} header fields"))
        }
        Err(error) => {
            let problem = format!("not a request in plain HTTP/1.1: {error}");
            Some(Err(Refusal { status: StatusCode::BAD_REQUEST, problem }))
        }
    }
}

/// Sends the error response and closes the connection.
pub(crate) async fn refuse(mut stream: impl AsyncRead + AsyncWrite + Unpin, Refusal { status, problem }: &Refusal) {
    let body = json!({ "error": problem, "detail": null }).to_string();
    let answer = format!(
        "HTTP/1.1 {status}\r\ncontent-type: application/json\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
        body.len()
    );
    let respond = async {
        stream.write_all(answer.as_bytes()).await?;
        stream.shutdown().await?;
        let mut rest = [0; 4096];
        while stream.read(&mut rest).await? > 0 {}
        io::Result::Ok(())
    };
    // Errors and the timeout are ignored: the client has had time to read the response.
    let _gone_or_late = timeout(LINGER, respond).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(head: &[u8]) -> (u16, String) {
        match evaluate(head) {
            Some(Err(refusal)) => (refusal.status.as_u16(), refusal.problem),
            other => panic!("{other:?} of {}", String::from_utf8_lossy(head)),
        }
    }

    #[test]
    fn a_head_is_whole_at_its_empty_line() {
        let head = b"GET /livez HTTP/1.1\r\nhost: localhost\r\n\r\n";
        for end in 0..head.len() {
            assert_eq!(evaluate(&head[..end]), None, "{end} bytes");
        }
        assert_eq!(evaluate(head), Some(Ok(())));
    }

    #[test]
    fn the_error_names_the_oversized_part() {
        let line = format!("GET /{}", "a".repeat(MAX_BYTES));
        assert_eq!(refused(line.as_bytes()), (431, "the request line is longer than 16384 bytes".to_owned()));
        let field = format!("GET / HTTP/1.1\r\nx: {}", "a".repeat(MAX_BYTES));
        assert_eq!(refused(field.as_bytes()), (431, "the head of the request is longer than 16384 bytes".to_owned()));
        let fields = format!("GET / HTTP/1.1\r\n{}\r\n", "x: y\r\n".repeat(MAX_FIELDS + 1));
        assert_eq!(refused(fields.as_bytes()), (431, "the request has more than 100 header fields".to_owned()));
    }

    #[test]
    fn another_protocol_is_refused_at_its_first_bytes() {
        // The beginning of TLS.
        let (status, problem) = refused(&[0x16, 0x03, 0x01, 0x02, 0x00]);
        assert_eq!(status, 400);
        assert!(problem.starts_with("not a request in plain HTTP/1.1: "), "{problem}");
    }
}
