//! A WebSocket as a byte stream. Frame boundaries mean nothing to NATS, MQTT and Sinew.
//!
//! Payloads are passed on as they arrive, because nats.go sends up to 8 MiB in one frame. tungstenite's socket would
//! collect each frame, so only its codec of headers is used.

use std::io::{self, Cursor, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};
use tungstenite::handshake::derive_accept_key;
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};

use crate::carrier::ByteStream;

/// Proxies close connections that are silent for a minute.
const PING_INTERVAL: Duration = Duration::from_secs(30);

/// The most payload that waits for the stream.
const MAX_WRITE: usize = 64 << 10;

/// The largest frame of a server, as large as a record of TLS. A web page sees only whole frames, and must not take a
/// slow link for a dead one: at 32 kbit/s this size takes 4 s.
const MAX_FRAME: usize = 16 << 10;

/// The bytes of such a frame, with its header.
const FULL_FRAME: usize = 4 + MAX_FRAME;

/// The most frames that a server offers to the stream in one write.
const MAX_FRAMES: usize = 16;

/// The most slices of a vectored write that are sent at once.
const MAX_PARTS: usize = 32;

/// The longest header of a frame without a mask.
const MAX_HEADER: usize = 10;

/// The largest payload of a ping, a pong or a close frame.
const MAX_CONTROL: u64 = 125;

/// Bytes per read between two frames, and the largest output buffer that an idle connection keeps.
const BUFFER: usize = 4 << 10;

/// The `Sec-WebSocket-Accept` for a `Sec-WebSocket-Key`.
pub fn websocket_accept(key: &[u8]) -> String {
    derive_accept_key(key)
}

/// The payload of an open WebSocket. Writes need a flush.
#[derive(Debug)]
pub struct WebSocketStream {
    stream: Box<dyn ByteStream>,
    /// A client masks its frames, and leaves the pings to the server.
    is_client: bool,
    /// A write or a flush waits for the stream.
    is_writer_waiting: bool,
    /// Read, and not yet handled.
    input: BytesMut,
    /// Frames that the stream has not taken yet.
    output: BytesMut,
    /// The unread bytes of the current data frame, and the mask of the next four.
    unread: u64,
    mask: [u8; 4],
    /// Only NATS has text frames.
    allows_text: bool,
    pings: Interval,
    has_sent_close: bool,
    has_read_close: bool,
}

impl WebSocketStream {
    pub(super) fn client(stream: Box<dyn ByteStream>) -> Self {
        Self { is_client: true, ..Self::server(stream, false) }
    }

    /// The end that has accepted the upgrade. Needs a tokio runtime.
    pub fn server(stream: Box<dyn ByteStream>, allows_text: bool) -> Self {
        let mut pings = interval_at(Instant::now() + PING_INTERVAL, PING_INTERVAL);
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            stream,
            is_client: false,
            is_writer_waiting: false,
            input: BytesMut::new(),
            output: BytesMut::new(),
            unread: 0,
            mask: [0; 4],
            allows_text,
            pings,
            has_sent_close: false,
            has_read_close: false,
        }
    }

    fn queue(&mut self, opcode: OpCode, payload: &[u8]) {
        let header = FrameHeader { opcode, mask: self.is_client.then(rand::random), ..FrameHeader::default() };
        header.format(payload.len() as u64, &mut (&mut self.output).writer()).expect("the buffer grows");

        let start = self.output.len();
        self.output.extend_from_slice(payload);
        if let Some(mut mask) = header.mask {
            apply_mask(&mut self.output[start..], &mut mask);
        }
    }

    /// Sends the start of `parts` with one write, and returns how much of them that is. `output` must be empty. Only bytes
    /// that the stream does not take at once are copied, and at most [`MAX_WRITE`].
    fn send_unmasked(&mut self, parts: &[IoSlice<'_>], cx: &mut Context<'_>) -> io::Result<usize> {
        let mut parts = parts.iter().filter(|part| !part.is_empty()).take(MAX_PARTS).map(|part| &**part);
        let len = parts.clone().map(<[u8]>::len).sum::<usize>().min(MAX_FRAMES * MAX_FRAME);
        let header = FrameHeader { opcode: OpCode::Data(Data::Binary), ..FrameHeader::default() };

        // Each frame adds its header, and may cut a part in two.
        let mut headers = [[0; MAX_HEADER]; MAX_FRAMES];
        let mut slices = [IoSlice::new(&[]); MAX_PARTS + 2 * MAX_FRAMES];
        let mut count = 0;
        let mut rest: &[u8] = &[];
        for (encoded, start) in headers.iter_mut().zip((0..len).step_by(MAX_FRAME)) {
            let mut missing = MAX_FRAME.min(len - start);
            header.format(missing as u64, &mut &mut encoded[..]).expect("the longest header fits");
            slices[count] = IoSlice::new(&encoded[..header.len(missing as u64)]);
            count += 1;

            while missing > 0 {
                let part = if rest.is_empty() { parts.next().expect("the parts hold `len` bytes") } else { rest };
                let (taken, after) = part.split_at(part.len().min(missing));
                slices[count] = IoSlice::new(taken);
                count += 1;
                missing -= taken.len();
                rest = after;
            }
        }

        // Without vectored writes, the header would travel alone.
        let mut unsent = &mut slices[..count];
        let mut written = 0;
        if self.stream.is_write_vectored()
            && let Poll::Ready(taken) = Pin::new(&mut self.stream).poll_write_vectored(cx, unsent)?
        {
            IoSlice::advance_slices(&mut unsent, taken);
            written = taken;
        }

        // The caller offers the later frames again.
        let frames = written / FULL_FRAME + MAX_WRITE / MAX_FRAME;
        let kept = frames * FULL_FRAME - written;
        for slice in unsent {
            self.output.extend_from_slice(&slice[..slice.len().min(kept - self.output.len())]);
        }
        Ok(len.min(frames * MAX_FRAME))
    }

    /// Sends a ping or a pong, unless the peer is far behind with reading.
    fn signal(&mut self, control: Control, payload: &[u8], cx: &mut Context<'_>) {
        if !self.has_sent_close && self.output.len() < 2 * MAX_WRITE {
            self.queue(OpCode::Control(control), payload);
            // The stream wakes only the task that has tried to write last, which must remain a waiting writer.
            if !self.is_writer_waiting {
                // The next read reports a broken connection, and the next write sends what is left.
                let _ = self.poll_all_output(cx);
            }
        }
    }

    fn poll_all_output(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_output(cx))?;
        if self.output.try_reclaim(BUFFER + 1) {
            self.output = BytesMut::new();
        }
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_output(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.output))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.output.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Handles a control frame or the header of a data frame. Returns `false` if `input` holds neither.
    fn next_frame(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let mut cursor = Cursor::new(&self.input[..]);
        let Some((header, len)) = FrameHeader::parse(&mut cursor).map_err(io::Error::other)? else { return Ok(false) };
        let start = cursor.position() as usize;

        if header.rsv1 || header.rsv2 || header.rsv3 {
            return Err(io::Error::other("a WebSocket frame uses an extension"));
        }
        if header.mask.is_some() == self.is_client {
            return Err(io::Error::other("a WebSocket frame is masked wrongly"));
        }
        self.mask = header.mask.unwrap_or_default();

        match header.opcode {
            OpCode::Data(Data::Text) if !self.allows_text => {
                return Err(io::Error::other("this protocol needs binary frames"));
            }
            OpCode::Data(_) => {
                self.input.advance(start);
                self.unread = len;
            }
            _ if len > MAX_CONTROL || !header.is_final => {
                return Err(io::Error::other("a WebSocket control frame is too long"));
            }
            _ if self.input.len() < start + len as usize => return Ok(false),
            OpCode::Control(control) => {
                let mut payload = self.input.split_to(start + len as usize).split_off(start);
                apply_mask(&mut payload, &mut self.mask);
                self.has_read_close = control == Control::Close;
                if control == Control::Ping {
                    self.signal(Control::Pong, &payload, cx);
                }
            }
        }
        Ok(true)
    }

    fn poll_payload(&mut self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (start, most) = (buffer.filled().len(), self.unread.min(buffer.remaining() as u64) as usize);
        if self.input.is_empty() {
            let mut part = (&mut *buffer).limit(most);
            ready!(pin!(self.stream.read_buf(&mut part)).poll(cx))?;
        } else {
            let len = most.min(self.input.len());
            buffer.put_slice(&self.input[..len]);
            self.input.advance(len);
        }
        let payload = &mut buffer.filled_mut()[start..];
        apply_mask(payload, &mut self.mask);
        self.unread -= payload.len() as u64;
        Poll::Ready(Ok(()))
    }
}

/// Leaves `mask` ready for the bytes that follow.
fn apply_mask(bytes: &mut [u8], mask: &mut [u8; 4]) {
    if *mask == [0; 4] {
        return;
    }
    let (words, rest) = bytes.as_chunks_mut::<4>();
    for word in words {
        *word = (u32::from_ne_bytes(*word) ^ u32::from_ne_bytes(*mask)).to_ne_bytes();
    }
    rest.iter_mut().zip(*mask).for_each(|(byte, mask)| *byte ^= mask);
    mask.rotate_left(rest.len());
}

impl AsyncRead for WebSocketStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while !this.is_client && this.pings.poll_tick(cx).is_ready() {
            this.signal(Control::Ping, &[], cx);
        }
        while this.unread == 0 {
            if this.has_read_close {
                return Poll::Ready(Ok(()));
            }
            if !this.next_frame(cx)? {
                this.input.reserve(BUFFER);
                if ready!(pin!(this.stream.read_buf(&mut this.input)).poll(cx))? == 0 {
                    return Poll::Ready(Ok(()));
                }
            }
        }
        this.poll_payload(cx, buffer)
    }
}

impl AsyncWrite for WebSocketStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    /// A server puts many slices into one frame, because a browser has an event for each frame.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = self.poll_output(cx);
        self.is_writer_waiting = written.is_pending();
        ready!(written)?;

        if !self.is_client {
            return Poll::Ready(self.send_unmasked(parts, cx));
        }

        let first = parts.iter().find(|part| !part.is_empty());
        let frame = first.map_or(&[][..], |part| &part[..part.len().min(MAX_WRITE)]);
        self.queue(OpCode::Data(Data::Binary), frame);
        Poll::Ready(Ok(frame.len()))
    }

    fn is_write_vectored(&self) -> bool {
        !self.is_client
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = self.poll_all_output(cx);
        self.is_writer_waiting = flushed.is_pending();
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !std::mem::replace(&mut self.has_sent_close, true) {
            self.queue(OpCode::Control(Control::Close), &u16::from(CloseCode::Normal).to_be_bytes());
        }
        self.poll_flush(cx)
    }
}
