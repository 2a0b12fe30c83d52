//! An `issuers` line admits users without a line for each: those of an identity provider, or the holders of TLS
//! certificates.

use std::fmt::Write;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

use data_encoding::{BASE64, HEXLOWER, HEXLOWER_PERMISSIVE};
use sinew_wire::PeerId;

use crate::crypto::Hash;
use crate::error::{Error, ensure, invalid};
use crate::text::{Name, is_word};
use crate::token_claims::{ClaimRules, Claims};

/// Separates an issuer's name from that of its user. No name of a line has it.
pub(crate) const SEPARATOR: char = ':';

/// The fields of an `issuers` line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issuer {
    /// The role of all its users. Without one, it admits only those who get a role by a claim.
    pub role: Option<Name>,
    /// Whether its tokens are accepted without TLS beyond loopback.
    pub plain: bool,
    /// `None` for `tls = true`, which stands for the certificate authorities that a node trusts.
    pub provider: Option<Arc<Provider>>,
    pub(crate) claims: ClaimRules,
}

impl Issuer {
    /// Whether both are for the same tokens, or both for certificates.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        let [ours, theirs] = [self, other].map(|line| line.provider.as_ref().map(|its| (&its.issuer, &its.audience)));
        ours == theirs && self.claims.require == other.claims.require
    }

    /// Whether a token with these claims meets the line's conditions, and gets a role.
    pub fn admits(&self, claims: Claims<'_>) -> bool {
        self.claims.are_met(claims) && !self.roles_for(claims).is_empty()
    }

    /// The role of all users comes last, so that the quotas of a chosen one override it.
    pub(crate) fn roles_for(&self, claims: Claims<'_>) -> Vec<&Name> {
        let chosen =
            self.claims.role_by.iter().filter(|choice| claims.values(&choice.path).contains(choice.value.as_str()));

        let mut roles = Vec::new();
        for role in chosen.map(|choice| &choice.role).chain(&self.role) {
            if !roles.contains(&role) {
                roles.push(role);
            }
        }
        roles
    }

    /// Every role that it can give.
    pub(crate) fn roles(&self) -> impl Iterator<Item = &Name> {
        self.claims.role_by.iter().map(|choice| &choice.role).chain(&self.role)
    }
}

/// Which tokens of an identity provider count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Provider {
    /// Their claim `iss`.
    pub issuer: String,
    /// A value of their claim `aud`.
    pub audience: String,
    /// The claim that takes the place of `aud` in a token without one: `client_id` or `azp`.
    pub audience_claim: Option<String>,
    /// The claim that names the user.
    pub claim: String,
    /// The keys that sign them.
    pub keys: Keys,
}

/// Where the keys of a [`Provider`] come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Keys {
    /// The OpenID configuration at this address names their address.
    Discovered(SecureUrl),
    /// A JWK Set.
    At(SecureUrl),
    /// The line itself.
    Listed(Vec<PublicKey>),
}

impl Keys {
    pub(crate) fn discovered(issuer: &str) -> Result<Self, Error> {
        let _: SecureUrl = issuer.parse().map_err(|error| invalid!("an issuer without keys: {error}"))?;
        format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/')).parse().map(Self::Discovered)
    }
}

/// A URL with `https`, or with `http` on loopback.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SecureUrl {
    /// Whether it has `https`.
    pub tls: bool,
    /// The host and port as written.
    pub authority: String,
    /// An IPv6 address has no brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// With the query.
    pub path: String,
}

impl SecureUrl {
    fn split(text: &str) -> Option<Self> {
        let (tls, default_port, rest) = match text.split_once("://")? {
            ("https", rest) => (true, 443, rest),
            ("http", rest) => (false, 80, rest),
            _ => return None,
        };
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok()?),
            None => (authority, default_port),
        };

        let host = host.trim_start_matches('[').trim_end_matches(']');
        let is_host = is_word(host, 253, "-._") || host.parse::<IpAddr>().is_ok();
        let url = Self { tls, authority: authority.to_owned(), host: host.to_owned(), port, path: format!("/{path}") };
        (is_host && path.bytes().all(|byte| byte.is_ascii_graphic())).then_some(url)
    }
}

impl FromStr for SecureUrl {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let url = Self::split(text).ok_or_else(|| invalid!("the address must be like https://host/path"))?;
        let is_loopback = url.host == "localhost" || url.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        ensure!(url.tls || is_loopback, "keys from {} could be forged on their way: use https", url.host);
        Ok(url)
    }
}

/// A key that signs tokens. Parsed from the PEM text of a public key, with or without its first and last line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PublicKey {
    /// As in PKCS #1.
    Rsa(Vec<u8>),
    /// An uncompressed point on P-256 or P-384.
    Ecdsa(Vec<u8>),
    /// 32 bytes.
    Ed25519(Vec<u8>),
}

impl PublicKey {
    /// For each of these types, DER has only one way to write what precedes the key.
    fn from_der(der: &[u8]) -> Option<Self> {
        let after = |skipped: usize, header: &str| {
            der.get(skipped..)?.strip_prefix(HEXLOWER.decode(header.as_bytes()).ok()?.as_slice())
        };
        let sized = |header, bytes| after(0, header).filter(|key| key.len() == bytes).map(<[u8]>::to_vec);

        if let Some([high, low, 0, key @ ..]) = after(4, "300d06092a864886f70d01010105000382") {
            let is_whole = usize::from(u16::from_be_bytes([*high, *low])) == key.len() + 1;
            return is_whole.then(|| Self::Rsa(key.to_vec()));
        }
        let point = sized("3059301306072a8648ce3d020106082a8648ce3d030107034200", 65)
            .or_else(|| sized("3076301006072a8648ce3d020106052b81040022036200", 97));
        point.map(Self::Ecdsa).or_else(|| sized("302a300506032b6570032100", 32).map(Self::Ed25519))
    }
}

impl FromStr for PublicKey {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let body = text.trim().trim_start_matches("-----BEGIN PUBLIC KEY-----");
        let body: String = body.trim_end_matches("-----END PUBLIC KEY-----").split_whitespace().collect();
        BASE64.decode(body.as_bytes()).ok().and_then(|der| Self::from_der(&der)).ok_or_else(|| {
            invalid!(
                "a key is the output of `openssl pkey -pubout`: RSA with 2048 bits or more, P-256, P-384 or Ed25519"
            )
        })
    }
}

/// The login of a provider's user, such as `acme:anna~2bshop@example.com`. Different subjects get different logins,
/// and each fits in one level of an MQTT topic.
pub fn issued_login(issuer: &Name, subject: &[u8]) -> String {
    let mut login = format!("{issuer}{SEPARATOR}");
    for &byte in subject {
        if byte.is_ascii_alphanumeric() || b"-_.@:|=".contains(&byte) {
            login.push(byte.into());
        } else {
            _ = write!(login, "~{byte:02x}");
        }
    }
    login
}

/// Undoes the escapes of [`issued_login`], so that an operator can give a subject in either form.
pub(crate) fn unescaped(subject: &str) -> Vec<u8> {
    let mut parts = subject.split('~');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let escape = part
            .split_at_checked(2)
            .and_then(|(digits, rest)| Some((HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()?, rest)));
        let (byte, rest) = escape.unwrap_or_else(|| (vec![b'~'], part));
        bytes.extend(byte.into_iter().chain(rest.bytes()));
    }
    bytes
}

/// The id under which a provider's user publishes and is revoked.
pub(crate) fn issued_id(login: &str) -> PeerId {
    PeerId::from_public_key(Hash::of(&[b"sinew issued 1\n", login.as_bytes()]).0)
}

/// The id under which a provider's user is revoked on all lines, also on those that are added or renamed later.
pub(crate) fn subject_id(issuer: &str, claim: &str, value: &[u8]) -> PeerId {
    PeerId::from_public_key(
        Hash::of(&[b"sinew subject 1\n", issuer.as_bytes(), b"\0", claim.as_bytes(), b"\0", value]).0,
    )
}

/// The id for the name in a TLS certificate, with or without a line.
pub(crate) fn tls_id(login: &str) -> PeerId {
    PeerId::from_public_key(Hash::of(&[b"sinew tls 1\n", login.as_bytes()]).0)
}
