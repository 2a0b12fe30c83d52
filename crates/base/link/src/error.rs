use std::io;
use std::path::PathBuf;
use std::time::Duration;

use sinew_wire::{DecodeError, PeerId};

use crate::Address;

// These errors include their cause in their text. They must not also return it from `source()`, or an error report
// would print it twice. Writing the field as `r#source` keeps thiserror from treating it as the source.

/// Why a [`Listener`](crate::Listener) could not be bound.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BindError {
    /// Another listener has bound the address.
    #[error("{} is in use by {}", .0, .0.holder())]
    InUse(Address),
    /// The operating system denied permission.
    #[error("{0}: permission denied")]
    Permission(Address),
    /// The address does not belong to this host.
    #[error("{0} is not an address of this host")]
    NotLocal(Address),
    /// The host name has no address.
    #[error("cannot resolve {host}: {source}")]
    Resolve {
        /// The name.
        host: String,
        /// The resolver's error.
        r#source: io::Error,
    },
    /// The socket path is taken by a file that is not a socket. The file was left untouched.
    #[error("{} exists and is not a socket", .0.display())]
    NotASocket(PathBuf),
    /// This platform has no such transport.
    #[error("{0}: not supported on this platform")]
    Unsupported(Address),
    /// The certificate or the TLS configuration could not be created.
    #[error("{address}: {problem}")]
    Setup {
        /// The address to bind.
        address: Address,
        /// What is wrong.
        problem: String,
    },
    /// Any other I/O error.
    #[error("cannot listen on {address}: {source}")]
    Io {
        /// The address to bind.
        address: Address,
        /// The underlying error.
        r#source: io::Error,
    },
}

impl BindError {
    pub(crate) fn from_io(address: &Address, source: io::Error) -> Self {
        let address = address.clone();
        match source.kind() {
            io::ErrorKind::AddrInUse => Self::InUse(address),
            io::ErrorKind::PermissionDenied => Self::Permission(address),
            io::ErrorKind::AddrNotAvailable => Self::NotLocal(address),
            _ => Self::Io { address, source },
        }
    }
}

/// Why a listener could not accept.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AcceptError {
    /// The endpoint has stopped; it will not accept again.
    #[error("the listener is closed")]
    Closed,
    /// An I/O error, usually a lack of file descriptors. Retry after a pause.
    #[error("cannot accept: {0}")]
    Io(io::Error),
}

impl From<io::Error> for AcceptError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// The error text for a peer that closes the connection before or during the handshake.
pub(crate) const HUNG_UP: &str =
    "the peer hung up, as a node does when too many handshakes are pending (see limits.max_pending_handshakes)";

/// Why a dial failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DialError {
    /// The host name has no address.
    #[error("cannot resolve {host}: {source}")]
    Resolve {
        /// The name.
        host: String,
        /// The resolver's error.
        r#source: io::Error,
    },
    /// Nothing listens on the address.
    #[error("{}: {}", .0, match .0 {
        Address::Unix(_) => "there is no such socket, or nobody listens there",
        _ => "connection refused, nobody listens there",
    })]
    Refused(Address),
    /// The peer did not answer or did not finish the handshake in time.
    #[error("{address}: no answer within {after:?}")]
    TimedOut {
        /// The dialled address.
        address: Address,
        /// The timeout.
        after: Duration,
    },
    /// The peer answered, but the handshake failed.
    #[error("{address}: {source}")]
    Handshake {
        /// The dialled address.
        address: Address,
        /// What went wrong.
        r#source: LinkError,
    },
    /// A different peer answered.
    #[error("{address}: expected peer {expected}, found {actual}")]
    WrongPeer {
        /// The dialled address.
        address: Address,
        /// The expected peer.
        expected: PeerId,
        /// The peer that answered.
        actual: PeerId,
    },
    /// This platform has no such transport.
    #[error("{0}: not supported on this platform")]
    Unsupported(Address),
    /// Any other I/O error, such as no route, no permission or no file descriptors.
    #[error("cannot connect to {address}: {source}")]
    Io {
        /// The dialled address.
        address: Address,
        /// The underlying error.
        r#source: io::Error,
    },
}

impl DialError {
    /// Whether the peer has said that it has too many handshakes. Only QUIC has a way to say so.
    pub fn is_busy(&self) -> bool {
        matches!(self, Self::Handshake { source: LinkError::Busy, .. })
    }

    pub(crate) fn from_io(address: &Address, source: io::Error) -> Self {
        match source.kind() {
            // A missing Unix socket file also means that nothing listens.
            io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound => Self::Refused(address.clone()),
            _ => Self::Io { address: address.clone(), source },
        }
    }

    pub(crate) fn from_link(address: &Address, error: LinkError, expected: Option<PeerId>) -> Self {
        if let LinkError::Io(source) = error {
            return Self::from_io(address, source);
        }
        let address = address.clone();
        match (error, expected) {
            (LinkError::HandshakeTimeout(after), _) => Self::TimedOut { address, after },
            (LinkError::WrongPeer(actual), Some(expected)) => Self::WrongPeer { address, expected, actual },
            (source, _) => Self::Handshake { address, source },
        }
    }
}

/// Why a link could not be established, or has failed. The link is unusable after any of these errors.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LinkError {
    /// The peer sent a malformed or oversized frame.
    #[error("bad frame: {0}")]
    Frame(DecodeError),
    /// The peer's stream ended inside a frame.
    #[error("the link ended inside a frame, {0} bytes into it")]
    CutShort(usize),
    /// The handshake was not finished in time.
    #[error("handshake not finished within {0:?}")]
    HandshakeTimeout(Duration),
    /// The peer's certificate is invalid.
    #[error("the peer's certificate is not acceptable: {0}")]
    Certificate(String),
    /// The peer is not the expected one.
    #[error("unexpected peer: {0}")]
    WrongPeer(PeerId),
    /// The peer rejected our handshake or certificate.
    #[error("the peer refused the handshake: {0}")]
    Rejected(String),
    /// A QUIC peer has refused the connection.
    #[error(
        "the peer refused the handshake: too many handshakes are pending (see limits.max_pending_handshakes on that node)"
    )]
    Busy,
    /// The handshake was malformed, or the peers share no protocol or version.
    #[error("handshake failed: {0}")]
    Handshake(String),
    /// A protocol error in the transport.
    #[error("the transport broke: {0}")]
    Transport(String),
    /// The peer closed the link.
    #[error("closed by the peer: {0}")]
    Closed(String),
    /// The connection was reset.
    #[error("reset by the peer")]
    Reset,
    /// The transport's idle timeout expired.
    #[error("the peer stopped responding")]
    TimedOut,
    /// The link was closed on this side.
    #[error("closed on this side")]
    ClosedHere,
    /// An earlier send failed or was cancelled, so that the peer may have half a frame.
    #[error("an earlier send was cut short")]
    Poisoned,
    /// The peer did not acknowledge the last bytes in time.
    #[error("the last bytes did not arrive within {0:?}")]
    FinishTimeout(Duration),
    /// The peer has come for the overlay, which shares the listener's port and now has the connection.
    #[error("the connection belongs to the overlay")]
    ForOverlay,
    /// Any other I/O error.
    #[error("{0}")]
    Io(io::Error),
}

impl From<DecodeError> for LinkError {
    fn from(error: DecodeError) -> Self {
        Self::Frame(error)
    }
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::ConnectionReset | io::ErrorKind::ConnectionAborted | io::ErrorKind::BrokenPipe => {
                Self::Reset
            }
            io::ErrorKind::TimedOut => Self::TimedOut,
            _ => Self::Io(error),
        }
    }
}

#[cfg(test)]
mod tests;
