//! TCP listeners and TLS with the operator's own certificate, for clients of other protocols.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ::ring::digest::{SHA256, digest};
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{RootCertStore, ServerConfig};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;
use tracing::{info, warn};

use crate::carrier::ByteStream;
use crate::socket::{self, Families};

/// Listens on a TCP port. Of a name's addresses, IPv4 is preferred. Without `v6_only`, `::` includes IPv4.
/// With an `interface`, only the connections that arrive there are accepted.
pub async fn listen_tcp(host: &str, port: u16, v6_only: bool, interface: Option<&str>) -> io::Result<TcpListener> {
    let addresses = crate::resolver::resolve(host, port).await?;
    let address = addresses.iter().find(|address| address.is_ipv4()).unwrap_or_else(|| &addresses[0]);
    socket::tcp_listener(*address, if v6_only { Families::V6Only } else { Families::Both }, interface)
}

/// The least time between two checks for renewed files.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

const KEY_TYPES: &str = "the key must be ECDSA P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits";

const NEEDS_VERSION_3: &str = "It must have X.509 version 3, which `openssl x509 -req` writes only with -extfile";

/// The server side of TLS 1.2 and 1.3 with an X.509 certificate. It reads its files again when they have changed.
/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct ServerTls {
    loaded: Arc<parking_lot::Mutex<Loaded>>,
    /// Locked during a check, so that a slow disk delays only one handshake.
    files: Arc<tokio::sync::Mutex<Files>>,
}

#[derive(Debug)]
struct Loaded {
    config: Arc<ServerConfig>,
    certificate: Vec<u8>,
}

#[derive(Debug)]
struct Files {
    certificate: PathBuf,
    key: PathBuf,
    client_ca: Option<PathBuf>,
    /// The hash of each file at the last check, or `None` if it was unreadable.
    hashes: Vec<Option<Vec<u8>>>,
    checked: Instant,
}

impl ServerTls {
    /// Reads PEM files, and blocks while it does. With `client_ca`, clients need a certificate from that authority.
    ///
    /// # Errors
    /// A file is unreadable or unusable. The text names it.
    pub fn load(certificate: &Path, key: &Path, client_ca: Option<&Path>) -> io::Result<Self> {
        let (certificate, key, client_ca) = (certificate.to_owned(), key.to_owned(), client_ca.map(Path::to_owned));
        let mut files = Files { certificate, key, client_ca, hashes: Vec::new(), checked: Instant::now() };
        files.check();
        Ok(Self { loaded: Arc::new(files.load()?.into()), files: Arc::new(files.into()) })
    }

    /// Runs the handshake. It has no timeout of its own. Also returns the client's verified certificate in DER, if
    /// clients need one.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<(Box<dyn ByteStream>, Option<Vec<u8>>)> {
        if let Some(renewal) = self.start_renewal() {
            renewal.await?;
        }
        let acceptor = TlsAcceptor::from(Arc::clone(&self.loaded.lock().config));
        let stream = acceptor.accept(crate::carrier::Carrier::Tcp(stream)).await?;

        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).map(|own| own.to_vec());
        Ok((Box::new(stream), certificate))
    }

    /// The server's certificate in DER. It also starts a check of the files, so that a later call shows a renewal even
    /// if no client connects.
    pub fn certificate(&self) -> Vec<u8> {
        self.start_renewal();
        self.loaded.lock().certificate.clone()
    }

    fn start_renewal(&self) -> Option<JoinHandle<()>> {
        let runtime = Handle::try_current().ok()?;
        let mut files = Arc::clone(&self.files).try_lock_owned().ok()?;
        if files.checked.elapsed() < CHECK_INTERVAL {
            return None;
        }

        let tls = self.clone();
        Some(runtime.spawn_blocking(move || tls.renew(&mut files)))
    }

    fn renew(&self, files: &mut Files) {
        match files.check().then(|| files.load()) {
            Some(Ok(loaded)) => {
                *self.loaded.lock() = loaded;
                info!(certificate = %files.certificate.display(), "TLS files reloaded");
            }
            Some(Err(error)) => warn!(%error, "the TLS files have changed, but the previous ones stay in use"),
            None => {}
        }
    }
}

impl Files {
    /// Returns whether a file has changed since the last call. Times of modification would miss a copy that keeps
    /// them, and a file that becomes readable only after it was written.
    fn check(&mut self) -> bool {
        let paths = [&self.certificate, &self.key].into_iter().chain(&self.client_ca);
        let hashes = paths.map(|path| Some(digest(&SHA256, &read(path).ok()?).as_ref().to_vec())).collect();
        self.checked = Instant::now();
        std::mem::replace(&mut self.hashes, hashes) != self.hashes
    }

    fn load(&self) -> io::Result<Loaded> {
        let Self { certificate, key, client_ca, .. } = self;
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
        let own = chain[0].to_vec();
        let secret = private_key(key)?;
        provider.key_provider.load_private_key(secret.clone_key()).map_err(|_| unusable(key, KEY_TYPES))?;
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_client_cert_verifier(verifier).with_single_cert(chain, secret))
            .map_err(|error| match error {
                rustls::Error::InconsistentKeys(_) => unusable(
                    key,
                    format_args!(
                        "it is not the key of {}, which must start with the node's own certificate",
                        certificate.display()
                    ),
                ),
                rustls::Error::InvalidCertificate(_) => {
                    unusable(certificate, format_args!("it is invalid ({error}). {NEEDS_VERSION_3}"))
                }
                error => unusable(key, error),
            })?;

        // A resumed session has its certificate unchecked, and gets a new ticket, so it would outlive any expiry.
        if client_ca.is_some() {
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        }

        Ok(Loaded { config: Arc::new(config), certificate: own })
    }
}

pub(crate) fn certificates(path: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(path)?).collect();
    chain.ok().filter(|chain| !chain.is_empty()).ok_or_else(|| unusable(path, "it holds no certificate in PEM format"))
}

pub(crate) fn private_key(path: &Path) -> io::Result<PrivateKeyDer<'static>> {
    PrivateKeyDer::from_pem_slice(&read(path)?)
        .map_err(|_| unusable(path, "it holds no unencrypted private key in PEM format"))
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let bytes = std::fs::read(path).map_err(|error| unusable(path, error))?;
    Ok(encoding_rs::UTF_8.decode(&bytes).0.into_owned().into_bytes())
}

pub(crate) fn unusable(path: &Path, why: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("can't use {}: {why}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write_pem(path: &Path, label: &str, der: &[u8]) {
        let text = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, der);
        std::fs::write(path, format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n")).unwrap();
    }

    #[test]
    fn a_key_of_another_type_is_refused_with_the_types_that_work() {
        let dir = tempfile::tempdir().unwrap();
        let (certificate, key) = (dir.path().join("certificate"), dir.path().join("key"));
        write_pem(&certificate, "CERTIFICATE", &[0x30, 0]);
        // A private key as in RFC 5915, on the curve P-521.
        let der = [&[0x30, 80, 2, 1, 1, 4, 66][..], &[1; 66], &[0xa0, 7, 6, 5, 0x2b, 0x81, 4, 0, 0x23]].concat();
        write_pem(&key, "EC PRIVATE KEY", &der);
        let error = ServerTls::load(&certificate, &key, None).unwrap_err().to_string();
        assert_eq!(error, format!("can't use {}: {KEY_TYPES}", key.display()));
    }

    #[test]
    fn a_renewal_is_noticed_even_if_the_time_of_modification_stays() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (certificate, key) = (file.path().to_owned(), file.path().to_owned());
        let mut files = Files { certificate, key, client_ca: None, hashes: Vec::new(), checked: Instant::now() };
        let modified = file.path().metadata().unwrap().modified().unwrap();
        assert!(files.check() && !files.check());
        std::fs::write(file.path(), "renewed").unwrap();
        file.as_file().set_modified(modified).unwrap();
        assert!(files.check());
    }
}
