//! The first bytes of a stream of the detour protocol.

use std::io;
use std::time::Duration;

use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use sinew_wire::PeerId;
use tokio::time::timeout;

/// How long the other end may take to send its header or its answer.
pub(super) const SETUP: Duration = Duration::from_secs(10);

/// The start of a detour's stream: a byte for the kind, and a public key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Header {
    /// To the carrier: connect me to this node.
    To(PeerId),
    /// From the carrier: this node wants a connection. Only the handshake proves that.
    From(PeerId),
    /// To the other end of a relayed link, which this node carries: let us look for a better carrier.
    Compare(PeerId),
}

impl Header {
    pub(crate) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut bytes = [0; 33];
        timeout(SETUP, stream.read_exact(&mut bytes)).await??;
        let [kind, key @ ..] = bytes;
        match kind {
            0 => Ok(Self::To(PeerId::from_public_key(key))),
            1 => Ok(Self::From(PeerId::from_public_key(key))),
            2 => Ok(Self::Compare(PeerId::from_public_key(key))),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    pub(super) async fn write(self, stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let (kind, peer) = match self {
            Self::To(peer) => (0, peer),
            Self::From(peer) => (1, peer),
            Self::Compare(peer) => (2, peer),
        };
        send(stream, &[[kind].as_slice(), peer.public_key()].concat()).await
    }
}

pub(super) async fn send(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_header_is_a_kind_and_a_key() {
        let peer = PeerId::from_public_key([7; 32]);
        for (kind, header) in [(0, Header::To(peer)), (1, Header::From(peer)), (2, Header::Compare(peer))] {
            let mut bytes = Vec::new();
            header.write(&mut bytes).await.unwrap();
            assert_eq!(bytes, [[kind].as_slice(), &[7; 32]].concat());
            assert_eq!(Header::read(&mut bytes.as_slice()).await.unwrap(), header);
            assert!(Header::read(&mut &bytes[..32]).await.is_err());
        }
        assert!(Header::read(&mut [3; 33].as_slice()).await.is_err());
    }
}
