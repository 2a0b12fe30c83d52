//! Generates and checks certificates according to the libp2p TLS specification.
//!
//! The certificate is self-signed with a temporary key. An extension binds that key to a peer: it holds the peer's
//! public key and the peer's signature of the temporary key. Names in the certificate are ignored.
//!
//! The `libp2p-tls` crate does the same, but would add about 70 crates and a C library (aws-lc) to the SDK.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::LazyLock;

use der::asn1::{AnyRef, BitStringRef, GeneralizedTime, UtcTime};
use der::{Decode, Encode, Reader, SliceReader, Tag, Tagged};
use libp2p_identity::PublicKey;
use rcgen::{CertificateParams, CustomExtension, DistinguishedName, KeyPair};
use rustls::crypto::{WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use sinew_wire::PeerId;

use crate::identity::{self, Identity};

/// The object identifier of the libp2p extension, as arcs and in DER.
const EXTENSION_OID: &[u64] = &[1, 3, 6, 1, 4, 1, 53594, 1, 1];
const EXTENSION_OID_DER: &[u8] = b"\x06\x0a\x2b\x06\x01\x04\x01\x83\xa2\x5a\x01\x01";

/// The peer signs this prefix followed by the certificate's `SubjectPublicKeyInfo`.
const SIGNING_PREFIX: &[u8] = b"libp2p-tls-handshake:";

/// The version field of an X.509 v3 certificate, and the tag of its extensions field.
const VERSION_3: &[u8] = b"\xa0\x03\x02\x01\x02";
const EXTENSIONS_TAG: u8 = 0xa3;

/// 1975-01-01 in Unix time, when the certificates of rust-libp2p become valid. An earlier clock is treated as this date,
/// because a board without a clock battery boots in 1970.
const EARLIEST_CLOCK: u64 = 157_766_400;

/// A certificate is accepted this many seconds before its start. A client may make one just before it connects, and its
/// clock may be ahead of ours.
const MAX_SKEW: u64 = 24 * 60 * 60;

/// The accepted signature algorithms. The specification requires named curves and hashes of 256 bits or more.
pub(crate) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| ring::default_provider().signature_verification_algorithms);

/// Why a certificate was rejected.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("exactly one certificate is allowed, {0} were sent")]
    Chain(usize),
    #[error("the certificate is not well-formed X.509 v3")]
    Malformed,
    #[error("no certificate with the libp2p extension was sent")]
    NoExtension,
    #[error("the certificate has an unknown critical extension")]
    CriticalExtension,
    #[error("the certificate has expired or is not valid yet: check its dates and the clocks of both hosts")]
    Validity,
    #[error("the certificate's key or signature algorithm is not supported: use Ed25519 or ECDSA with P-256")]
    Algorithm,
    #[error("the certificate's self-signature is invalid")]
    SelfSignature,
    #[error("the signature in the libp2p extension is invalid")]
    PeerSignature,
    #[error("the peer's key is not an Ed25519 key")]
    KeyType,
    #[error("unexpected peer: {0}")]
    WrongPeer(PeerId),
}

/// Same as `Display`, because rustls formats this error with `Debug`.
impl fmt::Debug for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<der::Error> for Rejection {
    fn from(_: der::Error) -> Self {
        Self::Malformed
    }
}

/// Generates a temporary key and its certificate, which is valid from 1970 to 4096.
pub(crate) fn generate(identity: &Identity) -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>), rcgen::Error> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let signature = identity.sign(&[SIGNING_PREFIX, &key.public_key_der()].concat());
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.not_before = rcgen::date_time_ymd(1970, 1, 1);
    params.custom_extensions = vec![extension(&identity.keypair().public().encode_protobuf(), &signature)];
    Ok((params.self_signed(&key)?.into(), PrivateKeyDer::Pkcs8(key.serialize_der().into())))
}

/// Builds the libp2p extension, a sequence of two octet strings.
fn extension(peer_key: &[u8], signature: &[u8]) -> CustomExtension {
    let fields = [peer_key, signature].map(|bytes| AnyRef::new(Tag::OctetString, bytes).expect("is short"));
    let mut extension = CustomExtension::from_oid_content(EXTENSION_OID, fields.to_der().expect("is short"));
    extension.set_criticality(true);
    extension
}

/// A parsed certificate. It proves nothing until both `check_` methods have passed.
pub(crate) struct Certificate<'a> {
    /// The `TBSCertificate`, which the self-signature covers.
    signed: &'a [u8],
    signature_algorithm: &'a [u8],
    self_signature: &'a [u8],
    /// In seconds of Unix time.
    validity: RangeInclusive<u64>,
    key_info: &'a [u8],
    peer: PeerId,
    peer_signature: &'a [u8],
}

impl<'a> Certificate<'a> {
    /// Parses the layout of RFC 5280, section 4.1, without the unique ids that libp2p forbids.
    pub(crate) fn parse(der: &'a [u8]) -> Result<Self, Rejection> {
        let [signed, algorithm, self_signature] = fields(der)?;
        let (validity, key_info, extensions) = match elements(signed)?[..] {
            [VERSION_3, _serial, signed_algorithm, _issuer, validity, _subject, key_info, extensions]
                if signed_algorithm == algorithm && extensions.starts_with(&[EXTENSIONS_TAG]) =>
            {
                (validity, key_info, extensions)
            }
            ref fewer if fewer.len() < 8 => return Err(Rejection::NoExtension),
            _ => return Err(Rejection::Malformed),
        };
        let [not_before, not_after] = fields(validity)?;
        let [peer_key, peer_signature] = fields(find_extension(AnyRef::from_der(extensions)?.value())?)?;
        let peer_key = PublicKey::try_decode_protobuf(content(peer_key, Tag::OctetString)?).ok();
        let peer_key = peer_key.and_then(|key| key.try_into_ed25519().ok()).ok_or(Rejection::KeyType)?;
        Ok(Self {
            signed,
            signature_algorithm: content(algorithm, Tag::Sequence)?,
            self_signature: bit_string(self_signature)?,
            validity: unix_time(not_before)?..=unix_time(not_after)?,
            key_info,
            peer: PeerId::from_public_key(peer_key.to_bytes()),
            peer_signature: content(peer_signature, Tag::OctetString)?,
        })
    }

    /// The peer named in the extension.
    pub(crate) const fn claimed_peer(&self) -> PeerId {
        self.peer
    }

    /// The `SubjectPublicKeyInfo` of the key that must sign the handshake.
    pub(crate) const fn key_info(&self) -> &'a [u8] {
        self.key_info
    }

    pub(crate) fn check_validity(&self, now: UnixTime) -> Result<(), Rejection> {
        let validity = self.validity.start().saturating_sub(MAX_SKEW)..=*self.validity.end();
        validity.contains(&now.as_secs().max(EARLIEST_CLOCK)).then_some(()).ok_or(Rejection::Validity)
    }

    /// Verifies the self-signature and the peer's signature. This is the expensive check.
    pub(crate) fn check_signatures(&self) -> Result<(), Rejection> {
        let [key_algorithm, key] = fields(self.key_info)?;
        let (key_algorithm, key) = (content(key_algorithm, Tag::Sequence)?, bit_string(key)?);
        let algorithm = ALGORITHMS.all.iter().find(|known| {
            *known.public_key_alg_id() == *key_algorithm && *known.signature_alg_id() == *self.signature_algorithm
        });
        let algorithm = algorithm.ok_or(Rejection::Algorithm)?;
        algorithm.verify_signature(key, self.signed, self.self_signature).map_err(|_| Rejection::SelfSignature)?;
        let message = [SIGNING_PREFIX, self.key_info].concat();
        identity::verify(&self.peer, &message, self.peer_signature).then_some(()).ok_or(Rejection::PeerSignature)
    }
}

/// Returns the value of the libp2p extension, which must occur once. No other extension may be critical.
fn find_extension(extensions: &[u8]) -> Result<&[u8], Rejection> {
    let mut found = None;
    for extension in elements(extensions)? {
        let (oid, is_critical, value) = match elements(extension)?[..] {
            [oid, value] => (oid, false, value),
            [oid, critical, value] => (oid, bool::from_der(critical)?, value),
            _ => return Err(Rejection::Malformed),
        };
        match oid {
            EXTENSION_OID_DER if found.is_some() => return Err(Rejection::Malformed),
            EXTENSION_OID_DER => found = Some(content(value, Tag::OctetString)?),
            _ if is_critical => return Err(Rejection::CriticalExtension),
            _ => {}
        }
    }
    found.ok_or(Rejection::NoExtension)
}

/// The content of a DER value, which must have this tag.
fn content(der: &[u8], tag: Tag) -> Result<&[u8], Rejection> {
    let value = AnyRef::from_der(der)?;
    if value.tag() == tag { Ok(value.value()) } else { Err(Rejection::Malformed) }
}

/// The elements of a DER sequence, each with its tag and length.
fn elements(der: &[u8]) -> Result<Vec<&[u8]>, Rejection> {
    let mut reader = SliceReader::new(content(der, Tag::Sequence)?)?;
    let mut elements = Vec::new();
    while !reader.is_finished() {
        elements.push(reader.tlv_bytes()?);
    }
    Ok(elements)
}

/// Like [`elements`], for a sequence of exactly `N` elements.
fn fields<const N: usize>(der: &[u8]) -> Result<[&[u8]; N], Rejection> {
    elements(der)?.try_into().map_err(|_| Rejection::Malformed)
}

fn bit_string(der: &[u8]) -> Result<&[u8], Rejection> {
    BitStringRef::from_der(der)?.as_bytes().ok_or(Rejection::Malformed)
}

fn unix_time(der: &[u8]) -> Result<u64, Rejection> {
    Ok(match UtcTime::from_der(der) {
        Ok(time) => time.to_unix_duration().as_secs(),
        Err(_) => GeneralizedTime::from_der(der)?.to_unix_duration().as_secs(),
    })
}

/// The entry point of the fuzz target: the peer of a certificate whose signatures are valid.
#[cfg(any(feature = "fuzzing", test))]
#[cfg_attr(not(feature = "fuzzing"), expect(unreachable_pub, reason = "exported only for fuzzing"))]
pub fn fuzz_certificate(der: &[u8]) -> Option<PeerId> {
    let certificate = Certificate::parse(der).ok()?;
    certificate.check_signatures().ok().map(|()| certificate.peer)
}

#[cfg(test)]
mod tests;
