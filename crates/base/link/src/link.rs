use std::sync::Arc;
use std::time::Duration;

use sinew_wire::PeerId;
use sinew_wire::round_trip::patience;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::memory::Pipe;
use crate::over::{Sink, Source};
use crate::reader::{LinkReader, ReadStream};
use crate::signs::Counts;
use crate::writer::{LinkWriter, WriteStream};
use crate::{LinkConfig, Transport, memory, over, quic, tcp};

/// A bidirectional stream of frames between two authenticated peers.
#[derive(Debug)]
pub struct Link {
    peer: PeerId,
    transport: Transport,
    remote: String,
    reader: LinkReader,
    writer: LinkWriter,
}

impl Link {
    pub(crate) fn quic((peer, reader, writer): quic::Established, remote: String, config: &LinkConfig) -> Self {
        Self::new(peer, Transport::Quic, remote, ReadStream::Quic(reader), WriteStream::Quic(writer), config)
    }

    pub(crate) fn tls((peer, reader, writer): tcp::Established, remote: String, config: &LinkConfig) -> Self {
        Self::new(peer, Transport::Tls, remote, ReadStream::Tls(reader), WriteStream::Tls(writer), config)
    }

    pub(crate) fn wss(established: tcp::Established, remote: String, config: &LinkConfig) -> Self {
        Self { transport: Transport::Wss, ..Self::tls(established, remote, config) }
    }

    #[cfg(unix)]
    pub(crate) fn unix(
        peer: PeerId,
        transport: Transport,
        stream: tokio::net::UnixStream,
        remote: String,
        config: &LinkConfig,
    ) -> Result<Self, crate::LinkError> {
        let (reader, writer) = crate::unix_stream::split(stream)?;
        Ok(Self::new(peer, transport, remote, ReadStream::Unix(reader), WriteStream::Unix(writer), config))
    }

    pub(crate) fn memory(pipe: Pipe, config: &LinkConfig) -> Self {
        let (read, write) = pipe.stream.split();
        let (reader, writer) = over::split(Source::Pipe(read), Sink::Pipe(write));
        let remote = memory::REMOTE.to_owned();
        Self::new(pipe.peer, Transport::Memory, remote, ReadStream::Over(reader), WriteStream::Over(writer), config)
    }

    /// A link over an existing byte stream. The caller must have authenticated the other end as `peer`.
    ///
    /// Each chunk is a separate write, unless the stream has vectored writes. After [`LinkWriter::abort`], the reader
    /// fails with [`LinkError::ClosedHere`](crate::LinkError::ClosedHere). What the peer sees depends on the stream.
    pub fn over(
        peer: PeerId,
        transport: Transport,
        remote: String,
        read: impl AsyncRead + Send + Unpin + 'static,
        write: impl AsyncWrite + Send + Unpin + 'static,
        config: &LinkConfig,
    ) -> Self {
        let (reader, writer) = over::split(Source::Stream(Box::new(read)), Sink::Stream(Box::new(write)));
        Self::new(peer, transport, remote, ReadStream::Over(reader), WriteStream::Over(writer), config)
    }

    fn new(
        peer: PeerId,
        transport: Transport,
        remote: String,
        reader: ReadStream,
        writer: WriteStream,
        config: &LinkConfig,
    ) -> Self {
        let counts =
            if let ReadStream::Tls(tls) = &reader { Arc::clone(&tls.counts) } else { Arc::<Counts>::default() };
        let reader = LinkReader::new(reader, Arc::clone(&counts), config);
        let round_trip = reader.signs().round_trip();
        let is_remote = transport == Transport::Overlay || !round_trip.is_zero();
        let writer = LinkWriter::new(writer, counts, patience(config.finish_timeout, round_trip), is_remote);
        Self { peer, transport, remote, reader, writer }
    }

    /// The authenticated peer.
    pub const fn peer(&self) -> PeerId {
        self.peer
    }

    /// The transport that carries the link.
    pub const fn transport(&self) -> Transport {
        self.transport
    }

    /// The peer's location for display: IP address and port, user and process id of a Unix peer, or "this process".
    pub fn remote(&self) -> &str {
        &self.remote
    }

    /// See [`Signs::round_trip`](crate::Signs::round_trip).
    pub fn round_trip(&self) -> Duration {
        self.reader.signs().round_trip()
    }

    /// The halves, for one task each. The link is closed when both are dropped.
    pub fn split(self) -> (LinkReader, LinkWriter) {
        (self.reader, self.writer)
    }
}
