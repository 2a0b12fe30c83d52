//! Signs a list while no node is left, from the copies beside the realm key.
//!
//! No node can say whether these copies are current, so the backup that is to be restored sets the oldest acceptable one.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use sinew_access::{EndedSecrets, Head, List, SignedList, Spread, Version};
use sinew_replica::{ListVersion, store_directory};

use super::archive::Archive;
use super::key_file::KeyFile;
use super::{clock, ended};
use crate::exit::usage;
use crate::output::Output;

/// Starts the audit note of a list that was signed here. Stored lists have this text, so it must not change.
const MARK: &str = "without a node: ";

/// Signs and stores the next version of the operator's newest list. Fails if that list is older than the backup's.
pub(crate) fn sign(
    file: &KeyFile,
    backup: &Path,
    action: &str,
    output: Output,
    edit: impl FnOnce(&List) -> Result<List>,
) -> Result<SignedList> {
    let of_backup = list_of_backup(file, backup)?;
    let archive = Archive::of(file);
    let dir = archive.dir().display();
    let lists: Vec<_> = archive.heads().iter().filter_map(|head| archive.load(head)).collect();

    // Signing here raises the version, but adds none of the revocations that the backup's list may have. So such a list
    // counts only if the backup was made under it, as after an earlier restore.
    let counts =
        |head: &Head| !head.note().action.starts_with(MARK) || of_backup.as_ref().is_some_and(|list| list.names(head));
    let advice = "copy that directory from the machine that last changed the list";
    let newest = lists.iter().find(|signed| counts(signed.head()));
    let newest = newest.with_context(|| format!("{dir} has no access list that the nodes have had: {advice}"))?;
    let version = newest.head().version();

    if let Some(needed) = of_backup.as_ref().map(ListVersion::version) {
        ensure!(
            needed.signer <= version.signer,
            "the realm key was replaced before the backup: use the new key and its lists"
        );
        ensure!(
            needed <= version,
            "the backup was made under version {} of the access list, but {dir} ends at version {}, which may lack \
             revocations: {advice}",
            needed.list,
            version.list
        );
    } else {
        output.say_always("warning: the backup does not name its access list, so this machine's list may be older");
    }

    // A list that has lost against another operator's still contributes its revocations, and the secrets that it has ended.
    let mut ended = EndedSecrets::default();
    let mut spread = Spread::new(file.key.secret().public(), file.key.realm().clone(), Version::default());
    for signed in lists.iter().rev() {
        spread.offer(&signed.head().to_string(), &signed.list().to_string())?;
        ended.read(signed.head(), signed.list().clone());
    }

    // The highest version may have been signed here before the operator fetched newer lists from another machine.
    let access = spread.access();
    let is_derived = access.signed().is_some_and(|highest| highest.head().includes(newest.head()));
    let base = if is_derived { access.draft()? } else { access.undo(newest.list())? };
    let base = ended::withhold(&ended, &base, None, &[], output)?;

    let signed = access.sign_next(&file.key, &edit(&base)?, &clock::note(&format!("{MARK}{action}"))?)?;
    archive.store(&signed)?;

    output.say_always(format_args!(
        "warning: no node has confirmed this machine's access list, version {} of {}. Later revocations from other \
         machines may be missing, and so may those that were made after this copy of the lists: after the restore, \
         check `sinew acl`, and revoke those logins and invites again",
        version.list,
        newest.head().note().at
    ));
    Ok(signed)
}

/// `backup` is the directory that `sinew store backup` has written, or the `store` in it.
fn list_of_backup(file: &KeyFile, backup: &Path) -> Result<Option<ListVersion>> {
    let shown = backup.display();
    let parent = backup.parent().filter(|_| backup.ends_with("store"));
    let Some(files) = std::iter::once(backup).chain(parent).map(store_directory).find(|files| files.is_dir()) else {
        return Err(usage(format_args!("{shown} holds no backup: name the directory that `sinew store backup` wrote")));
    };

    let list = ListVersion::load(&files)?;
    if list.as_ref().is_some_and(|list| !list.is_of(file.key.realm())) {
        return Err(usage(format_args!("{shown} is a backup of another realm than that of {}", file.path.display())));
    }
    Ok(list)
}
