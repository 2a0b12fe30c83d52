//! The `-ERR` lines. Clients choose by the text whether to continue, reconnect or give up, so the texts are fixed.

use bytes::BytesMut;
use sinew_wire::{Limit, Refusal};

/// The longest line of an operation, without its payload.
pub(crate) const MAX_LINE: usize = 4_096;

/// A client's mistake that closes its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Violation {
    /// An operation is unknown or malformed.
    UnknownOperation,
    /// A line exceeds 4,096 bytes.
    LongLine,
    /// A message exceeds this many bytes.
    LargePayload(usize),
    /// The client wants the status 503, but cannot read headers.
    NoRespondersWithoutHeaders,
}

impl Violation {
    /// Writes the error for the client, and returns the reason for the node's log and metrics.
    pub fn report(self, output: &mut BytesMut) -> Refusal {
        let text = match self {
            Self::UnknownOperation => "Unknown Protocol Operation",
            Self::LongLine => "maximum control line exceeded",
            Self::LargePayload(_) => "Maximum Payload Violation",
            Self::NoRespondersWithoutHeaders => "no responders requires headers support",
        };
        write_error(text, output);
        match self {
            Self::LargePayload(allowed) => Refusal::Limit { limit: Limit::MessageBytes, allowed: allowed as u64 },
            _ => Refusal::Protocol(text.to_lowercase()),
        }
    }
}

/// Writes the error, if any, that precedes closing a connection for `reason`.
pub fn write_goodbye(reason: &Refusal, output: &mut BytesMut) {
    // Only a login meets a quota here. The start is nats-server's text for the limit of an account.
    if let Some(over) = reason.quota() {
        return write_error(&format!("maximum account active connections exceeded: {over}"), output);
    }

    let text = match reason {
        Refusal::Denied(_) => "Authorization Violation",
        Refusal::Idle(_) => "Stale Connection",
        Refusal::Limit { limit: Limit::HandshakeTime, .. } => "Authentication Timeout",
        Refusal::Limit { limit: Limit::Clients, .. } => "maximum connections exceeded",
        // After an error that they do not know, nats.go and nats.py never reconnect.
        _ => return,
    };
    write_error(text, output);
}

pub(crate) fn write_error(text: &str, output: &mut BytesMut) {
    output.extend_from_slice(b"-ERR '");
    output.extend(text.bytes().map(|byte| if byte.is_ascii_control() { b' ' } else { byte }));
    output.extend_from_slice(b"'\r\n");
}

/// A permissions violation is the only error that all clients survive, so it reports every refused publish.
pub(crate) fn refuse_publish(subject: &[u8], reason: impl std::fmt::Display, output: &mut BytesMut) {
    let subject = String::from_utf8_lossy(subject);
    write_error(&format!("Permissions Violation for Publish to \"{subject}\": {reason}"), output);
}

/// As [`refuse_publish`], for a subscription.
pub(crate) fn refuse_subscription(subject: &str, group: Option<&str>, reason: &Refusal, output: &mut BytesMut) {
    let queue = group.map(|group| format!(" using queue \"{group}\"")).unwrap_or_default();
    write_error(&format!("Permissions Violation for Subscription to \"{subject}\"{queue}: {reason}"), output);
}
