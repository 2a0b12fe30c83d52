use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::{fmt, mem};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};

use crate::LinkError;
use crate::pipe::{PipeReader, PipeWriter};
use crate::tcp::write_chunks;

/// Maximum slices per vectored write.
const SLICES: usize = 32;

/// The read half of a caller's byte stream.
pub(crate) struct OverReader {
    source: Source,
    aborted: Arc<Aborted>,
}

pub(crate) struct OverWriter {
    sink: Sink,
    aborted: Arc<Aborted>,
}

pub(crate) enum Source {
    Stream(Box<dyn AsyncRead + Send + Unpin>),
    Pipe(PipeReader),
}

pub(crate) enum Sink {
    Stream(Box<dyn AsyncWrite + Send + Unpin>),
    Pipe(PipeWriter),
}

/// Tells the reader that the writer has aborted the link. The writer cannot close the half that the reader owns.
#[derive(Debug, Default)]
struct Aborted {
    is_set: AtomicBool,
    reader: Mutex<Option<Waker>>,
}

pub(crate) fn split(source: Source, sink: Sink) -> (OverReader, OverWriter) {
    let aborted = Arc::<Aborted>::default();
    (OverReader { source, aborted: Arc::clone(&aborted) }, OverWriter { sink, aborted })
}

impl OverReader {
    pub(crate) const fn pipe(&self) -> Option<&PipeReader> {
        if let Source::Pipe(pipe) = &self.source { Some(pipe) } else { None }
    }

    /// Returns 0 at the end of the stream.
    pub(crate) fn poll_read(&mut self, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<Result<(), LinkError>> {
        if self.aborted.is_set.load(Ordering::Acquire) {
            return Poll::Ready(Err(LinkError::ClosedHere));
        }
        let read = match &mut self.source {
            Source::Stream(stream) => Pin::new(stream).poll_read(cx, room),
            Source::Pipe(pipe) => Pin::new(pipe).poll_read(cx, room),
        };
        match read {
            Poll::Pending => {
                *self.aborted.reader.lock() = Some(cx.waker().clone());
                // The writer may have aborted before the waker was stored.
                if self.aborted.is_set.load(Ordering::Acquire) {
                    return Poll::Ready(Err(LinkError::ClosedHere));
                }
                Poll::Pending
            }
            Poll::Ready(result) => Poll::Ready(result.map_err(LinkError::from)),
        }
    }
}

impl OverWriter {
    pub(crate) const fn is_pipe(&self) -> bool {
        matches!(self.sink, Sink::Pipe(_))
    }

    pub(crate) async fn send(&mut self, chunks: &mut [Bytes]) -> Result<(), LinkError> {
        let stream = match &mut self.sink {
            Sink::Stream(stream) => stream,
            Sink::Pipe(pipe) => return Ok(pipe.send(chunks).await?),
        };

        if stream.is_write_vectored() {
            write_chunks::<SLICES>(chunks, |cx, slices| Pin::new(&mut *stream).poll_write_vectored(cx, slices))
                .await
                .map_err(reset)?;
        } else {
            for chunk in chunks {
                // Take the chunk, so that its memory is freed as soon as it is written.
                stream.write_all(&mem::take(chunk)).await.map_err(reset)?;
            }
        }
        Ok(stream.flush().await.map_err(reset)?)
    }

    pub(crate) async fn finish(self) -> Result<(), LinkError> {
        match self.sink {
            Sink::Stream(mut stream) => stream.shutdown().await.map_err(reset)?,
            Sink::Pipe(pipe) => pipe.finish(),
        }
        Ok(())
    }

    pub(crate) fn abort(&self) {
        self.aborted.is_set.store(true, Ordering::Release);
        let reader = self.aborted.reader.lock().take();
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

/// Reports a zero-length write as a connection reset.
fn reset(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::WriteZero { io::ErrorKind::ConnectionReset.into() } else { error }
}

impl fmt::Debug for OverReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OverReader").finish_non_exhaustive()
    }
}

impl fmt::Debug for OverWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OverWriter").finish_non_exhaustive()
    }
}
