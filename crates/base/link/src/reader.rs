use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use sinew_wire::{Frame, FrameLimits};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

use crate::frame_buffer::{FrameBuffer, Room};
use crate::over::OverReader;
use crate::probe::Probe;
use crate::quic::{self, QuicReader};
use crate::signs::Counts;
use crate::tcp::TlsReader;
#[cfg(unix)]
use crate::unix_stream::UnixReader;
use crate::{LinkConfig, LinkError, Signs};

/// What [`LinkReader::fill`] found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fill {
    /// At least one whole frame can be taken.
    Frames,
    /// The peer has finished its stream at a frame boundary, and all frames have been taken.
    End,
}

/// The receiving half of a link.
///
/// Frames are borrowed from one buffer. It starts empty and grows under load to [`LinkConfig::read_buffer`], and
/// [`LinkReader::shrink`] frees it. A frame of more than half that size is read into an allocation of its own.
#[derive(Debug)]
pub struct LinkReader {
    stream: ReadStream,
    buffer: FrameBuffer,
    /// The end of stream or the error that follows the buffered bytes.
    ending: Option<Result<Fill, LinkError>>,
    counts: Arc<Counts>,
}

#[derive(Debug)]
pub(crate) enum ReadStream {
    Quic(QuicReader),
    Tls(TlsReader),
    #[cfg(unix)]
    Unix(UnixReader),
    Over(OverReader),
}

impl ReadStream {
    fn quic(&self) -> Option<&quinn::Connection> {
        if let Self::Quic(stream) = self { Some(stream.connection()) } else { None }
    }

    fn poll_transport(&mut self, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<Result<(), LinkError>> {
        match self {
            Self::Quic(stream) => stream.poll_read(cx, room),
            Self::Tls(stream) => stream.poll_read(cx, room),
            #[cfg(unix)]
            Self::Unix(stream) => stream.poll_read(cx, room),
            Self::Over(stream) => stream.poll_read(cx, room),
        }
    }

    /// Reads until the transport is empty or `room` is full. Larger batches lower the cost per message downstream.
    fn poll_read_all(
        &mut self,
        cx: &mut Context<'_>,
        room: &mut [u8],
    ) -> Poll<(usize, Option<Result<Fill, LinkError>>)> {
        let mut count = 0;
        while let Some(left) = room.get_mut(count..).filter(|left| !left.is_empty()) {
            let mut left = ReadBuf::new(left);
            match self.poll_transport(cx, &mut left).map_ok(|()| left.filled().len()) {
                Poll::Ready(Ok(0)) => return Poll::Ready((count, Some(Ok(Fill::End)))),
                Poll::Ready(Ok(read)) => count += read,
                Poll::Ready(Err(error)) => return Poll::Ready((count, Some(Err(error)))),
                Poll::Pending if count == 0 => return Poll::Pending,
                Poll::Pending => break,
            }
        }
        Poll::Ready((count, None))
    }
}

/// For [`AsyncReadExt::read_buf`], which is the safe way to read into memory without clearing it first.
impl AsyncRead for ReadStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.poll_transport(cx, room).map_err(io::Error::other)
    }
}

impl LinkReader {
    pub(crate) fn new(stream: ReadStream, counts: Arc<Counts>, config: &LinkConfig) -> Self {
        Self { stream, buffer: FrameBuffer::new(config.read_buffer, config.frame_limits), ending: None, counts }
    }

    /// Waits until a complete frame is buffered or the peer has finished its stream. It may read many frames, so call
    /// [`LinkReader::next_frame`] until that returns `None`.
    ///
    /// Has no timeout. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`LinkError::Frame`] if a header has an unknown kind or an excessive length, [`LinkError::CutShort`] if the
    /// stream ends inside a frame, or any transport error. Frames that arrived before the error are returned first.
    pub async fn fill(&mut self) -> Result<Fill, LinkError> {
        loop {
            if self.buffer.has_frame()? {
                return Ok(Fill::Frames);
            }
            match self.ending.take() {
                Some(Ok(_)) if self.buffer.len() > 0 => return Err(LinkError::CutShort(self.buffer.len())),
                Some(Ok(fill)) => {
                    self.ending = Some(Ok(fill));
                    return Ok(fill);
                }
                Some(Err(error)) => return Err(error),
                None => {}
            }
            if let ReadStream::Over(stream) = &self.stream
                && let Some(count) = stream.pipe().and_then(|pipe| self.buffer.take_over(pipe))
            {
                self.counts.read(count);
                continue;
            }
            self.counts.set_arriving(self.buffer.stream_id());

            let stream = &mut self.stream;
            let (count, ending) = match self.buffer.room() {
                Room::Shared(room) => poll_fn(|cx| stream.poll_read_all(cx, room)).await,
                Room::Own(mut room) => match stream.read_buf(&mut room).await {
                    Ok(count) => (count, (count == 0).then_some(Ok(Fill::End))),
                    Err(error) => (0, Some(Err(error.downcast().unwrap_or_else(LinkError::from)))),
                },
            };
            self.buffer.filled(count);
            self.counts.read(count);
            self.ending = ending;
        }
    }

    /// Takes the next frame, if it is completely buffered.
    ///
    /// # Errors
    ///
    /// [`LinkError::Frame`], like [`LinkReader::fill`].
    pub fn next_frame(&mut self) -> Result<Option<Frame<'_>>, LinkError> {
        Ok(self.buffer.next_frame()?)
    }

    /// Replaces the limits of [`LinkConfig::frame_limits`], once the greeting has shown what the peer may send.
    pub const fn set_frame_limits(&mut self, limits: FrameLimits) {
        self.buffer.limits = limits;
    }

    /// Allows [split](Frame::is_split) frames, with which a large message from this process is not copied.
    pub const fn allow_split_frames(&mut self) {
        self.buffer.allows_split = true;
    }

    /// A probe that detects the death of a QUIC peer. `None` for other transports, where the kernel reports it.
    pub fn probe(&self) -> Option<Probe> {
        let connection = self.stream.quic()?.clone();
        Some(Probe::new(move || connection.remote_address()))
    }

    /// Counters that show whether the peer is alive, even when no complete frame arrives.
    pub fn signs(&self) -> Signs {
        let handshake = if let ReadStream::Tls(stream) = &self.stream { stream.round_trip } else { Duration::ZERO };
        Signs::new(self.stream.quic().cloned(), handshake, Arc::clone(&self.counts))
    }

    /// The smoothed round-trip time of a QUIC link. Zero on loopback, where it would measure load rather than distance.
    pub fn rtt(&self) -> Option<Duration> {
        self.stream.quic().map(quic::rtt)
    }

    /// Ends the keep-alives of TCP, for a link that pays for each byte and has pings of its own.
    pub fn stop_keep_alive(&self) {
        if let ReadStream::Tls(reader) = &self.stream {
            reader.stop_keep_alive();
        }
    }

    /// Frees a grown buffer if it is empty. Call it periodically: it keeps idle links small and costs busy ones little.
    pub fn shrink(&mut self) {
        self.buffer.shrink();
    }
}
