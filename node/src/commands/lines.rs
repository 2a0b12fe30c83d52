//! Streams the lines of standard input or a file.

use std::io::{self, BufRead, BufReader, Read};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use tokio::sync::mpsc;

use super::payload::MAX_PAYLOAD;

/// Lines that are read ahead. When the queue is full, reading pauses.
const READ_AHEAD: usize = 64;

/// Splits the input at LF. It reads on a detached thread, because a read from a terminal may block forever.
pub(super) fn raw(input: impl Read + Send + 'static) -> io::Result<impl Stream<Item = io::Result<Bytes>>> {
    let (sender, mut receiver) = mpsc::channel(READ_AHEAD);
    std::thread::Builder::new().name("lines".to_owned()).spawn(move || {
        let mut input = BufReader::new(input);
        while let Some(line) = read_line(&mut input).transpose() {
            let failed = line.is_err();
            if sender.blocking_send(line).is_err() || failed {
                return;
            }
        }
    })?;
    Ok(stream::poll_fn(move |context| receiver.poll_recv(context)))
}

/// Like [`raw`], but drops a byte order mark and the CR of CRLF.
pub(super) fn text(input: impl Read + Send + 'static) -> io::Result<impl Stream<Item = io::Result<Bytes>>> {
    // Notepad saves an empty file as a byte order mark alone.
    let is_content = |(index, line): &(usize, io::Result<Bytes>)| {
        std::future::ready(*index > 0 || !line.as_ref().is_ok_and(|line| line == "\u{feff}"))
    };
    Ok(raw(input)?.enumerate().filter(is_content).map(|(index, line)| {
        let line = line?;
        let text = match (index, &line[..]) {
            (0, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) => {
                return Err(io::Error::other("the input is UTF-16: convert it to UTF-8"));
            }
            (0, [0xef, 0xbb, 0xbf, text @ ..]) | (_, text) => text,
        };
        Ok(line.slice_ref(text.strip_suffix(b"\r").unwrap_or(text)))
    }))
}

fn read_line(input: &mut impl BufRead) -> io::Result<Option<Bytes>> {
    let mut line = Vec::new();
    if input.take(MAX_PAYLOAD + 1).read_until(b'\n', &mut line)? == 0 {
        return Ok(None);
    }
    line.pop_if(|byte| *byte == b'\n');
    if line.len() as u64 > MAX_PAYLOAD {
        return Err(io::Error::other(format!("a line is longer than {MAX_PAYLOAD} bytes")));
    }
    Ok(Some(line.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_line_is_refused() {
        assert!(read_line(&mut BufReader::new(io::repeat(b'x'))).is_err());
    }
}
