use std::io;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::CertificateDer;
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConfig, Error, ServerConfig, SupportedCipherSuite, client};
use sinew_wire::PeerId;

use crate::certificate::{self, Certificate, Rejection};
use crate::verifier::PeerVerifier;
use crate::{Identity, LinkError};

/// The application protocol that TLS and QUIC negotiate.
pub(crate) const ALPN: &[u8] = b"sinew/1";

/// rustls requires a server name. This stand-in is neither sent nor checked, because peers are identified by their keys.
pub(crate) const SERVER_NAME: &str = "sinew";

/// This side's libp2p certificate and its key. Generated once per listener or dialer.
#[derive(Debug)]
pub(crate) struct Credentials {
    key: Arc<SingleCertAndKey>,
    provider: Arc<CryptoProvider>,
    identity: Identity,
}

impl Credentials {
    pub(crate) fn new(identity: &Identity) -> Result<Self, String> {
        let (certificate, key) = certificate::generate(identity).map_err(|error| error.to_string())?;
        let key = ring::sign::any_ecdsa_type(&key).map_err(|error| error.to_string())?;
        let provider = CryptoProvider { cipher_suites: cipher_suites(), ..ring::default_provider() };
        Ok(Self {
            key: Arc::new(CertifiedKey::new(vec![certificate], key).into()),
            provider: Arc::new(provider),
            identity: identity.clone(),
        })
    }

    /// Derives a stable secret from the identity. The secret reveals nothing about the key.
    pub(crate) fn secret_for(&self, purpose: &[u8]) -> [u8; 32] {
        self.identity.keypair().derive_secret(purpose).expect("an Ed25519 key has a secret to derive from")
    }

    /// Session resumption is disabled: links are long-lived, and each one authenticates both peers again.
    pub(crate) fn server_config(&self) -> Result<ServerConfig, Error> {
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(Arc::<PeerVerifier>::default())
            .with_cert_resolver(Arc::clone(&self.key) as _);
        config.alpn_protocols = vec![ALPN.to_vec()];
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    /// The configuration for one dial.
    pub(crate) fn client_config(&self, verifier: Arc<PeerVerifier>) -> Result<ClientConfig, Error> {
        let mut config = ClientConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_cert_resolver(Arc::clone(&self.key) as _);
        config.alpn_protocols = vec![ALPN.to_vec()];
        config.resumption = client::Resumption::disabled();
        config.enable_sni = false;
        Ok(config)
    }
}

/// AES first where the processor has it, ChaCha20 first elsewhere. A server follows the order of its client.
fn cipher_suites() -> Vec<SupportedCipherSuite> {
    use ring::cipher_suite::{TLS13_AES_128_GCM_SHA256, TLS13_AES_256_GCM_SHA384, TLS13_CHACHA20_POLY1305_SHA256};
    #[cfg(target_arch = "x86_64")]
    let aes = std::arch::is_x86_feature_detected!("aes");
    #[cfg(target_arch = "aarch64")]
    let aes = std::arch::is_aarch64_feature_detected!("aes");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    let aes = false;
    if aes {
        vec![TLS13_AES_128_GCM_SHA256, TLS13_AES_256_GCM_SHA384, TLS13_CHACHA20_POLY1305_SHA256]
    } else {
        vec![TLS13_CHACHA20_POLY1305_SHA256, TLS13_AES_128_GCM_SHA256, TLS13_AES_256_GCM_SHA384]
    }
}

/// The peer of a finished handshake. [`PeerVerifier`] has verified the certificate, so this only parses it.
pub(crate) fn peer_of_chain(chain: Option<&[CertificateDer<'_>]>) -> Result<PeerId, LinkError> {
    let [certificate] = chain.unwrap_or_default() else {
        return Err(LinkError::Certificate("exactly one certificate is needed".to_owned()));
    };
    Certificate::parse(certificate).map(|certificate| certificate.claimed_peer()).map_err(|why| (&why).into())
}

impl From<&Rejection> for LinkError {
    fn from(why: &Rejection) -> Self {
        match why {
            Rejection::WrongPeer(actual) => Self::WrongPeer(*actual),
            why => Self::Certificate(why.to_string()),
        }
    }
}

/// Converts a rustls error.
pub(crate) fn error_of(error: &Error) -> LinkError {
    match error {
        Error::InvalidCertificate(CertificateError::Other(other)) => match other.0.downcast_ref::<Rejection>() {
            Some(why) => why.into(),
            None => LinkError::Certificate(error.to_string()),
        },
        Error::InvalidCertificate(why) => LinkError::Certificate(format!("{why:?}")),
        Error::NoCertificatesPresented => LinkError::Certificate("none was sent".to_owned()),
        Error::AlertReceived(alert) => LinkError::Rejected(format!("{alert:?}")),
        Error::NoApplicationProtocol => LinkError::Handshake("the peer does not speak sinew/1".to_owned()),
        Error::InvalidMessage(_) => LinkError::Handshake(format!("the peer does not speak TLS: {error}")),
        other => LinkError::Handshake(other.to_string()),
    }
}

/// Converts a tokio-rustls error, which may wrap a rustls error.
pub(crate) fn error_of_io(error: io::Error) -> LinkError {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(inner) => error_of(inner),
        // The TCP stream ended without a TLS `close_notify`.
        None if error.kind() == io::ErrorKind::UnexpectedEof => LinkError::Reset,
        None => error.into(),
    }
}
