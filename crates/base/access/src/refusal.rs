//! Why a client or node is not admitted.

use sinew_wire::{PeerId, cause};

use crate::text::Timestamp;

/// Why a client or node is not admitted. The texts quote no free text of the peer, so the commands are safe to copy.
///
/// Only [`Revoked`](Self::Revoked) is final. A later list can lift any other refusal, so the peer should retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The node's list is missing or damaged.
    #[error("this node has no valid access list and admits nobody until it receives one")]
    NoList,
    /// The node has no list and is not open, and it trusts no loopback connection either.
    #[error(
        "this node has proxy.trust_loopback = never and no access list, so it serves only its Unix socket; the operator \
         can create a list: sinew realm new"
    )]
    OnlyUnixSocket,
    /// The node that was asked is itself revoked.
    #[error("{}", cause::NODE_EXPELLED)]
    NodeExpelled,
    /// The node's record does not say that it enforces the realm's list.
    #[error("this node does not enforce the access list; run on its host: sinew realm join INVITE")]
    NotEnforcing,
    /// The key, the secret, the certificate's name or its invite is revoked.
    #[error("this identity is revoked permanently; the operator can create a new one: sinew grant NAME")]
    Revoked,
    /// The client has neither a line nor a certificate.
    #[error("{}; the operator can admit it: sinew grant NAME --peer {}", cause::UNKNOWN_KEY, .0)]
    UnknownKey(PeerId),
    /// The node has neither a line nor a certificate.
    #[error("this key is not a node of the realm; the operator can invite it: sinew invite")]
    UnknownNode,
    /// No line is for the name in a TLS certificate, or for the name that an operator has asked about.
    #[error("the list has no client with this name")]
    UnknownName,
    /// The secret or nkey is missing or wrong. Does not reveal whether the name exists.
    #[error("{}", cause::WRONG_LOGIN)]
    WrongLogin,
    /// The login has a new password or key, and the operator has ended this one.
    #[error("this password or key has been replaced; use the new one")]
    Replaced,
    /// The login came without TLS, and the line with this number does not allow that.
    #[error("connect with TLS, or have the operator add plain = true to line {0}")]
    Plaintext(usize),
    /// The line with this number allows nothing.
    #[error("line {0} allows nothing; the operator can add permissions: sinew acl edit")]
    NoPermissions(usize),
    /// The line with this number has an unknown field.
    #[error("line {0} has a field that this version of Sinew does not know: upgrade it")]
    UnknownField(usize),
    /// The certificate is invalid.
    #[error("the certificate {0}; ask the operator for a new one")]
    Certificate(&'static str),
    /// The token of an identity provider is invalid.
    #[error("the token {0}")]
    Token(&'static str),
    /// The node lacks the token's key, and the provider does not answer.
    #[error("this node cannot fetch the keys of the token's issuer; its log says why")]
    IssuerUnavailable,
    /// The certificate has expired.
    #[error("the certificate was valid until {0}; check the clock, or ask the operator for a new one")]
    CertificateExpired(Timestamp),
    /// The certificate's invite has expired.
    #[error("the invite was valid until {0}; check the clock, or create a new one: sinew invite")]
    InviteExpired(Timestamp),
    /// The node has no line, and the invite that it shows to clients has expired.
    #[error("its invite was valid until {0}; if it joined in time, the operator can keep it: sinew realm confirm")]
    Unconfirmed(Timestamp),
    /// The field `via` of the line with this number, or of its roles, does not name the listener.
    #[error("line {0} does not allow this protocol or port; the operator can add it to via: sinew acl edit")]
    WrongListener(usize),
    /// The store was restored from a backup that was made under a newer list.
    #[error(
        "this node's access list is older than the restored backup, and may lack revocations; the operator can send the \
         current list: sinew realm"
    )]
    OlderThanBackup,
    /// The node cannot tell yet whether its list is as new as the backup.
    #[error("this node waits for a backup to be restored, and admits no login until it has met the restored node")]
    AwaitsBackup,
    /// The node has its list from a join file or from a disk image, so the list may lack a revocation.
    #[error(
        "this node has no confirmed access list, and admits no login until a member or the operator has confirmed that its \
         list is current; start another member, or run where the realm key is: sinew realm"
    )]
    ListUnconfirmed,
}

impl Refusal {
    /// No line names the token's issuer.
    pub const UNKNOWN_ISSUER: Self = Self::Token("comes from an issuer that is not in the list");

    /// The token fails a condition of its line, or gets no role.
    pub const WRONG_CLAIMS: Self = Self::Token("lacks the claims that its issuer's line asks for");

    /// Whether the login is revoked, or the list no longer has it. Any other refusal is temporary, and the login keeps
    /// its MQTT sessions.
    pub const fn ends_login(self) -> bool {
        matches!(self, Self::Revoked | Self::WrongLogin | Self::UnknownName | Self::UnknownKey(_) | Self::Token(_))
    }
}

/// The SDK gives up at `Denied` and retries after `Unavailable`.
impl From<Refusal> for sinew_wire::Refusal {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Revoked => Self::Denied(refusal.to_string()),
            _ => Self::not_admitted(refusal),
        }
    }
}
