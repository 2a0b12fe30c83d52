//! Messages of any size over a link that serves a single purpose.
//!
//! The dialer sends a hello with [`Role::Channel`] and the channel's name. The other side accepts with an empty message
//! or refuses with a goodbye. [`sinew_wire::channel`] defines the frames.

use bytes::{Bytes, BytesMut};
use sinew_link::{Fill, LinkReader, LinkWriter, Signs};
use sinew_wire::channel::{Assembler, encode};
use sinew_wire::{Control, Features, Hello, PROTOCOL_VERSION, PeerId, Refusal, Role, encode_control};
use tokio_util::sync::CancellationToken;

use crate::end::End;
use crate::greet::Greeting;

/// An ordered, reliable stream of messages in each direction. It sends no keep-alives.
#[derive(Debug)]
pub struct Channel {
    /// The authenticated peer.
    pub peer: PeerId,
    /// What the peer supports, if it is a member of the realm. The greeting of a channel does not set it.
    pub features: Features,
    /// The sending half.
    pub sender: ChannelSender,
    /// The receiving half.
    pub receiver: ChannelReceiver,
}

impl Channel {
    /// Requests the channel `name` on a new link. Both halves fail once `closed` is cancelled.
    pub async fn open(mut greeting: Greeting, realm: &str, name: &str, closed: CancellationToken) -> Result<Self, End> {
        let hello = Hello {
            version: PROTOCOL_VERSION,
            role: Role::Channel,
            realm: realm.to_owned(),
            instance: 0,
            name: name.to_owned(),
            features: Features::OURS,
        };
        greeting.send(|out| encode_control(&Control::Hello(hello), out)).await?;
        match greeting.read_control().await? {
            None => Ok(Self::new(greeting, closed)),
            Some(_) => Err(End::violation("no answer to the request for a channel")),
        }
    }

    /// Accepts a channel whose hello has been read. Both halves fail once `closed` is cancelled.
    pub async fn accept(mut greeting: Greeting, closed: CancellationToken) -> Result<Self, End> {
        greeting.send(|out| encode(&[], out)).await?;
        Ok(Self::new(greeting, closed))
    }

    /// The channel of a dialer that has exchanged the greeting itself, up to the empty message.
    pub fn new(greeting: Greeting, closed: CancellationToken) -> Self {
        let (peer, (reader, writer)) = (greeting.peer, greeting.finish());
        let sender = ChannelSender { writer, queued: BytesMut::new(), closed: closed.clone() };
        let receiver = ChannelReceiver { reader, assembler: Assembler::default(), closed };
        Self { peer, features: Features::default(), sender, receiver }
    }
}

/// The sending half of a [`Channel`].
#[derive(Debug)]
pub struct ChannelSender {
    writer: LinkWriter,
    queued: BytesMut,
    closed: CancellationToken,
}

impl ChannelSender {
    /// Adds a message to the next write. The caller bounds how much it queues.
    pub fn queue(&mut self, message: Bytes) {
        encode(&message, &mut self.queued);
    }

    /// Writes the queued messages. Not cancel safe: later writes fail.
    pub async fn flush(&mut self) -> Result<(), End> {
        let mut chunks = vec![std::mem::take(&mut self.queued).freeze()];
        let sent = self.closed.run_until_cancelled(self.writer.send(&mut chunks)).await;
        Ok(sent.ok_or(End::Closed(Refusal::Closed))??)
    }

    /// Queues a message and flushes.
    pub async fn send(&mut self, message: Bytes) -> Result<(), End> {
        self.queue(message);
        self.flush().await
    }

    /// Ends this direction, and gives the last messages time to arrive.
    pub async fn finish(self) {
        let _peer_gone = self.closed.run_until_cancelled(self.writer.finish(vec![self.queued.freeze()])).await;
    }
}

/// The receiving half of a [`Channel`].
#[derive(Debug)]
pub struct ChannelReceiver {
    reader: LinkReader,
    assembler: Assembler,
    closed: CancellationToken,
}

impl ChannelReceiver {
    /// The next message, or [`End::Eof`] after the last one. Drop the channel after any error. Cancel safe.
    pub async fn recv(&mut self, max_bytes: usize) -> Result<Bytes, End> {
        loop {
            let filled = self.closed.run_until_cancelled(self.reader.fill()).await;
            if filled.ok_or(End::Closed(Refusal::Closed))?? != Fill::Frames {
                return Err(End::Eof);
            }
            while let Some(frame) = self.reader.next_frame()? {
                if let Some(message) = self.assembler.push(frame, max_bytes)? {
                    return Ok(message);
                }
            }
        }
    }

    /// The link's reader, to tune it.
    pub const fn reader(&mut self) -> &mut LinkReader {
        &mut self.reader
    }

    /// Counters that show progress while a large message arrives.
    pub fn signs(&self) -> Signs {
        self.reader.signs()
    }
}
