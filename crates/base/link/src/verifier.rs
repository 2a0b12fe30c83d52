//! Connects [`Certificate`] to the handshake of rustls.

use std::num::NonZeroUsize;
use std::sync::{Arc, LazyLock, OnceLock};

use ::ring::digest::{SHA256, digest};
use lru::LruCache;
use parking_lot::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme};
use sinew_wire::PeerId;

use crate::certificate::{ALGORITHMS, Certificate, Rejection};

/// Accepts a valid libp2p certificate. If a peer is expected, the certificate must be that peer's.
#[derive(Debug, Default)]
pub(crate) struct PeerVerifier {
    expected: Option<PeerId>,
    /// Why the dial failed. Kept here because quinn reduces the error to text.
    why: OnceLock<Rejection>,
}

impl From<Rejection> for Error {
    fn from(why: Rejection) -> Self {
        Self::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(why))))
    }
}

/// Digests of recent certificates with valid signatures. Many clients in one process see the same node certificate, and
/// a reconnecting client presents its previous one. An evicted certificate is simply verified again.
static VERIFIED: LazyLock<Mutex<LruCache<[u8; 32], ()>>> = LazyLock::new(|| Mutex::new(LruCache::new(MAX_VERIFIED)));
const MAX_VERIFIED: NonZeroUsize = NonZeroUsize::new(512).expect("is not zero");

/// Runs every check on a certificate and returns its peer.
pub(crate) fn authenticate(der: &[u8], now: UnixTime) -> Result<PeerId, Rejection> {
    let certificate = Certificate::parse(der)?;
    certificate.check_validity(now)?;
    let digest: [u8; 32] = digest(&SHA256, der).as_ref().try_into().expect("SHA-256 has 32 bytes");
    if VERIFIED.lock().get(&digest).is_none() {
        certificate.check_signatures()?;
        VERIFIED.lock().put(digest, ());
    }
    Ok(certificate.claimed_peer())
}

impl PeerVerifier {
    /// Creates the verifier for one dial.
    pub(crate) fn expecting(expected: Option<PeerId>) -> Self {
        Self { expected, why: OnceLock::new() }
    }

    /// Why the listener's certificate was rejected.
    pub(crate) fn why(&self) -> Option<&Rejection> {
        self.why.get()
    }

    fn verify(&self, certificate: &CertificateDer<'_>, intermediates: usize, now: UnixTime) -> Result<(), Error> {
        self.check(certificate, intermediates, now).map_err(|why| {
            let _first_one_stays = self.why.set(why.clone());
            why.into()
        })
    }

    fn check(&self, certificate: &CertificateDer<'_>, intermediates: usize, now: UnixTime) -> Result<(), Rejection> {
        if intermediates > 0 {
            return Err(Rejection::Chain(1 + intermediates));
        }
        let peer = authenticate(certificate, now)?;
        match self.expected {
            Some(expected) if expected != peer => Err(Rejection::WrongPeer(peer)),
            _ => Ok(()),
        }
    }
}

/// Verifies the handshake signature, which proves that the peer has the certificate's private key.
fn verify_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let key = Certificate::parse(certificate)?.key_info().into();
    verify_tls13_signature_with_raw_key(message, &key, signed, &ALGORITHMS)
}

fn only_tls13() -> Error {
    Error::General("only TLS 1.3 is supported".to_owned())
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(end_entity, intermediates.len(), now)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(only_tls13())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

impl ClientCertVerifier for PeerVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(end_entity, intermediates.len(), now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(only_tls13())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}
