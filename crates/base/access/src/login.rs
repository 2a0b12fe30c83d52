//! What a client presents, and what its line stores to recognize it.

use std::fmt;

use data_encoding::{BASE32_NOPAD, BASE64URL_NOPAD};
use sinew_wire::PeerId;

use crate::certificate::Certificate;
use crate::crypto::{Hash, Signature};
use crate::error::{Error, invalid};
use crate::issuer::tls_id;
use crate::password::{MAX_COST, MAX_ITERATIONS, PasswordHash};
use crate::refusal::Refusal;
use crate::text::Name;
use crate::token_claims::Claims;

/// The user whose password a token without a name is.
pub const TOKEN_USER: &str = "token";

/// The first byte of a NATS user key; `U` in base32.
const NKEY_USER: u8 = 20 << 3;
const MIN_NONCE_BYTES: usize = 11;

/// Where a connection comes from. Derive it from the transport and source address, never from what the client sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// The node's Unix socket or its own process.
    Owner,
    /// A loopback address. This includes every caller of a proxy on the node's host.
    Loopback,
    /// Another address, over QUIC or TLS.
    Encrypted,
    /// Another address, without encryption.
    Plaintext,
}

/// What a client presents when it connects. `Debug` shows no secret.
#[derive(Clone, Copy)]
pub enum Login<'a> {
    /// A key **whose possession the link has proven**, and the client's certificate if it sent one.
    Key(PeerId, Option<&'a Certificate>),
    /// A user name and password.
    Secret {
        /// The `user` of the client's line, or the line's name.
        name: &'a str,
        /// A password, or a secret from [`Credential::generate_secret`].
        secret: &'a str,
    },
    /// A NATS user key.
    Nkey {
        /// The public key, `U...`.
        nkey: &'a str,
        /// The random challenge that the node made for this connection, at least 11 bytes.
        nonce: &'a [u8],
        /// The client's signature of the nonce, in base64 or base64url.
        signature: &'a str,
    },
    /// The id of a password, secret or nkey that a client has proven **to a node of the realm**, for a saved session.
    Proven(PeerId),
    /// The [login](crate::issued_login) of a provider's user, **whose token a node of the realm has verified**.
    Issued(&'a str, Claims<'a>),
    /// A name in a TLS certificate **that a node of the realm has verified**.
    Tls(&'a str),
    /// A token or TLS certificate that the node could not verify, and why.
    Rejected(Refusal),
    /// A client of another protocol that sent no login.
    Anonymous,
}

/// The origins by their number in a saved login.
pub(crate) const ORIGINS: [Origin; 4] = [Origin::Plaintext, Origin::Encrypted, Origin::Loopback, Origin::Owner];

/// In a saved login, these bytes follow the id and precede a name. Releases that do not know one refuse such a login.
pub(crate) const SAVED_ISSUED: u8 = 1;
pub(crate) const SAVED_TLS: u8 = 2;

/// Like [`SAVED_ISSUED`], with a zero byte and [`Claims`] after the name.
pub(crate) const SAVED_CLAIMS: u8 = 3;

impl<'a> Login<'a> {
    /// Reads what [`Permissions::saved_login`](crate::Permissions::saved_login) wrote.
    pub fn from_saved(saved: &'a [u8]) -> Option<(Self, Origin)> {
        let (origin, rest) = saved.split_first()?;
        let login = match rest.split_first_chunk() {
            None if rest.is_empty() => Self::Anonymous,
            Some((id, [])) => Self::Proven(PeerId::from_public_key(*id)),
            Some((_, [SAVED_ISSUED, login @ ..])) => Self::Issued(str::from_utf8(login).ok()?, Claims::saved("")),
            Some((_, [SAVED_CLAIMS, rest @ ..])) => {
                let (login, claims) = str::from_utf8(rest).ok()?.split_once('\0')?;
                Self::Issued(login, Claims::saved(claims))
            }
            Some((_, [SAVED_TLS, login @ ..])) => Self::Tls(str::from_utf8(login).ok()?),
            _ => return None,
        };
        Some((login, *ORIGINS.get(usize::from(*origin))?))
    }

    /// The login for a token of the form `name.secret`.
    pub fn token(token: &'a str) -> Self {
        let (name, secret) = token.split_once('.').unwrap_or(("", token));
        Self::Secret { name, secret }
    }
}

/// The key of a NATS client that has signed the nonce.
pub(crate) fn verify_nkey(nkey: &str, nonce: &[u8], signature: &str) -> Option<PeerId> {
    let key = decode_nkey(nkey)?;
    let signature = signature.trim_end_matches('=').replace('+', "-").replace('/', "_");
    let signature = Signature(BASE64URL_NOPAD.decode(signature.as_bytes()).ok()?.try_into().ok()?);
    (nonce.len() >= MIN_NONCE_BYTES && signature.is_valid(key, nonce)).then_some(key)
}

impl fmt::Debug for Login<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(key, _) => write!(f, "Key({key})"),
            Self::Secret { .. } => f.write_str("Secret(..)"),
            Self::Nkey { .. } => f.write_str("Nkey(..)"),
            Self::Proven(id) => write!(f, "Proven({id})"),
            Self::Issued(login, _) => write!(f, "Issued({login:?})"),
            Self::Tls(login) => write!(f, "Tls({login:?})"),
            Self::Rejected(refusal) => write!(f, "Rejected({refusal})"),
            Self::Anonymous => f.write_str("Anonymous"),
        }
    }
}

/// How a client's line recognizes the client. `Display` writes the field of the line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Credential {
    /// `key = "12D3KooW..."`.
    Key(PeerId),
    /// `secret = "sha256:HEX"`. The hash is unsalted, which is safe only for generated secrets.
    Secret([u8; 32]),
    /// `nkey = "U..."`. Never valid as a `key`: a NATS client signs any nonce, so any server could impersonate it.
    Nkey(PeerId),
    /// `password = "$7$..."` or `bcrypt = "$2a$..."`, imported from another server.
    Password(PasswordHash),
    /// `tls = true`, and the id of the line's user. See [`Credential::tls`].
    Tls(PeerId),
}

impl Credential {
    /// A secret for the client, and the credential for its line.
    pub fn generate_secret(seed: [u8; 32]) -> (String, Self) {
        let secret = bs58::encode(seed).into_string();
        let credential = Self::of_secret(&secret);
        (secret, credential)
    }

    /// For a client whose TLS certificate has this name. It must be the `user` of the line, or else the line's name.
    pub fn tls(login: &str) -> Self {
        Self::Tls(tls_id(login))
    }

    /// Parses a hash from Mosquitto's password file.
    pub fn parse_password(text: &str) -> Result<Self, Error> {
        PasswordHash::parse(text).map(Self::Password).ok_or_else(|| {
            invalid!(
                "password must be a hash from mosquitto_passwd: $6$, or $7$ with up to {MAX_ITERATIONS} iterations"
            )
        })
    }

    /// Parses a bcrypt hash, as nats-server stores it.
    pub fn parse_bcrypt(text: &str) -> Result<Self, Error> {
        let hash = PasswordHash::parse_bcrypt(text).map(Self::Password);
        hash.ok_or_else(|| {
            invalid!("a bcrypt hash has 60 characters, starts with $2, and has a cost of 4 to {MAX_COST}")
        })
    }

    /// Hashes a password that a person has chosen. The seed becomes its salt.
    pub fn hash_password(password: &str, seed: [u8; 32]) -> Self {
        Self::Password(PasswordHash::new(password, seed))
    }

    /// Whether the client logs in with a user name and a password, generated or imported.
    pub fn is_password(&self) -> bool {
        matches!(self, Self::Secret(_) | Self::Password(_))
    }

    /// Whether a client presents both in the same way.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        (self.is_password() && other.is_password()) || std::mem::discriminant(self) == std::mem::discriminant(other)
    }

    pub(crate) fn matches(&self, secret: &str) -> bool {
        match self {
            Self::Password(hash) => hash.matches(secret),
            // Only hashes are compared, so the comparison need not take constant time.
            _ => *self == Self::of_secret(secret),
        }
    }

    pub(crate) fn of_secret(secret: &str) -> Self {
        Self::Secret(Hash::of(&[secret.as_bytes()]).0)
    }

    pub(crate) fn parse_secret(text: &str) -> Result<Self, Error> {
        let hash = text.strip_prefix("sha256:").and_then(Hash::parse).map(|hash| Self::Secret(hash.0));
        hash.ok_or_else(|| invalid!("secret must be \"sha256:\" and 64 hex digits, never the secret itself"))
    }

    /// Parses a public NATS user key.
    pub fn parse_nkey(text: &str) -> Result<Self, Error> {
        let key = decode_nkey(text).map(Self::Nkey);
        key.ok_or_else(|| invalid!("nkey is mistyped or not a public user key (56 characters, starting with U)"))
    }

    /// The id under which the client publishes and is revoked: its key, or a hash of its name and its secret's hash.
    pub fn id(&self, name: &Name) -> PeerId {
        let hash: &[u8] = match self {
            Self::Key(key) | Self::Nkey(key) | Self::Tls(key) => return *key,
            Self::Secret(hash) => hash,
            Self::Password(password) => &password.hash,
        };
        PeerId::from_public_key(Hash::of(&[b"sinew login 1\n", hash, name.as_str().as_bytes()]).0)
    }
}

impl fmt::Display for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Key(key) => write!(f, "key = \"{key}\""),
            Self::Secret(hash) => write!(f, "secret = \"sha256:{}\"", Hash(hash)),
            Self::Password(hash) if hash.is_bcrypt() => write!(f, "bcrypt = \"{hash}\""),
            Self::Password(hash) => write!(f, "password = \"{hash}\""),
            Self::Tls(_) => f.write_str("tls = true"),
            Self::Nkey(key) => write!(f, "nkey = \"{}\"", encode_nkey(key)),
        }
    }
}

/// A public key as that of a NATS user, `U...`.
pub fn encode_nkey(key: PeerId) -> String {
    let mut bytes = vec![NKEY_USER];
    bytes.extend(key.public_key());
    with_checksum(bytes)
}

/// The Ed25519 seed in the secret key of a NATS user, `SU...`.
pub fn decode_nkey_seed(text: &str) -> Option<[u8; 32]> {
    let bytes = BASE32_NOPAD.decode(text.as_bytes()).ok()?;
    let seed = bytes.get(2..34)?.try_into().ok()?;
    (text.starts_with("SU") && with_checksum(bytes.get(..34)?.to_vec()) == text).then_some(seed)
}

/// Base32 of the bytes and their CRC-16/XMODEM.
fn with_checksum(mut bytes: Vec<u8>) -> String {
    let shift = |crc: u16, _| (crc << 1) ^ if crc & 0x8000 == 0 { 0 } else { 0x1021 };
    let crc = bytes.iter().fold(0, |crc, byte| (0..8).fold(crc ^ (u16::from(*byte) << 8), shift));
    bytes.extend(crc.to_le_bytes());
    BASE32_NOPAD.encode(&bytes)
}

fn decode_nkey(text: &str) -> Option<PeerId> {
    let key = PeerId::from_public_key(BASE32_NOPAD.decode(text.as_bytes()).ok()?.get(1..33)?.try_into().ok()?);
    (encode_nkey(key) == text).then_some(key)
}
