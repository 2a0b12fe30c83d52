//! Reads payloads, and converts payloads and headers to JSON.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, bail};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, fstat};
use rustix::io::ioctl_fionread;
use sinew_client::Headers;
use sinew_protocols::json;
pub(super) use sinew_protocols::json::{Payload, Values};
use sinew_wire::arrays;
use tokio::io::AsyncReadExt;

use crate::exit::usage;

/// No node or provider accepts more, so larger input is refused before it fills memory.
pub(super) const MAX_PAYLOAD: u64 = 64 << 20;

/// The most JSON that a command makes of a value with arrays.
pub(super) const MAX_JSON: usize = 64 << 20;

/// The payload of a value with arrays as JSON.
pub(super) fn arrays_as_json(payload: &[u8]) -> Result<Vec<u8>, arrays::ArrayError> {
    arrays::Payload::parse(payload)?.to_json(MAX_JSON)
}

/// The payload that the arguments name: a text, `-` for standard input, or a file.
pub(super) async fn read(text: Option<&str>, file: Option<&Path>) -> anyhow::Result<Vec<u8>> {
    match (text, file) {
        (_, Some(path)) => from_file(path).await.with_context(|| path.display().to_string()),
        (Some("-"), None) => read_all(tokio::io::stdin()).await.context("standard input"),
        (Some(text), None) => Ok(text.as_bytes().to_vec()),
        (None, None) => Ok(Vec::new()),
    }
}

/// What standard input holds, for a command that was given no payload. It is never read unasked: that would take the
/// input of a loop around the command, and wait for ever under `ssh`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Input {
    /// A terminal, `/dev/null` as under cron, or an empty pipe or file that has ended.
    Nothing,
    /// A pipe whose writer has not written yet.
    Open,
    Data,
}

impl Input {
    pub(super) fn look() -> Self {
        let stdin = std::io::stdin();
        let kind = fstat(&stdin).map(|stat| FileType::from_raw_mode(stat.st_mode));
        if !matches!(kind, Ok(FileType::Fifo | FileType::RegularFile)) {
            return Self::Nothing;
        }

        // In this order, because a writer may write and end in between.
        let is_ready = poll(&mut [PollFd::new(&stdin, PollFlags::IN)], Some(&Timespec::default())) == Ok(1);
        match ioctl_fionread(&stdin) {
            Ok(0) if is_ready => Self::Nothing,
            Ok(1..) => Self::Data,
            _ => Self::Open,
        }
    }
}

/// The error for input that would be ignored. `name` is what the command calls its payload.
pub(super) fn ignored_input(name: &str) -> anyhow::Error {
    usage(format_args!("no {name} is given: pass '-' to read it from standard input, or '' for an empty one"))
}

async fn from_file(path: &Path) -> anyhow::Result<Vec<u8>> {
    read_all(tokio::fs::File::open(path).await?).await
}

async fn read_all(from: impl AsyncReadExt + Unpin) -> anyhow::Result<Vec<u8>> {
    let mut payload = Vec::new();
    from.take(MAX_PAYLOAD + 1).read_to_end(&mut payload).await?;
    if payload.len() as u64 > MAX_PAYLOAD {
        bail!("more than {MAX_PAYLOAD} bytes");
    }
    Ok(payload)
}

pub(super) fn headers(headers: Headers<'_>) -> BTreeMap<&str, Values<'_>> {
    json::headers(headers.iter().map(|(key, value)| (key, String::from_utf8_lossy(value))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_that_is_not_text_is_base64() {
        let line = |bytes| serde_json::to_string(&Payload::of(bytes)).expect("is JSON");
        assert_eq!(line(b"21.5"), r#"{"payload":"21.5"}"#);
        assert_eq!(line(b"\xff\x00"), r#"{"payload_b64":"/wA="}"#);
    }
}
