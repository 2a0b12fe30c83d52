//! A login in the form that a node keeps, to admit the client again when the list changes.

use std::fmt;

use sinew_wire::PeerId;

use crate::certificate::Certificate;
use crate::entry::Entry;
use crate::issuer::tls_id;
use crate::list::List;
use crate::login::{Credential, Login, SAVED_CLAIMS, SAVED_ISSUED, SAVED_TLS, verify_nkey};
use crate::refusal::Refusal;

/// What a client has presented. Signatures and password hashes are computed once per connection.
#[derive(Clone)]
pub(crate) enum Claim {
    Anonymous,
    /// A login that no list can accept.
    Invalid,
    Key(PeerId),
    Certified {
        key: PeerId,
        certificate: Box<Certificate>,
        verified: bool,
    },
    /// A secret, password or nkey that the client has proven to hold, and the id of its login.
    Proven(PeerId, Box<Credential>),
    /// The id of a login whose client is away. It outlasts the credential that the client has used.
    Saved(PeerId),
    /// A user and password that match no line so far.
    Unmatched(Box<str>, Box<str>),
    /// The token's expiry ends the connection, not the admission, so that an MQTT session outlasts it.
    Issued {
        login: Box<str>,
        /// All of them, because a later list may ask for any.
        claims: Box<str>,
        /// Those that its line looks at.
        used: Box<str>,
        is_saved: bool,
    },
    Tls(Box<str>),
    Rejected(Refusal),
}

impl Claim {
    pub(crate) fn new(login: &Login<'_>) -> Self {
        match *login {
            Login::Key(key, None) => Self::Key(key),
            Login::Key(key, Some(certificate)) => {
                Self::Certified { key, certificate: Box::new(certificate.clone()), verified: false }
            }
            Login::Secret { secret: "", .. } => Self::Invalid,
            Login::Secret { name, secret } => Self::Unmatched(name.into(), secret.into()),
            Login::Nkey { nkey, nonce, signature } => verify_nkey(nkey, nonce, signature)
                .map_or(Self::Invalid, |key| Self::Proven(key, Box::new(Credential::Nkey(key)))),
            Login::Proven(id) => Self::Saved(id),
            Login::Issued(login, claims) => Self::Issued {
                login: login.into(),
                claims: claims.encoded.into(),
                is_saved: claims.is_saved,
                used: Box::default(),
            },
            Login::Tls(login) => Self::Tls(login.into()),
            Login::Rejected(refusal) => Self::Rejected(refusal),
            Login::Anonymous => Self::Anonymous,
        }
    }

    /// Replaces a user and password by the credential of their line, if they match it. An nkey gets its login's id.
    pub(crate) fn resolve(&mut self, list: &List) {
        if let Self::Proven(id, credential) = self
            && let Some((_, Entry::Client(name, client))) = list.by_key(*id)
            && client.credentials().any(|valid| valid == **credential)
        {
            *id = client.id(name);
        }
        if let Self::Unmatched(user, secret) = self
            && let Some(Entry::Client(name, client)) = list.by_user(user)
            && let Some(credential) = client.credentials().find(|credential| credential.matches(secret))
        {
            *self = Self::Proven(client.id(name), Box::new(credential));
        }
    }

    /// What a saved login needs after its id, which has no line.
    pub(crate) fn saved_name(&self) -> Vec<u8> {
        match self {
            Self::Issued { login, used, .. } if used.is_empty() => [&[SAVED_ISSUED], login.as_bytes()].concat(),
            Self::Issued { login, used, .. } => [&[SAVED_CLAIMS], login.as_bytes(), &[0], used.as_bytes()].concat(),
            Self::Tls(login) => [&[SAVED_TLS], login.as_bytes()].concat(),
            _ => Vec::new(),
        }
    }

    /// The key that the link has proven.
    pub(crate) fn key(&self) -> Option<PeerId> {
        if let Self::Key(key) | Self::Certified { key, .. } = self { Some(*key) } else { None }
    }

    /// The id to look up in the list, and the credential that its line must have.
    pub(crate) fn credential(&self) -> Option<(PeerId, Credential)> {
        match self {
            Self::Proven(id, credential) => Some((*id, **credential)),
            Self::Tls(login) => Some((tls_id(login), Credential::tls(login))),
            // Only its id counts.
            Self::Saved(id) => Some((*id, Credential::Nkey(*id))),
            // A revoked secret has no line, but is still recognized by its id.
            Self::Unmatched(user, secret) => {
                let credential = Credential::of_secret(secret);
                Some((credential.id(&user.parse().ok()?), credential))
            }
            _ => self.key().map(|key| (key, Credential::Key(key))),
        }
    }
}

impl fmt::Debug for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Claim").field("key", &self.key()).finish_non_exhaustive()
    }
}
