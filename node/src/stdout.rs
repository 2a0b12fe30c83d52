//! Asynchronous stdout for streaming commands. A stalled reader does not block signals, timeouts or the connection.

use std::io::{self, IsTerminal};

use bytes::BytesMut;
use serde::Serialize;
use tokio::io::AsyncWriteExt;

use crate::escape;

/// Buffer size at which output is flushed.
const FULL: usize = 64 << 10;

/// Buffered standard output.
#[derive(Debug)]
pub(crate) struct Stdout {
    out: tokio::io::Stdout,
    buffer: BytesMut,
    terminal: bool,
}

impl Stdout {
    pub(crate) fn new() -> Self {
        Self { out: tokio::io::stdout(), buffer: BytesMut::new(), terminal: io::stdout().is_terminal() }
    }

    /// Whether payloads must be escaped with [`Stdout::put_untrusted`].
    pub(crate) const fn is_terminal(&self) -> bool {
        self.terminal
    }

    /// Adds bytes from another program. On a terminal they are [escaped](escape::message).
    pub(crate) fn put_untrusted(&mut self, bytes: &[u8]) {
        if !self.terminal {
            return self.put(bytes);
        }
        self.put(escape::message(bytes).as_bytes());
    }

    /// Adds bytes as they are.
    pub(crate) fn put(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Adds a line of JSON.
    pub(crate) fn json(&mut self, value: &impl Serialize) -> io::Result<()> {
        if self.terminal {
            self.put(escape::text(&serde_json::to_string(value)?).as_bytes());
        } else {
            serde_json::to_writer(bytes::BufMut::writer(&mut self.buffer), value)?;
        }
        self.put(b"\n");
        Ok(())
    }

    /// Whether it is time to write.
    pub(crate) fn is_full(&self) -> bool {
        self.buffer.len() >= FULL
    }

    /// Flushes the buffer. Cancel safe: the next call continues.
    pub(crate) async fn write(&mut self) -> io::Result<()> {
        while !self.buffer.is_empty() {
            self.out.write_buf(&mut self.buffer).await?;
        }
        self.out.flush().await
    }
}

/// Returns when the reading end of the stdout pipe is closed. Never returns for a file.
pub(crate) async fn stdout_closed() {
    use rustix::event::{PollFd, PollFlags, poll};
    let closed = || {
        let stdout = io::stdout();
        // No events are requested: poll always reports errors and hang-ups.
        let mut fds = [PollFd::new(&stdout, PollFlags::empty())];
        loop {
            match poll(&mut fds, None) {
                Ok(_) => return fds[0].revents().intersects(PollFlags::HUP | PollFlags::ERR),
                Err(rustix::io::Errno::INTR) => {}
                Err(_) => return false,
            }
        }
    };
    if !tokio::task::spawn_blocking(closed).await.unwrap_or(false) {
        std::future::pending().await
    }
}
