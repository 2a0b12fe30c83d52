use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use libp2p_identity::Keypair;
use sinew_wire::PeerId;
use tempfile::NamedTempFile;

use crate::profile::RealmProfile;

/// Read limit for key files, so that a wrong path does not load a huge file into memory.
const MAX_FILE: u64 = 64 << 10;

/// The Ed25519 key pair that identifies a node or a client.
///
/// A key file has one line: the base64 of the private key in libp2p's protobuf encoding (the format of IPFS's
/// `Identity.PrivKey`). The file is created with mode 0600, and missing directories with 0700.
///
/// A `NAME.id` file from `sinew grant` also names the realm and its servers, and may hold a certificate.
///
/// Cheap enough to clone. `Debug` shows the peer id, never the key.
#[derive(Clone)]
pub struct Identity {
    keys: Keypair,
    peer: PeerId,
    profile: Option<Arc<RealmProfile>>,
}

/// Why an [`Identity`] could not be loaded or created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// The file or its directory could not be read or written.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        r#source: io::Error,
    },
    /// Users other than the owner can access the key file.
    #[error(
        "{} may be used by others (mode {mode:04o}): chmod 600 it, or make a new key if somebody may have read it \
         (a file system without permissions, such as exFAT, has to be mounted with umask=077)",
        path.display()
    )]
    Exposed {
        /// The key file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// The file does not contain a key.
    #[error("{} is not a key file: {problem}", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The problem. It never quotes the file's content.
        problem: &'static str,
    },
}

impl IdentityError {
    fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { action, path: path.to_owned(), source }
    }
}

impl Identity {
    /// A new random key pair.
    pub fn generate() -> Self {
        Self::new(Keypair::generate_ed25519()).expect("the key just made is an Ed25519 key")
    }

    fn new(keys: Keypair) -> Option<Self> {
        let public = keys.public().try_into_ed25519().ok()?;
        Some(Self { keys, peer: PeerId::from_public_key(public.to_bytes()), profile: None })
    }

    /// Reads a key file. Blocks on the file system.
    pub fn load(path: &Path) -> Result<Self, IdentityError> {
        let mut bytes = Vec::new();
        let file = File::open(path).map_err(IdentityError::io("open", path))?;
        check_mode(&file, path)?;
        file.take(MAX_FILE).read_to_end(&mut bytes).map_err(IdentityError::io("read", path))?;
        Self::parse(&encoding_rs::UTF_8.decode(&bytes).0)
            .map_err(|problem| IdentityError::Invalid { path: path.to_owned(), problem })
    }

    /// Parses the text of a key file.
    #[doc(hidden)]
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let mut lines = text.trim_start_matches('\u{feff}').lines().map(str::trim).filter(|line| !line.is_empty());
        let bytes = BASE64.decode(lines.next().unwrap_or_default()).map_err(|_| "not one line of base64")?;
        let keys = Keypair::from_protobuf_encoding(&bytes).map_err(|_| "not a libp2p private key")?;
        let identity = Self::new(keys).ok_or("not an Ed25519 key")?;
        Ok(Self { profile: RealmProfile::parse(lines)?.map(Arc::new), ..identity })
    }

    /// The secret text of the key file.
    #[doc(hidden)]
    pub fn reveal(&self) -> String {
        let key = BASE64.encode(self.keys.to_protobuf_encoding().expect("an Ed25519 key has an encoding"));
        format!("{key}\n{}", self.profile().map(ToString::to_string).unwrap_or_default())
    }

    /// The key pair with this secret seed.
    #[doc(hidden)]
    pub fn from_seed(seed: [u8; 32]) -> Self {
        Keypair::ed25519_from_bytes(seed).ok().and_then(Self::new).expect("any 32 bytes are an Ed25519 seed")
    }

    /// The same key, for use in one realm.
    #[doc(hidden)]
    #[must_use]
    pub fn with_profile(self, profile: RealmProfile) -> Self {
        Self { profile: Some(Arc::new(profile)), ..self }
    }

    /// The same key without the realm, servers and certificate of its file, for connecting to another realm.
    #[must_use]
    pub fn without_realm(self) -> Self {
        Self { profile: None, ..self }
    }

    /// The realm that the key file names, if any.
    #[doc(hidden)]
    pub fn profile(&self) -> Option<&RealmProfile> {
        self.profile.as_deref()
    }

    /// Reads a key file, or creates it with a new key if it is missing. Blocks on the file system.
    ///
    /// Two processes that do this at once end up with the same key.
    pub fn load_or_create(path: &Path) -> Result<Self, IdentityError> {
        match Self::load(path) {
            Err(IdentityError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                Self::generate().create(path)
            }
            result => result,
        }
    }

    /// Writes a temporary file and moves it to `path`. If another process created `path` first, returns that key.
    fn create(self, path: &Path) -> Result<Self, IdentityError> {
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        if let Some(directory) = directory {
            create_private_dir(directory).map_err(IdentityError::io("create", directory))?;
        }
        match self.write(directory.unwrap_or_else(|| Path::new(".")), path) {
            // Load it back: on a file system without permissions, fail now rather than at the next start.
            Ok(()) => Self::load(path),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Self::load(path),
            Err(error) => Err(IdentityError::io("create", path)(error)),
        }
    }

    /// Fails if `path` exists. The file has mode 0600, as every temporary file does.
    fn write(&self, directory: &Path, path: &Path) -> io::Result<()> {
        let mut file = NamedTempFile::new_in(directory)?;
        file.write_all(self.reveal().as_bytes())?;
        file.as_file().sync_all()?;
        file.persist_noclobber(path)?;
        Ok(())
    }

    /// The peer id, which is the public key.
    pub const fn peer_id(&self) -> PeerId {
        self.peer
    }

    /// The key pair, so that the overlay can use the same identity.
    pub const fn keypair(&self) -> &Keypair {
        &self.keys
    }

    /// Signs a message with Ed25519. Prefix the message with a domain string, so that the signature cannot be reused
    /// for another purpose.
    pub fn sign(&self, message: &[u8]) -> [u8; 64] {
        let signature = self.keys.sign(message).expect("an Ed25519 key signs anything");
        signature.try_into().expect("an Ed25519 signature has 64 bytes")
    }
}

/// Whether `peer` signed `message`.
pub(crate) fn verify(peer: &PeerId, message: &[u8], signature: &[u8]) -> bool {
    libp2p_identity::ed25519::PublicKey::try_from_bytes(peer.public_key())
        .is_ok_and(|key| key.verify(message, signature))
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Identity").field(&self.peer).finish()
    }
}

#[cfg(unix)]
fn check_mode(file: &File, path: &Path) -> Result<(), IdentityError> {
    use std::os::unix::fs::MetadataExt;
    let metadata = file.metadata().map_err(IdentityError::io("read", path))?;
    let mode = metadata.mode() & 0o777;
    // Kubernetes and systemd mount secrets as root's files that the service's group may read.
    let is_mounted_secret = metadata.uid() == 0 && mode == 0o440;
    if mode & 0o077 == 0 || is_mounted_secret {
        Ok(())
    } else {
        Err(IdentityError::Exposed { path: path.to_owned(), mode })
    }
}

#[cfg(not(unix))]
fn check_mode(_: &File, _: &Path) -> Result<(), IdentityError> {
    Ok(())
}

/// Creates a directory and its missing parents with mode 0700. Existing directories keep their mode.
pub(crate) fn create_private_dir(path: &Path) -> io::Result<()> {
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_made_once_and_kept() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a/b/identity.key");
        let made = Identity::load_or_create(&path).unwrap();
        assert_eq!(Identity::load_or_create(&path).unwrap().peer_id(), made.peer_id());
        assert_eq!(Identity::load(&path).unwrap().peer_id(), made.peer_id());
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1, "nothing else is left there");
        let text = fs::read_to_string(&path).unwrap();
        assert_eq!((text.lines().count(), text.len()), (1, 93), "one line of base64 of 68 bytes");
    }

    #[test]
    fn a_second_creator_gets_the_first_key() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("identity.key");
        let existing = Identity::generate();
        let peer = existing.peer_id();
        existing.create(&path).unwrap();
        assert_eq!(Identity::generate().create(&path).unwrap().peer_id(), peer);
    }

    #[test]
    fn simultaneous_creators_agree_on_one_key() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("identity.key");
        let peers: Vec<_> = std::thread::scope(|scope| {
            let makers: Vec<_> = (0..8).map(|_| scope.spawn(|| Identity::generate().create(&path).unwrap())).collect();
            makers.into_iter().map(|maker| maker.join().unwrap().peer_id()).collect()
        });
        assert_eq!(peers, [Identity::load(&path).unwrap().peer_id(); 8]);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1, "nothing else is left there");
    }

    #[test]
    fn a_key_file_may_be_saved_as_utf_16() {
        let (identity, file) = (Identity::generate(), NamedTempFile::new().unwrap());
        let text = format!("\u{feff}{}", identity.reveal());
        fs::write(&file, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
        assert_eq!(Identity::load(file.path()).unwrap().peer_id(), identity.peer_id());
    }

    #[test]
    fn a_profile_is_read_back_and_a_damaged_one_is_refused() {
        let lines = "sinew identity 1\nrealm plant KEY\nlist 1 9\nserver quic://a:4400\ncertificate a b\n";
        let text = Identity::generate().reveal() + lines;
        assert_eq!(Identity::parse(&text).unwrap().reveal(), text);
        for (right, wrong) in [("identity 1", "identity 2"), ("realm plant KEY", ""), ("1 9", "9"), ("quic://", "")] {
            assert!(Identity::parse(&text.replace(right, wrong)).is_err(), "{right}");
        }
    }

    #[test]
    fn debug_does_not_show_the_key() {
        let identity = Identity::generate();
        assert_eq!(format!("{identity:?}"), format!("Identity(PeerId({}))", identity.peer_id()));
    }

    #[cfg(unix)]
    #[test]
    fn a_key_that_others_can_read_is_refused() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("made/identity.key");
        Identity::load_or_create(&path).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&path), mode(path.parent().unwrap())), (0o600, 0o700));
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        let error = Identity::load_or_create(&path).unwrap_err();
        assert!(matches!(error, IdentityError::Exposed { mode: 0o640, .. }), "{error}");
    }

    #[test]
    fn invalid_files_are_rejected_and_left_untouched() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("identity.key");
        for text in ["", "not base64!", "AAAA", "CAESQA=="] {
            let _none_yet = fs::remove_file(&path);
            let mut options = File::options();
            options.write(true).create_new(true);
            #[cfg(unix)]
            std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
            options.open(&path).unwrap().write_all(text.as_bytes()).unwrap();
            let error = Identity::load_or_create(&path).unwrap_err();
            assert!(matches!(error, IdentityError::Invalid { .. }), "{error}");
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
        }
    }

    #[cfg(unix)]
    #[test]
    fn a_signature_binds_key_and_message() {
        let identity = Identity::generate();
        let signature = identity.sign(b"message");
        assert!(verify(&identity.peer_id(), b"message", &signature));
        assert!(!verify(&identity.peer_id(), b"another", &signature));
        assert!(!verify(&Identity::generate().peer_id(), b"message", &signature));
    }
}
