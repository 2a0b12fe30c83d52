use std::io;
use std::net::SocketAddr;

use sinew_link::{BindError, ListenAddress};
use sinew_overlay::OverlayError;

use crate::meeting::{is_in_use, socket_of};
use crate::{Invalid, StorageError};

/// Why a node did not start. A failed start leaves no task running.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] Invalid),
    /// The data directory or the identity can't be used.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A client listener can't be opened.
    #[error("can't listen for clients: {0}")]
    Listen(BindError),
    /// A mesh listener can't be opened.
    #[error("can't listen for other nodes: {0}")]
    Mesh(OverlayError),
    /// The trace exporter can't be created.
    #[error("can't export traces to {url}: {problem}")]
    Trace {
        /// The collector's URL.
        url: String,
        /// The cause.
        problem: String,
    },
    /// The admin server can't be opened.
    #[error("can't listen on {address} for the admin server: {}", why(.source))]
    Admin {
        /// The configured address.
        address: SocketAddr,
        /// The cause.
        r#source: io::Error,
    },
    /// A listener for NATS, MQTT or HTTP can't be opened.
    #[error("can't listen on {address}: {}", why(.cause))]
    Protocol {
        /// The configured address.
        address: ListenAddress,
        /// The system's error.
        cause: io::Error,
    },
    /// A file of the `tls` settings can't be used.
    #[error("TLS: {0}")]
    Certificate(io::Error),
}

impl StartError {
    /// Whether another process listens at an address of this node.
    pub fn is_address_taken(&self) -> bool {
        match self {
            Self::Listen(error) => matches!(error, BindError::InUse(_)),
            Self::Admin { source: error, .. } | Self::Protocol { cause: error, .. } => {
                error.kind() == io::ErrorKind::AddrInUse
            }
            Self::Mesh(OverlayError::Listen { address, source }) => {
                socket_of(address).is_some_and(|port| is_in_use(source, port))
            }
            _ => false,
        }
    }
}

impl From<BindError> for StartError {
    fn from(error: BindError) -> Self {
        Self::Listen(error)
    }
}

impl From<OverlayError> for StartError {
    fn from(error: OverlayError) -> Self {
        Self::Mesh(error)
    }
}

/// Explains the common bind errors.
fn why(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => "it is in use by another process".to_owned(),
        io::ErrorKind::AddrNotAvailable => "it is not an address of this host".to_owned(),
        _ => error.to_string(),
    }
}
