//! Changes the file of saved contexts, which the SDK reads too.

use std::fs::{DirBuilder, File};
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use anyhow::{Context, ensure};
use rustix::fs::{FlockOperation, flock};
use sinew_client::defaults::Variables;
use sinew_client::defaults::contexts::{Contexts, MAX_BYTES, VERSION};
use sinew_store::atomic_file;

use crate::exit::usage;

pub(crate) fn load() -> anyhow::Result<Contexts> {
    Contexts::load(Variables::OF_PROCESS)
        .map_err(|problem| usage(format!("{problem}; --context none ignores this file")))
}

/// Changes the file under a lock, so that concurrent commands don't lose each other's changes.
pub(crate) fn update(change: impl FnOnce(&mut Contexts) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let path = Contexts::path(Variables::OF_PROCESS)
        .context("there is no directory for contexts: set HOME or XDG_CONFIG_HOME")?;
    // Replace the target of a symbolic link, not the link.
    let path = path.canonicalize().unwrap_or(path);
    let unwritable = || format!("can't write {}", path.display());
    let _lock = lock(&path).with_context(unwritable)?;
    let mut contexts = Contexts { version: VERSION, ..load()? };
    change(&mut contexts)?;
    write(&contexts, &path).with_context(unwritable)
}

/// Replaces the file atomically. Only its owner can ever read it.
fn write(contexts: &Contexts, path: &Path) -> anyhow::Result<()> {
    let text = toml::to_string(contexts)?;
    ensure!(text.len() <= MAX_BYTES, "the file would be larger than {MAX_BYTES} bytes");
    Ok(atomic_file::replace(path, |file| file.write_all(text.as_bytes()))?)
}

/// Creates the directory and locks a file next to `path`, until the result is dropped.
fn lock(path: &Path) -> anyhow::Result<File> {
    DirBuilder::new().recursive(true).mode(0o700).create(path.parent().context("it has no directory")?)?;
    let file = File::create(path.with_extension("lock"))?;
    flock(&file, FlockOperation::LockExclusive)?;
    Ok(file)
}
