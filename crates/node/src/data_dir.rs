//! Persistent state: the data directory, the identity and the admin token.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use sinew_link::{Identity, IdentityError};
use sinew_replica::store_directory;
use sinew_store::atomic_file;
use tracing::{info, warn};

use crate::{ADMIN_TOKEN_NAME, IDENTITY_NAME, Invalid, Secret, Settings, TrustLoopback};

/// A running node locks this file in its data directory.
const LOCK_NAME: &str = "lock";

/// Why the node's persistent state is unusable.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StorageError {
    /// The data directory can't be made or used.
    #[error("data directory {}: {source}", path.display())]
    Directory {
        /// The directory.
        path: PathBuf,
        /// The cause.
        r#source: io::Error,
    },
    /// Another node uses the data directory.
    #[error("data directory {}: another node is using it; stop that one with `sinew drain`", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// The admin token can't be read or made.
    #[error("admin token in {}: {source}", path.display())]
    AdminToken {
        /// The file.
        path: PathBuf,
        /// The cause.
        r#source: io::Error,
    },
    /// The identity can't be read or made.
    #[error("identity: {0}")]
    Identity(IdentityError),
    /// The saved retained values can't be read.
    #[error("retained values in {}: {source}; move the file away to start without them", path.display())]
    Retained {
        /// The file.
        path: PathBuf,
        /// The cause.
        r#source: io::Error,
    },
    /// The saved MQTT sessions can't be read.
    #[error("MQTT sessions in {}: {source}; move the file away to start without them", path.display())]
    Sessions {
        /// The file.
        path: PathBuf,
        /// The cause.
        r#source: io::Error,
    },
    /// The join file is missing or unusable.
    #[error("{0}")]
    Access(io::Error),
}

impl From<IdentityError> for StorageError {
    fn from(error: IdentityError) -> Self {
        Self::Identity(error)
    }
}

/// The node's persistent state. The data directory stays locked until this is dropped.
#[derive(Debug)]
pub(crate) struct Storage {
    pub(crate) identity: Identity,
    /// `None` if no token is configured, and the admin server is local only or there is no directory to store one in.
    pub(crate) admin_token: Option<String>,
    _lock: Option<File>,
}

impl Storage {
    /// Makes and locks the data directory, and reads or makes the identity. Blocks on the disk.
    pub(crate) fn open(config: &Settings) -> Result<Self, StorageError> {
        let lock = config.data_dir.as_deref().map(claim).transpose()?;
        let identity = match config.identity_file() {
            Some(path) => Identity::load_or_create(&path)?,
            None => Identity::generate(),
        };
        Ok(Self { identity, admin_token: admin_token(config)?, _lock: lock })
    }
}

/// Refuses a client's file in place of the key that the replica belongs to. Clients read `SINEW_IDENTITY` too, so a
/// node easily inherits it, and would then mark its replica as damaged. Other nodes only warn. Blocks on the disk.
pub(crate) fn check_identity(config: &Settings, identity: &Identity) -> Result<(), Invalid> {
    if identity.profile().is_none() {
        return Ok(());
    }

    let own_key =
        config.data_dir.as_ref().filter(|dir| store_directory(dir).exists()).map(|dir| dir.join(IDENTITY_NAME));
    if let Some(path) = own_key
        && Identity::load(&path).is_ok_and(|own| own.peer_id() != identity.peer_id())
    {
        let problem = format!(
            "is a client's file, but this node has its own key in {}: start it without SINEW_IDENTITY and --identity",
            path.display()
        );
        return Err(Invalid { key: "identity", problem });
    }

    warn!(
        "this node uses a client's identity file as its own key, and all nodes that do so have the same id: \
         unless you want that, start the node without SINEW_IDENTITY and --identity"
    );
    Ok(())
}

/// The configured token. Without one, an admin server that other hosts can reach gets a generated, stored token.
fn admin_token(config: &Settings) -> Result<Option<String>, StorageError> {
    if let Some(token) = &config.admin_token {
        return Ok(Some(token.reveal().to_owned()));
    }

    // A node that trusts no loopback connection treats its own host like any other.
    let trusts_nobody = config.trust_loopback == TrustLoopback::Never;
    let Some(address) = config.admin.filter(|admin| trusts_nobody || !admin.ip().is_loopback()) else {
        return Ok(None);
    };
    let Some(dir) = &config.data_dir else {
        warn!(%address, "there is no admin token and no data directory to keep one: other hosts see health and metrics only");
        return Ok(None);
    };
    let path = dir.join(ADMIN_TOKEN_NAME);
    let token =
        load_or_create_token(&path).map_err(|source| StorageError::AdminToken { path: path.clone(), source })?;
    info!(%address, file = %path.display(), "other hosts need the admin token in this file");
    Ok(Some(token))
}

/// Reads the token, or makes one that only its owner can read.
pub(crate) fn load_or_create_token(path: &Path) -> io::Result<String> {
    match fs::read_to_string(path) {
        // A file left empty by a crash is replaced.
        Ok(token) if !token.trim().is_empty() => {
            let token = token.trim().to_owned();
            let config = Settings { admin_token: Some(Secret::new(&*token)), ..Settings::default() };
            return config
                .validate()
                .map(|()| token)
                .map_err(|invalid| io::Error::new(io::ErrorKind::InvalidData, invalid));
        }
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let token = rand::random::<[u8; 16]>().iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    atomic_file::replace(path, |file| file.write_all(token.as_bytes()))?;
    Ok(token)
}

pub(crate) fn claim(dir: &Path) -> Result<File, StorageError> {
    let failed = |source| StorageError::Directory { path: dir.to_owned(), source };
    make_private(dir).map_err(failed)?;
    let file = OpenOptions::new().create(true).truncate(false).write(true).open(dir.join(LOCK_NAME)).map_err(failed)?;
    match lock(&file) {
        Ok(true) => Ok(file),
        Ok(false) => Err(StorageError::InUse { path: dir.to_owned() }),
        Err(source) => Err(failed(source)),
    }
}

/// Durably creates the directory with mode 0700. An existing directory keeps the mode that the operator chose.
pub(crate) fn make_private(dir: &Path) -> io::Result<()> {
    if fs::metadata(dir).is_ok_and(|found| found.is_dir()) {
        return Ok(());
    }
    let missing: Vec<_> = dir.ancestors().take_while(|path| !path.exists()).collect();

    let mut builder = DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(dir)?;

    // A power cut may otherwise lose the new directory, with all the files that were synced in it.
    for created in missing {
        let _parent_may_be_unreadable = atomic_file::sync_parent(created);
    }
    Ok(())
}

/// Tries to lock a file; `false` if it is already locked. The lock is released even if the process crashes.
#[cfg(unix)]
fn lock(file: &File) -> io::Result<bool> {
    use rustix::fs::{FlockOperation, flock};
    match flock(file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(true),
        Err(rustix::io::Errno::WOULDBLOCK) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

#[cfg(not(unix))]
fn lock(_: &File) -> io::Result<bool> {
    Ok(true)
}
