//! What access control keeps over a restart.

use std::{fmt, io};

use sinew_access::{Access, Certificate, JoinFile, Realm, Version};
use sinew_wire::PeerId;

/// Another node that the list admits by its line or certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownNode {
    /// Its key.
    pub key: PeerId,
    /// The name that it gives itself.
    pub name: String,
    /// The certificate that it has shown.
    pub certificate: Option<Certificate>,
    /// The URLs of its client listeners.
    pub addresses: Vec<String>,
    /// Whether its key ends with its process.
    pub unsaved_key: bool,
    /// Whether it has retired or an operator has forgotten it, and it has not returned since.
    pub is_forgotten: bool,
}

impl KnownNode {
    /// A node of which nothing else is known.
    pub const fn new(key: PeerId, name: String, certificate: Option<Certificate>) -> Self {
        Self { key, name, certificate, addresses: Vec::new(), unsaved_key: false, is_forgotten: false }
    }
}

/// The stored state. Nothing in it has been verified.
#[derive(Debug, Default)]
pub struct StoredAccess {
    /// The version of the last list. The node never returns to an older one.
    pub version: Version,
    /// The version that the list had when the backup was made from which this node's store is restored.
    pub of_backup: Version,
    /// `access.sig` and `access.toml`.
    pub list: Option<(String, String)>,
    /// Proofs of the revocations that the list lacks.
    pub carried: Vec<String>,
    /// The other nodes.
    pub nodes: Vec<KnownNode>,
    /// What could not be read. The node then needs a list from another node or from the operator.
    pub damage: Option<String>,
    /// Whether the node may have known revocations that this state lacks.
    pub unconfirmed: bool,
}

/// A node's storage for access control. All methods may block.
pub trait AccessStore: fmt::Debug + Send + Sync {
    /// The join file, if it has appeared or changed since the last call.
    fn changed_join_file(&self) -> io::Result<Option<JoinFile>>;
    /// Reads the stored state.
    fn load(&self, realm: &Realm) -> StoredAccess;
    /// Stores the state durably. A new list is added to the history and the audit log.
    fn save(&self, access: &Access, nodes: &[KnownNode], is_confirmed: bool) -> io::Result<()>;
    /// The `access.sig` of each stored list, oldest first.
    fn history(&self) -> Vec<String>;
    /// The stored list with this `access.sig`.
    fn stored_list(&self, head: &str) -> Option<String>;
    /// The audit log.
    fn log(&self) -> io::Result<String>;
}
