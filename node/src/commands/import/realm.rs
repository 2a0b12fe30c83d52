//! The realm that an import creates for the server's logins.

use std::path::Path;

use anyhow::Result;
use sinew_access::{Invite, InviteScope, List, RecoveryCode, SignedList};
use sinew_import::Logins;

use crate::cli::{Common, Import};
use crate::commands::access::invite::{PendingInvite, write_join_file};
use crate::exit::usage;
use crate::operator::archive::Archive;
use crate::operator::key_file::{KeyFile, hosts_or};
use crate::operator::{clock, files};

/// A realm whose files are not written yet.
pub(super) struct NewRealm {
    pub(super) code: RecoveryCode,
    pub(super) file: KeyFile,
    pub(super) signed: SignedList,
    invite: Invite,
}

impl NewRealm {
    pub(super) fn new(name: &str, logins: &Logins, import: &Import, common: &Common) -> Result<Self> {
        let code = RecoveryCode::from_seed(rand::random());
        let key = code.realm_key(name, 1, rand::random())?;
        let path = KeyFile::path(import.realm_key.as_deref(), name)?;
        if path.exists() {
            let path = path.display();
            return Err(usage(format!("realm {name} exists: choose another name with --realm, or delete {path}")));
        }
        let servers = common.named_servers().iter().map(ToString::to_string).collect();
        let file = KeyFile { path, key, nodes: hosts_or(&import.at, &[])?, servers };
        let pending = PendingInvite::new(None, InviteScope::Nodes, None)?;
        let list = logins.add_to(&pending.add_to(&List::new(file.key.realm()))?, rand::random).map_err(usage)?;
        let signed = file.key.sign_first(&list, &clock::note("import")?)?;
        let invite = pending.finish(file.key.realm(), &signed, file.nodes.clone())?;
        Ok(Self { code, file, signed, invite })
    }

    pub(super) fn write(&self, join_file: &Path) -> Result<()> {
        Archive::of(&self.file).store(&self.signed)?;
        files::create(&self.file.path, &self.file.reveal())?;
        write_join_file(join_file, self.invite.clone(), &self.signed)
    }
}
