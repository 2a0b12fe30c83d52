//! Keeps what a node has saved with the realm that wrote it. All functions block on the disk.
//!
//! The file `realm.json` names the realm of the files beside it. A node that starts in another realm moves them into a
//! directory of their own, and takes them back when it returns.

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use sinew_access::Realm;
use sinew_store::atomic_file;
use tracing::warn;

use crate::data_dir::make_private;

pub(crate) const NAME: &str = "realm.json";
const FORMAT: u32 = 1;

/// Has a numbered directory for each realm, because a realm's name may have any characters.
const ASIDE: &str = "former-realms";

/// The files of a data directory that belong to a realm. The store has [its own place](crate::former_store).
const FILES: [&str; 10] = [
    "retained",
    "retained.history",
    "retained.recent-0",
    "retained.recent-1",
    "mqtt-sessions",
    "roster",
    "members",
    "stored-topics.json",
    "replicas.json",
    "retired.json",
];

/// The realm to which files belong.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    format: u32,
    name: String,
    /// The public key of its recovery code, if it has an access list. Unrelated realms may have the same name.
    root: Option<String>,
}

impl Owner {
    pub(crate) fn open(name: &str) -> Self {
        Self { format: FORMAT, name: name.to_owned(), root: None }
    }

    pub(crate) fn secured(realm: &Realm) -> Self {
        Self { root: Some(realm.root().to_string()), ..Self::open(realm.name()) }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) const fn is_secured(&self) -> bool {
        self.root.is_some()
    }

    /// Whether a node of `realm` may use the files. A realm that is secured in place keeps them.
    pub(crate) fn passes_to(&self, realm: &Self) -> bool {
        self.name == realm.name && (self.root.is_none() || self.root == realm.root)
    }

    /// `None` if the directory names no realm.
    pub(crate) fn of(dir: &Path) -> io::Result<Option<Self>> {
        let path = dir.join(NAME);
        let invalid = |problem| io::Error::new(ErrorKind::InvalidData, format!("{}: {problem}", path.display()));
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read?,
        };

        match serde_json::from_slice::<Self>(&bytes) {
            Ok(owner) if owner.format == FORMAT => Ok(Some(owner)),
            Ok(owner) => Err(invalid(format!("has format {}, which needs a newer version of Sinew", owner.format))),
            Err(error) => Err(invalid(format!("{error}; if the data beside it is of this node's realm, delete it"))),
        }
    }

    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        atomic_file::replace(&dir.join(NAME), |file| file.write_all(&serde_json::to_vec(self)?))
    }
}

/// Leaves in place only the files of `realm`. A crash at any point is made up for by the next call.
pub(crate) fn arrange(data_dir: &Path, realm: &Owner) -> io::Result<()> {
    match Owner::of(data_dir)? {
        Some(owner) if owner == *realm => {}
        Some(former) if !former.passes_to(realm) => {
            set_aside(data_dir, &former)?;
            realm.write(data_dir)?;
        }
        // A node must start on a full disk too.
        _ => realm.write(data_dir).unwrap_or_else(|error| warn!(%error, "cannot save the realm of the data directory")),
    }

    for (aside, _) in list(data_dir).into_iter().filter(|(_, owner)| owner.passes_to(realm)) {
        take_back(&aside, data_dir)?;
    }
    Ok(())
}

/// Records that the files belong to a realm which the node leaves. It may have joined that realm while it ran.
pub(crate) fn record(data_dir: &Path, realm: &Realm) -> io::Result<()> {
    let realm = Owner::secured(realm);
    match Owner::of(data_dir)? {
        Some(owner) if owner == realm || !owner.passes_to(&realm) => Ok(()),
        _ => realm.write(data_dir),
    }
}

/// Whether a node that joins `realm` sets retained values or MQTT sessions aside.
pub fn is_of_other_realm(data_dir: &Path, realm: &Realm) -> bool {
    let is_other = matches!(Owner::of(data_dir), Ok(Some(owner)) if !owner.passes_to(&Owner::secured(realm)));
    is_other && has_users_data(data_dir)
}

fn has_users_data(dir: &Path) -> bool {
    FILES[..5].iter().any(|name| dir.join(name).exists())
}

fn set_aside(data_dir: &Path, former: &Owner) -> io::Result<()> {
    let files: Vec<_> = FILES.into_iter().filter(|name| data_dir.join(name).exists()).collect();
    if files.is_empty() {
        return Ok(());
    }

    // Each switch gets a new directory, so that no file is ever replaced.
    let mut numbered = (1..u32::MAX).map(|number| data_dir.join(ASIDE).join(number.to_string()));
    let aside = numbered.find(|path| !path.exists()).ok_or(ErrorKind::AlreadyExists)?;
    make_private(&aside)?;
    former.write(&aside)?;

    for name in files {
        rename(&data_dir.join(name), &aside.join(name))?;
    }
    warn!(
        realm = former.name,
        files = %aside.display(),
        "the retained values, MQTT sessions and other files of another realm are set aside until this node returns to it"
    );
    Ok(())
}

fn take_back(aside: &Path, data_dir: &Path) -> io::Result<()> {
    let present = FILES.into_iter().filter(|name| aside.join(name).exists());
    let (taken, free): (Vec<_>, Vec<_>) = present.partition(|name| data_dir.join(name).exists());

    for name in &free {
        rename(&aside.join(name), &data_dir.join(name))?;
    }
    if !taken.is_empty() {
        warn!(files = %aside.display(), "older files of this realm stay set aside, because the node has newer ones");
        return Ok(());
    }

    warn!("this node is back in its former realm, and uses that realm's retained values and MQTT sessions again");
    fs::remove_file(aside.join(NAME))?;
    let _stays_unless_empty = fs::remove_dir(aside).and_then(|()| fs::remove_dir(data_dir.join(ASIDE)));
    Ok(())
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    let _unsupported = atomic_file::sync_parent(to);
    Ok(())
}

/// The directories that were set aside, with their realms.
fn list(data_dir: &Path) -> Vec<(PathBuf, Owner)> {
    let paths = fs::read_dir(data_dir.join(ASIDE)).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter_map(|path| Owner::of(&path).ok().flatten().map(|owner| (path, owner))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secured(name: &str, root: &str) -> Owner {
        Owner { root: Some(root.to_owned()), ..Owner::open(name) }
    }

    /// Starts a node in a realm, which saves `text`. Returns what the node has found.
    fn visit(dir: &Path, realm: &Owner, text: &str) -> Option<String> {
        arrange(dir, realm).unwrap();
        let found = FILES.map(|name| fs::read_to_string(dir.join(name)).ok());
        assert!(found.iter().all(|one| *one == found[0]), "{found:?}");

        FILES.iter().for_each(|name| fs::write(dir.join(name), text).unwrap());
        found[0].clone()
    }

    #[test]
    fn each_realm_finds_what_it_has_left() {
        let dir = tempfile::tempdir().unwrap();
        let realms = [secured("prod", "a"), secured("prod", "b"), Owner::open("../dev"), Owner::open("test")];

        for round in 0..3_u32 {
            for (number, realm) in realms.iter().enumerate() {
                let found = visit(dir.path(), realm, &format!("{number} {round}"));
                assert_eq!(found, round.checked_sub(1).map(|before| format!("{number} {before}")));
            }
        }
        assert_eq!(list(dir.path()).len(), realms.len() - 1);
    }

    #[test]
    fn files_pass_to_the_first_realm_and_to_the_secured_one_but_not_back_to_an_open_one() {
        let dir = tempfile::tempdir().unwrap();
        FILES.iter().for_each(|name| fs::write(dir.path().join(name), "unnamed").unwrap());

        assert_eq!(visit(dir.path(), &Owner::open("plant"), "open").unwrap(), "unnamed");
        assert_eq!(visit(dir.path(), &secured("plant", "a"), "secret").unwrap(), "open");
        assert_eq!(visit(dir.path(), &Owner::open("plant"), "open again"), None);
    }

    #[test]
    fn a_switch_that_was_cut_short_is_finished_or_undone() {
        let (dev, prod) = (Owner::open("dev"), Owner::open("prod"));
        for is_finished in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            visit(dir.path(), &dev, "dev");
            set_aside(dir.path(), &dev).unwrap();
            fs::rename(dir.path().join("former-realms/1/roster"), dir.path().join("roster")).unwrap();

            if is_finished {
                assert_eq!(visit(dir.path(), &prod, "prod"), None);
            }
            assert_eq!(visit(dir.path(), &dev, "dev").unwrap(), "dev");
        }
    }

    #[test]
    fn format_1_is_read() {
        let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored/realm-format-1");
        let owner = Owner::of(&stored).unwrap().unwrap();
        assert!(owner.name == "plant" && owner.root.is_some_and(|root| root.starts_with("12D3KooW")));
    }
}
