//! The version of the access list at the time of a backup. The list itself stays out, because it has password hashes.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use sinew_access::{Access, Head, Realm, Version};

use crate::channel::json;
use crate::host;

/// It is among the replica's files, so that every copy of the backup has it. The store ignores it.
const NAME: &str = "access.json";
const FORMAT: u32 = 1;

/// Names one access list of one realm.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListVersion {
    /// The public recovery key. Realms of the same name differ in it.
    realm: String,
    signer: u32,
    version: u64,
    /// Tells lists with the same version apart. The backups of releases before 0.1.6 lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    id: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct File {
    format: u32,
    #[serde(flatten)]
    list: ListVersion,
}

impl ListVersion {
    /// This version of this realm's list. `current` is the node's list, which may be an older one.
    pub fn new(realm: &Realm, version: Version, current: Option<&Head>) -> Self {
        let id = current.filter(|head| head.version() == version).map(Head::id);
        Self { realm: realm.root().to_string(), signer: version.signer, version: version.list, id }
    }

    /// A backup of a restored store requires no less than the backup that it came from.
    pub(super) fn of(access: &Access) -> Option<Self> {
        let head = access.signed()?.head();
        Some(Self::new(head.realm(), head.version().max(access.required()), Some(head)))
    }

    /// The version, of whichever realm.
    pub const fn version(&self) -> Version {
        Version { signer: self.signer, list: self.version }
    }

    /// Whether it is a list of this realm.
    pub fn is_of(&self, realm: &Realm) -> bool {
        self.realm == realm.root().to_string()
    }

    /// Whether it is known to be exactly this list.
    pub fn names(&self, head: &Head) -> bool {
        *self == Self::new(head.realm(), head.version(), Some(head))
    }

    /// The version that the backup in a replica's directory has recorded. It is the lowest one if the backup is of
    /// another realm, or of a release before 0.1.5. Blocks.
    pub fn read(directory: &Path, realm: &Realm) -> io::Result<Version> {
        Ok(Self::load(directory)?.filter(|list| list.is_of(realm)).map(|list| list.version()).unwrap_or_default())
    }

    /// The list that the backup in a replica's directory has recorded, if any. Blocks.
    pub fn load(directory: &Path) -> io::Result<Option<Self>> {
        let path = directory.join(NAME);
        match host::read_file(&path).and_then(|bytes| parse(&bytes)) {
            Ok(list) => Ok(Some(list)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
        }
    }

    /// Durably adds it to the files of a backup. Blocks.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        host::replace_file(&directory.join(NAME), &json(&File { format: FORMAT, list: self.clone() }))
    }
}

fn parse(bytes: &[u8]) -> io::Result<ListVersion> {
    match serde_json::from_slice(bytes)? {
        File { format: FORMAT, list } => Ok(list),
        File { format, .. } => Err(io::Error::other(format!("has format {format}, which needs a newer release"))),
    }
}

#[test]
fn format_1_is_read() {
    let stored = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored"));
    let read = |realm: &str| ListVersion::read(stored, &realm.parse().unwrap()).unwrap();

    assert_eq!(read("plant 12D3KooWP93WHZvh6YbPWvgvhrv1T8kBdwksjGXxBQooy966Nt3W"), Version { signer: 1, list: 2 });
    assert_eq!(read("plant 12D3KooWCCT8Pb52pFsZiuZrQDqgF81FSjkkCfPCXr8xtHQDvanr"), Version::default());
    assert!(parse(br#"{"format":2,"realm":"key","signer":2,"version":7}"#).is_err());
}
