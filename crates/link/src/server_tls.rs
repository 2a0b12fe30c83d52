//! TCP listeners and TLS with the operator's own certificate, for clients of other protocols.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use crate::socket::{self, Families};

/// Listens on a TCP port. Of a name's addresses, IPv4 is preferred. Without `v6_only`, `::` includes IPv4.
pub async fn listen_tcp(host: &str, port: u16, v6_only: bool) -> io::Result<TcpListener> {
    let addresses = socket::resolve(host, port).await?;
    let address = addresses.iter().find(|address| address.is_ipv4()).unwrap_or_else(|| &addresses[0]);
    socket::tcp_listener(*address, if v6_only { Families::V6Only } else { Families::Both })
}

/// The server side of TLS 1.2 and 1.3 with an X.509 certificate. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ServerTls(Arc<ServerConfig>);

impl ServerTls {
    /// Reads PEM files, and blocks while it does. With `client_ca`, clients need a certificate from that authority.
    ///
    /// # Errors
    /// A file is unreadable or unusable. The text names it.
    pub fn load(certificate: &Path, key: &Path, client_ca: Option<&Path>) -> io::Result<Self> {
        let provider = Arc::new(ring::default_provider());
        let verifier = match client_ca {
            Some(path) => {
                let mut roots = RootCertStore::empty();
                for root in certificates(path)? {
                    roots.add(root).map_err(|error| unusable(path, error))?;
                }
                let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
                verifier.build().map_err(|error| unusable(path, error))?
            }
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let chain = certificates(certificate)?;
        let secret = PrivateKeyDer::from_pem_slice(&read(key)?)
            .map_err(|_| unusable(key, "it holds no unencrypted private key in PEM format"))?;
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_client_cert_verifier(verifier).with_single_cert(chain, secret))
            .map_err(|error| match error {
                rustls::Error::InconsistentKeys(_) => {
                    unusable(key, format_args!("it is not the key of {}", certificate.display()))
                }
                rustls::Error::InvalidCertificate(_) => {
                    unusable(certificate, format_args!("it is not a valid X.509 version 3 certificate ({error})"))
                }
                error => unusable(key, error),
            })?;
        Ok(Self(Arc::new(config)))
    }

    /// Runs the handshake. It has no timeout of its own.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<impl AsyncRead + AsyncWrite + Send + Unpin + use<>> {
        TlsAcceptor::from(Arc::clone(&self.0)).accept(stream).await
    }
}

fn certificates(path: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(path)?).collect();
    chain.ok().filter(|chain| !chain.is_empty()).ok_or_else(|| unusable(path, "it holds no certificate in PEM format"))
}

/// Skips the byte order mark that some editors add.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let bytes = std::fs::read(path).map_err(|error| unusable(path, error))?;
    Ok(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes).to_vec())
}

fn unusable(path: &Path, why: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("can't use {}: {why}", path.display()))
}
