use std::time::{Duration, Instant};

use bytes::BytesMut;
use sinew_link::{Fill, Link, LinkError, LinkReader, LinkWriter, Transport};
use sinew_wire::round_trip::{RoundTrip, patience};
use sinew_wire::{Control, Frame, FrameKind, Goodbye, Hello, MeshControl, PeerId, Refusal, encode_control};
use tokio::time::timeout;

use crate::clock;
use crate::end::End;

/// A new link, while the hello and its answers are exchanged one frame at a time.
///
/// Every step fails with [`End::Silent`] after the timeout, and with [`End::Goodbye`] if the peer refuses.
#[derive(Debug)]
pub struct Greeting {
    /// The identity that the other end has proven.
    pub peer: PeerId,
    /// What the link runs over.
    pub transport: Transport,
    /// The peer's address, for display.
    pub remote: String,
    reader: LinkReader,
    writer: LinkWriter,
    timeout: Duration,
    /// When the frame was sent that the next one answers.
    sent: Option<Instant>,
    round_trip: RoundTrip,
}

impl Greeting {
    /// `timeout` applies to each step, and is stretched to the link's round trip.
    pub fn new(link: Link, timeout: Duration) -> Self {
        let timeout = patience(timeout, link.round_trip());
        let (peer, transport, remote) = (link.peer(), link.transport(), link.remote().to_owned());
        let (reader, writer) = link.split();
        Self { peer, transport, remote, reader, writer, timeout, sent: None, round_trip: RoundTrip::default() }
    }

    /// The timeout of each step.
    pub const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// How long the peer took to answer so far.
    pub const fn round_trip(&self) -> RoundTrip {
        self.round_trip
    }

    /// Sends the frame that `encode` appends.
    pub async fn send(&mut self, encode: impl FnOnce(&mut BytesMut)) -> Result<(), End> {
        let mut frame = BytesMut::new();
        encode(&mut frame);
        self.sent = Some(clock::now());
        let sent = timeout(self.timeout, self.writer.send(&mut vec![frame.freeze()])).await;
        Ok(sent.map_err(|_| End::Silent(self.timeout))??)
    }

    /// Reads the dialer's first frame.
    pub async fn read_hello(&mut self) -> Result<Hello, End> {
        match self.read_control().await {
            Ok(Some(Control::Hello(hello))) => Ok(hello),
            Ok(_) | Err(End::Goodbye(_)) => Err(End::violation("the first frame is not a hello")),
            Err(End::Eof) => Err(End::violation("the link ended before the hello")),
            Err(end) => Err(end),
        }
    }

    /// Reads one frame. `None` if it is not a control frame.
    pub async fn read_control(&mut self) -> Result<Option<Control>, End> {
        control(self.read().await?)
    }

    /// Reads one frame. `None` if it is not a mesh frame.
    pub async fn read_mesh(&mut self) -> Result<Option<MeshControl>, End> {
        match self.read().await? {
            Frame { kind: FrameKind::Mesh, body, .. } => Ok(Some(MeshControl::decode(body)?)),
            other => control(other).map(|_| None),
        }
    }

    async fn read(&mut self) -> Result<Frame<'_>, End> {
        let limit = self.timeout;
        timeout(limit, self.read_frame()).await.map_err(|_| End::Silent(limit))??.ok_or(End::Eof)
    }

    /// Reads one frame without a timeout, and keeps the link's own error. `None` if the peer has ended its stream.
    pub async fn read_frame(&mut self) -> Result<Option<Frame<'_>>, LinkError> {
        let filled = self.reader.fill().await?;
        if let Some(sent) = self.sent.take() {
            self.round_trip.measured(clock::since(sent));
        }
        if filled == Fill::Frames { self.reader.next_frame() } else { Ok(None) }
    }

    /// Sends a goodbye and closes the link, whether or not the peer reads it in time.
    pub async fn refuse(self, reason: Refusal) {
        let mut goodbye = BytesMut::new();
        encode_control(&Control::Goodbye(Goodbye { reason }), &mut goodbye);
        let _unread = timeout(self.timeout, self.writer.finish(vec![goodbye.freeze()])).await;
    }

    /// Returns the halves of the link once the greeting has succeeded.
    pub fn finish(self) -> (LinkReader, LinkWriter) {
        (self.reader, self.writer)
    }
}

fn control(frame: Frame<'_>) -> Result<Option<Control>, End> {
    if frame.kind != FrameKind::Control {
        return Ok(None);
    }
    match Control::decode(frame.body)? {
        Control::Goodbye(goodbye) => Err(End::Goodbye(goodbye.reason)),
        control => Ok(Some(control)),
    }
}
