//! Which certificates of web servers are trusted: those of `SSL_CERT_FILE`, or else of the system.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tokio_rustls::{TlsConnector, TlsStream};

use crate::carrier::{ByteStream, Carrier};
use crate::server_tls::{certificates, private_key, unusable};

pub(super) const REMEDY: &str = "set SSL_CERT_FILE to a PEM file with the certificate or its authority";

/// Reads the certificates anew, so that a change needs no restart. Blocks.
pub(super) fn client_config() -> io::Result<ClientConfig> {
    let mut config = load(None, None)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

/// The client side of TLS with X.509 certificates, towards the servers of other systems.
#[derive(Debug, Clone)]
pub struct ClientTls(Arc<ClientConfig>);

impl ClientTls {
    /// Reads PEM files, and blocks while it does. `authority` replaces the usual ones. `own` is the client's certificate
    /// and its key.
    pub fn load(authority: Option<&Path>, own: Option<(&Path, &Path)>) -> io::Result<Self> {
        load(authority, own).map(Arc::new).map(Self)
    }

    /// Runs the handshake. It has no timeout.
    pub async fn connect(&self, host: &str, stream: Box<dyn ByteStream>) -> io::Result<Box<dyn ByteStream>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let stream = TlsConnector::from(Arc::clone(&self.0)).connect(name, Carrier::nested(stream)).await?;
        Ok(Box::new(TlsStream::from(stream)))
    }
}

fn load(authority: Option<&Path>, own: Option<(&Path, &Path)>) -> io::Result<ClientConfig> {
    let named = std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty()).map(PathBuf::from);
    let named = authority.map(Path::to_owned).or(named);
    // The bundle comes first: rustls-native-certs would also trust the files beside it, or only `SSL_CERT_DIR`.
    let path = named.or_else(|| openssl_probe::probe().cert_file);

    let listed = path.as_deref().map_or_else(system_store, certificates)?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(listed.iter().cloned());

    let provider = Arc::new(ring::default_provider());
    let chains = WebPkiServerVerifier::builder_with_provider(roots.into(), Arc::clone(&provider)).build();
    let chains = chains.map_err(|error| match &path {
        Some(path) => unusable(path, error),
        None => io::Error::other(format!("this system trusts no certificate: {REMEDY}")),
    })?;

    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(HostVerifier { chains, listed }));

    let Some((certificate, key)) = own else { return Ok(builder.with_no_client_auth()) };
    builder.with_client_auth_cert(certificates(certificate)?, private_key(key)?).map_err(|error| unusable(key, error))
}

/// The authorities of a system without a bundle, such as Windows or macOS. One that cannot be read is skipped.
fn system_store() -> io::Result<Vec<CertificateDer<'static>>> {
    let found = rustls_native_certs::load_native_certs();
    match found.errors.first() {
        Some(error) if found.certs.is_empty() => {
            Err(io::Error::other(format!("cannot read this system's certificates: {error}; {REMEDY}")))
        }
        _ => Ok(found.certs),
    }
}

/// The usual checks, with one exception. `openssl req -x509` marks a self-signed certificate as an authority, which
/// webpki never accepts from a server. Like curl, this accepts it if that very certificate is trusted.
#[derive(Debug)]
struct HostVerifier {
    chains: Arc<WebPkiServerVerifier>,
    listed: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for HostVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.chains.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            // webpki has checked the dates before it gets to this.
            Err(Error::InvalidCertificate(CertificateError::Other(why)))
                if matches!(why.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)) =>
            {
                if !self.listed.iter().any(|listed| listed[..] == certificate[..]) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}
