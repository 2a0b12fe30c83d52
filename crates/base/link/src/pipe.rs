//! The bytes of a link within this process.
//!
//! Like a socket, each direction buffers a little, and a larger write waits for the reader. But the reader then copies
//! straight from the writer's chunks, or takes a whole chunk over without a copy.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::task::coop::poll_proceed;

/// Buffer size of each direction.
const BUFFER: usize = 64 << 10;

/// One end of a link. Dropping it closes both directions.
#[derive(Debug)]
pub(crate) struct End {
    incoming: Arc<Mutex<Direction>>,
    outgoing: Arc<Mutex<Direction>>,
}

#[derive(Debug, Default)]
struct Direction {
    buffer: BytesMut,
    /// The chunks of a write that waits. They follow the buffer.
    lent: VecDeque<Bytes>,
    /// How much of the first chunk has been read.
    offset: usize,
    /// The unread bytes of `lent`.
    lent_bytes: usize,
    is_closed: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

#[derive(Debug)]
pub(crate) struct PipeReader(Arc<End>);

#[derive(Debug)]
pub(crate) struct PipeWriter(Arc<End>);

pub(crate) fn pair() -> (End, End) {
    let one = End { incoming: Arc::default(), outgoing: Arc::default() };
    let other = End { incoming: Arc::clone(&one.outgoing), outgoing: Arc::clone(&one.incoming) };
    (one, other)
}

impl End {
    pub(crate) fn split(self) -> (PipeReader, PipeWriter) {
        let end = Arc::new(self);
        (PipeReader(Arc::clone(&end)), PipeWriter(end))
    }
}

impl Drop for End {
    fn drop(&mut self) {
        close(&self.incoming);
        close(&self.outgoing);
    }
}

fn close(direction: &Mutex<Direction>) {
    let mut direction = direction.lock();
    direction.is_closed = true;
    let waiting = [direction.reader.take(), direction.writer.take()];
    drop(direction);

    waiting.into_iter().flatten().for_each(Waker::wake);
}

impl Direction {
    /// Returns the number of bytes.
    fn read(&mut self, room: &mut ReadBuf<'_>) -> usize {
        let before = room.remaining();
        take(&mut self.buffer, room);

        while room.remaining() > 0
            && let Some(chunk) = self.lent.front()
        {
            let len = take(&mut &chunk[self.offset..], room);
            self.lent_bytes -= len;
            self.offset += len;
            if self.offset == chunk.len() {
                self.lent.pop_front();
                self.offset = 0;
            }
        }
        before - room.remaining()
    }

    /// Ends a write if the rest fits into the buffer. The writer then has its chunks back, and can reuse their memory.
    fn buffer_rest(&mut self) -> bool {
        let fits = self.buffer.len() + self.lent_bytes <= BUFFER;
        if fits {
            for chunk in self.lent.drain(..) {
                self.buffer.extend_from_slice(&chunk[std::mem::take(&mut self.offset)..]);
            }
            self.lent_bytes = 0;
        }
        fits
    }
}

fn take(bytes: &mut impl Buf, room: &mut ReadBuf<'_>) -> usize {
    let len = bytes.chunk().len().min(room.remaining());
    room.put_slice(&bytes.chunk()[..len]);
    bytes.advance(len);
    len
}

impl PipeReader {
    /// Takes the chunk that is being read, including the part that has been read, if exactly `unread` bytes of it are
    /// left and it `is_wanted`.
    pub(crate) fn take_chunk(&self, unread: usize, is_wanted: impl FnOnce(&mut Bytes) -> bool) -> Option<Bytes> {
        let mut incoming = self.0.incoming.lock();
        let Direction { buffer, lent, offset, .. } = &mut *incoming;
        let first = lent.front_mut().filter(|chunk| buffer.is_empty() && chunk.len() - *offset == unread)?;
        if !is_wanted(first) {
            return None;
        }

        let chunk = lent.pop_front();
        incoming.offset = 0;
        incoming.lent_bytes -= unread;
        let writer = incoming.writer.take();
        drop(incoming);
        writer.into_iter().for_each(Waker::wake);
        chunk
    }
}

impl AsyncRead for PipeReader {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let budget = ready!(poll_proceed(cx));
        let mut incoming = self.0.incoming.lock();
        if incoming.read(room) == 0 && !incoming.is_closed {
            incoming.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }

        let writer = incoming.writer.take();
        drop(incoming);
        writer.into_iter().for_each(Waker::wake);

        budget.made_progress();
        Poll::Ready(Ok(()))
    }
}

impl PipeWriter {
    /// Takes the chunks out of the slice.
    pub(crate) async fn send(&self, mut chunks: &mut [Bytes]) -> io::Result<()> {
        poll_fn(|cx| {
            let budget = ready!(poll_proceed(cx));
            let mut outgoing = self.0.outgoing.lock();
            let is_written = chunks.is_empty() && outgoing.lent.is_empty();
            if outgoing.is_closed && !is_written {
                return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
            }

            for chunk in std::mem::take(&mut chunks) {
                outgoing.lent_bytes += chunk.len();
                outgoing.lent.push_back(std::mem::take(chunk));
            }
            let is_done = outgoing.buffer_rest();
            outgoing.writer = (!is_done).then(|| cx.waker().clone());

            let reader = outgoing.reader.take();
            drop(outgoing);
            reader.into_iter().for_each(Waker::wake);

            budget.made_progress();
            if is_done { Poll::Ready(Ok(())) } else { Poll::Pending }
        })
        .await
    }

    /// The reader gets what has been written, and then the end.
    pub(crate) fn finish(&self) {
        close(&self.0.outgoing);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::io::AsyncReadExt;

    use super::*;

    proptest! {
        #[test]
        fn any_writes_and_reads_carry_the_same_bytes(
            writes in prop::collection::vec(prop::collection::vec(prop_oneof![0..50_usize, 0..100_000_usize], 0..4), 1..6),
            read_size in prop_oneof![500..5_000_usize, 5_000..300_000_usize],
        ) {
            let (here, there) = pair();
            let (_, writer) = here.split();
            let (mut reader, _) = there.split();

            let mut sent = Vec::new();
            let writing = async {
                for sizes in writes {
                    let first = sent.len();
                    let mut chunks: Vec<Bytes> = sizes.iter().map(|size| vec![(first + size) as u8; *size].into()).collect();
                    let kept = chunks.clone();
                    sent.extend(chunks.concat());

                    writer.send(&mut chunks).await.unwrap();
                    assert!(kept.iter().all(|chunk| chunk.is_empty() || chunk.is_unique()), "the pipe holds a chunk");
                    assert!(writer.0.outgoing.lock().buffer.len() <= BUFFER);
                }
                writer.finish();
            };

            let mut received = Vec::new();
            let reading = async {
                let mut room = vec![0; read_size];
                while let len @ 1.. = reader.read(&mut room).await.unwrap() {
                    received.extend_from_slice(&room[..len]);
                }
            };

            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            runtime.block_on(async { tokio::join!(writing, reading) });
            prop_assert!(sent == received);
        }
    }

    #[tokio::test]
    async fn a_write_that_waits_fails_when_the_other_end_is_dropped() {
        let (here, there) = pair();
        let (_, writer) = here.split();
        let mut chunks = [Bytes::from(vec![0; BUFFER + 1])];
        let mut sending = std::pin::pin!(writer.send(&mut chunks));
        assert!(sending.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());

        drop(there);
        assert_eq!(sending.await.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }
}
