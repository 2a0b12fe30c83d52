//! Reason codes and protocol errors.

use sinew_wire::{Limit, Refusal, RefusedRun};

/// The reason codes of MQTT 5 that the server sends, named as in the standard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[allow(missing_docs)]
pub enum Reason {
    Success = 0x00,
    NoSubscriptionExisted = 0x11,
    UnspecifiedError = 0x80,
    MalformedPacket = 0x81,
    ProtocolError = 0x82,
    UnsupportedProtocolVersion = 0x84,
    ClientIdentifierNotValid = 0x85,
    NotAuthorized = 0x87,
    ServerUnavailable = 0x88,
    BadAuthenticationMethod = 0x8c,
    KeepAliveTimeout = 0x8d,
    SessionTakenOver = 0x8e,
    TopicFilterInvalid = 0x8f,
    TopicNameInvalid = 0x90,
    PacketIdentifierNotFound = 0x92,
    ReceiveMaximumExceeded = 0x93,
    TopicAliasInvalid = 0x94,
    PacketTooLarge = 0x95,
    QuotaExceeded = 0x97,
}

impl Reason {
    /// The code for a refusal in a CONNACK, a PUBACK or a PUBREC.
    pub(crate) const fn of_refusal(refusal: &Refusal) -> Self {
        match refusal {
            Refusal::Denied(_) | Refusal::Reserved => Self::NotAuthorized,
            Refusal::InvalidName(_) => Self::TopicNameInvalid,
            Refusal::Limit { .. } => Self::QuotaExceeded,
            _ => Self::UnspecifiedError,
        }
    }

    pub(crate) const fn of_refused_run(refusal: RefusedRun) -> Self {
        match refusal {
            RefusedRun::Denied => Self::NotAuthorized,
            RefusedRun::Draining | RefusedRun::StoreRefused => Self::UnspecifiedError,
            _ => Self::QuotaExceeded,
        }
    }

    /// The code in the DISCONNECT when the node closes a connection.
    pub(crate) const fn of_close(cause: &Refusal) -> Self {
        match cause {
            Refusal::Replaced => Self::SessionTakenOver,
            Refusal::Idle(_) => Self::KeepAliveTimeout,
            other => Self::of_refusal(other),
        }
    }
}

/// An error of the client that ends its connection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{refusal}")]
#[non_exhaustive]
pub struct Violation {
    /// The code for the client.
    pub reason: Reason,
    /// The cause for the node's log.
    pub refusal: Refusal,
}

impl Violation {
    #[cold]
    pub(crate) fn new(reason: Reason, text: &str) -> Self {
        Self { reason, refusal: Refusal::Protocol(text.to_owned()) }
    }

    pub(crate) fn malformed(text: &str) -> Self {
        Self::new(Reason::MalformedPacket, text)
    }

    pub(crate) fn protocol(text: &str) -> Self {
        Self::new(Reason::ProtocolError, text)
    }

    pub(crate) const fn too_large(limit: Limit, allowed: usize) -> Self {
        Self { reason: Reason::PacketTooLarge, refusal: Refusal::Limit { limit, allowed: allowed as u64 } }
    }
}
