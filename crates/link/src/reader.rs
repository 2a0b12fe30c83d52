use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use sinew_wire::{DecodeError, Frame, FrameHeader, FrameLimits, HEADER_LEN};

use crate::over::OverReader;
use crate::probe::Probe;
use crate::quic::{self, QuicReader};
use crate::signs::Counts;
use crate::tcp::TlsReader;
#[cfg(unix)]
use crate::unix::UnixReader;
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
/// Frames are borrowed from one buffer. It starts empty and grows under load to [`LinkConfig::read_buffer`], or to the
/// size of one frame if that is larger. [`LinkReader::shrink`] frees it.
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

    fn poll_read(&mut self, cx: &mut Context<'_>, room: &mut [u8]) -> Poll<Result<usize, LinkError>> {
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
            match self.poll_read(cx, left) {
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
            let (stream, room) = (&mut self.stream, self.buffer.room());
            let (count, ending) = poll_fn(|cx| stream.poll_read_all(cx, room)).await;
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

    /// Frees the buffer if it is empty. Call it periodically: it keeps idle links small and costs busy ones little.
    pub fn shrink(&mut self) {
        self.buffer.shrink();
    }
}

/// Initial buffer size: enough for control frames, and small enough for ten thousand idle clients.
const INITIAL_SIZE: usize = 4 << 10;

/// A reusable, contiguous buffer of received bytes that have not been returned as frames yet.
///
/// It grows only when received bytes fill it, never because a header announces a large frame. Under load it grows to
/// `ceiling`, and beyond that only to hold a single frame.
#[derive(Debug)]
struct FrameBuffer {
    bytes: Vec<u8>,
    start: usize,
    end: usize,
    ceiling: usize,
    limits: FrameLimits,
    /// The last read filled the buffer, so more data was probably available.
    was_full: bool,
}

impl FrameBuffer {
    fn new(ceiling: usize, limits: FrameLimits) -> Self {
        Self { bytes: Vec::new(), start: 0, end: 0, ceiling: ceiling.max(INITIAL_SIZE), limits, was_full: false }
    }

    /// Number of buffered bytes.
    const fn len(&self) -> usize {
        self.end - self.start
    }

    /// The header and total length of the first frame, if its header has arrived.
    fn front(&self) -> Result<Option<(FrameHeader, usize)>, DecodeError> {
        let Some(header) = self.bytes[self.start..self.end].first_chunk::<HEADER_LEN>() else { return Ok(None) };
        let header = FrameHeader::decode(*header, &self.limits)?;
        Ok(Some((header, HEADER_LEN + header.len)))
    }

    fn has_frame(&self) -> Result<bool, DecodeError> {
        Ok(self.front()?.is_some_and(|(_, whole)| whole <= self.len()))
    }

    /// Takes the first frame, if it is complete.
    fn next_frame(&mut self) -> Result<Option<Frame<'_>>, DecodeError> {
        let Some((header, whole)) = self.front()? else { return Ok(None) };
        if whole > self.len() {
            return Ok(None);
        }
        let body = self.start + HEADER_LEN;
        self.start += whole;
        Ok(Some(Frame { kind: header.kind, body: &self.bytes[body..self.start] }))
    }

    /// Free space to read into, never empty. Call it only when no complete frame is buffered.
    fn room(&mut self) -> &mut [u8] {
        if self.start > 0 {
            // Move the incomplete frame to the front.
            self.bytes.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        let size = self.bytes.len();
        if size == 0 {
            self.bytes.resize(INITIAL_SIZE, 0);
        } else if self.end == size {
            let frame = self.front().ok().flatten().map_or(usize::MAX, |(_, whole)| whole);
            self.bytes.resize((size * 2).min(frame.max(self.ceiling)), 0);
        } else if self.was_full && size < self.ceiling {
            self.bytes.resize((size * 2).min(self.ceiling), 0);
        }
        &mut self.bytes[self.end..]
    }

    /// Records that `count` bytes were read into [`Self::room`].
    fn filled(&mut self, count: usize) {
        self.end += count;
        debug_assert!(self.end <= self.bytes.len(), "a read stays within the buffer");
        self.was_full = self.end == self.bytes.len();
    }

    /// Frees the memory if the buffer is empty.
    fn shrink(&mut self) {
        if self.len() == 0 {
            self.bytes = Vec::new();
            (self.start, self.end) = (0, 0);
        }
        self.was_full = false;
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use proptest::prelude::*;
    use sinew_wire::FrameKind;

    use super::*;

    fn buffer() -> FrameBuffer {
        FrameBuffer::new(32 << 10, FrameLimits::default())
    }

    fn encode(bodies: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = BytesMut::new();
        for body in bodies {
            FrameHeader { kind: FrameKind::Publish, len: body.len() }.encode(&mut bytes);
            bytes.extend_from_slice(body);
        }
        bytes.to_vec()
    }

    /// Feeds `bytes` to the buffer in reads whose sizes cycle through `reads`.
    fn read(buffer: &mut FrameBuffer, mut bytes: &[u8], reads: &[usize], shrink: bool) -> Vec<Vec<u8>> {
        let mut frames = Vec::new();
        for size in reads.iter().cycle() {
            let room = buffer.room();
            assert!(!room.is_empty());
            let count = room.len().min(*size).min(bytes.len());
            room[..count].copy_from_slice(&bytes[..count]);
            buffer.filled(count);
            bytes = &bytes[count..];
            while let Some(frame) = buffer.next_frame().unwrap() {
                frames.push(frame.body.to_vec());
            }
            if shrink {
                buffer.shrink();
            }
            if bytes.is_empty() {
                break;
            }
        }
        frames
    }

    proptest! {
        #[test]
        fn any_split_gives_the_same_frames(
            bodies in prop::collection::vec(
                prop_oneof![4 => prop::collection::vec(any::<u8>(), 0..60), 1 => prop::collection::vec(any::<u8>(), 0..9000)],
                1..40,
            ),
            reads in prop::collection::vec(1usize..20_000, 1..20),
            shrink: bool,
        ) {
            let bytes = encode(&bodies);
            prop_assert_eq!(read(&mut buffer(), &bytes, &reads, shrink), bodies);
        }

        #[test]
        fn arbitrary_bytes_cause_no_panic_or_growth(bytes in prop::collection::vec(any::<u8>(), 0..3000)) {
            let mut buffer = buffer();
            buffer.room()[..bytes.len()].copy_from_slice(&bytes);
            buffer.filled(bytes.len());
            while let Ok(Some(_)) = buffer.next_frame() {}
            prop_assert_eq!(buffer.bytes.len(), INITIAL_SIZE);
        }
    }

    #[test]
    fn grows_with_the_bytes_and_not_with_the_header() {
        let mut buffer = buffer();
        let announced = encode(&[vec![0; 1 << 20]]);
        for (sent, expected) in
            [(5, INITIAL_SIZE), (INITIAL_SIZE, 2 * INITIAL_SIZE), (40_000, 64 << 10), (700_000, 1 << 20)]
        {
            while buffer.len() < sent {
                let have = buffer.len();
                let room = buffer.room();
                let count = room.len().min(sent - have);
                room[..count].copy_from_slice(&announced[have..have + count]);
                buffer.filled(count);
            }
            buffer.room();
            assert_eq!(buffer.bytes.len(), expected, "after {sent} bytes");
        }
    }

    #[test]
    fn grows_to_the_ceiling_under_load_and_shrinks_when_idle() {
        let mut buffer = buffer();
        let bytes = encode(&vec![vec![1; 95]; 10_000]);
        assert_eq!(read(&mut buffer, &bytes, &[usize::MAX], false).len(), 10_000);
        assert_eq!(buffer.bytes.len(), 32 << 10);
        buffer.shrink();
        assert_eq!(buffer.bytes.capacity(), 0);
        assert_eq!(buffer.room().len(), INITIAL_SIZE);
    }
}
