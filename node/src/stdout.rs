//! Asynchronous stdout for streaming commands. A stalled reader does not block signals, timeouts or the connection.

use std::io::{self, IsTerminal};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, fstat};
use serde::Serialize;
use tokio::io::AsyncWriteExt;

use crate::escape;

/// Buffer size at which output is flushed.
const FULL: usize = 64 << 10;

/// Nothing signals that a pipe has become empty. A quick reader empties it within this many turns of the scheduler, and
/// a slow one is looked after ever less often.
const QUICK_TURNS: usize = 64;
const LONGEST_PAUSE: Duration = Duration::from_millis(16);

/// An empty pipe takes this much without blocking.
const PIPE_ROOM: usize = 4 << 10;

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

    /// Writes a small buffer without the detour over another thread. Call it only after [`pipe_emptied`].
    pub(crate) fn write_to_empty_pipe(&mut self) {
        // After an error the bytes stay, and the next write reports it.
        if self.buffer.len() <= PIPE_ROOM
            && let Ok(written) = rustix::io::write(io::stdout(), &self.buffer)
        {
            self.buffer.advance(written);
        }
    }

    /// Flushes the buffer. Cancel safe: the next call continues.
    pub(crate) async fn write(&mut self) -> io::Result<()> {
        while !self.buffer.is_empty() {
            self.out.write_buf(&mut self.buffer).await?;
        }
        self.out.flush().await
    }

    /// Like [`Stdout::write`], but discards the buffer if the reader has left.
    pub(crate) async fn write_or_discard(&mut self) -> io::Result<()> {
        let written = self.write().await;
        self.buffer.clear();
        unless_closed(written)
    }
}

pub(crate) fn is_pipe() -> bool {
    fstat(io::stdout()).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Fifo)
}

/// Whether stdout is a file that already has content, as after `>>`.
pub(crate) fn is_appended() -> bool {
    fstat(io::stdout())
        .is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile && stat.st_size > 0)
}

/// Waits until the reader of the stdout pipe has taken all that was written. Fails if it has left before that.
///
/// Only Linux tells the writer how much a pipe holds. Elsewhere this returns at once. Cancel safe.
pub(crate) async fn pipe_emptied() -> io::Result<()> {
    let is_empty = || rustix::io::ioctl_fionread(io::stdout()).unwrap_or(0) == 0;
    for _ in 0..QUICK_TURNS {
        if is_empty() {
            return Ok(());
        }
        std::thread::yield_now();
    }

    let mut pause = Duration::from_millis(1);
    loop {
        // In this order, because a reader may take the rest and leave between the two.
        let has_left = is_closed();
        if is_empty() {
            return Ok(());
        } else if has_left {
            return Err(io::ErrorKind::BrokenPipe.into());
        }

        tokio::time::sleep(pause).await;
        pause = LONGEST_PAUSE.min(pause * 2);
    }
}

/// Returns when the reading end of the stdout pipe is closed. Never returns for a file.
pub(crate) async fn stdout_closed() {
    if !tokio::task::spawn_blocking(|| closes(None)).await.unwrap_or(false) {
        std::future::pending().await
    }
}

/// Whether the reader of the stdout pipe has left.
pub(crate) fn is_closed() -> bool {
    closes(Some(&Timespec { tv_sec: 0, tv_nsec: 0 }))
}

/// Takes a write that has failed because the reader has left for a success.
pub(crate) fn unless_closed(written: io::Result<()>) -> io::Result<()> {
    written.or_else(|error| if error.kind() == io::ErrorKind::BrokenPipe { Ok(()) } else { Err(error) })
}

fn closes(within: Option<&Timespec>) -> bool {
    let stdout = io::stdout();
    // No events are requested: poll always reports errors and hang-ups.
    let mut fds = [PollFd::new(&stdout, PollFlags::empty())];
    loop {
        match poll(&mut fds, within) {
            Ok(_) => return fds[0].revents().intersects(PollFlags::HUP | PollFlags::ERR),
            Err(rustix::io::Errno::INTR) => {}
            Err(_) => return false,
        }
    }
}
