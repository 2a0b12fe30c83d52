use std::time::Duration;

use sinew_link::LinkError;
use sinew_wire::{DecodeError, Refusal};

/// Why a connection is over.
#[derive(Debug, thiserror::Error)]
pub enum End {
    /// This side closed it gracefully, for this reason.
    #[error("closed: {0}")]
    Closed(Refusal),
    /// The peer broke the protocol or exceeded a limit. The refusal still has to be sent to it.
    #[error("refused: {0}")]
    Refused(Refusal),
    /// The peer sent a goodbye.
    #[error("the peer says: {0}")]
    Goodbye(Refusal),
    /// The peer ended its stream without a goodbye.
    #[error("the connection ended without a goodbye")]
    Eof,
    /// The transport failed.
    #[error("{0}")]
    Broken(LinkError),
    /// The peer has not answered for this long.
    #[error("nothing received for {} ms", .0.as_millis())]
    Silent(Duration),
}

impl End {
    /// The peer broke the protocol.
    pub fn violation(what: impl Into<String>) -> Self {
        Self::Refused(Refusal::Protocol(what.into()))
    }

    /// The reason for this side's goodbye.
    pub fn goodbye(&self) -> Refusal {
        match self {
            Self::Closed(reason) | Self::Refused(reason) => reason.clone(),
            Self::Silent(silence) => Refusal::Idle(silence.as_millis() as u64),
            Self::Goodbye(_) | Self::Eof | Self::Broken(_) => Refusal::Closed,
        }
    }
}

impl From<Refusal> for End {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<DecodeError> for End {
    fn from(error: DecodeError) -> Self {
        Self::Refused(error.into())
    }
}

impl From<LinkError> for End {
    fn from(error: LinkError) -> Self {
        match error {
            LinkError::Frame(error) => error.into(),
            error => Self::Broken(error),
        }
    }
}
