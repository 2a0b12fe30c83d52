//! The file of saved contexts. `docs/contexts.md` describes its format.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::io::{Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use rustix::fs::{FlockOperation, flock};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sinew_store::atomic_file;

use crate::cli::Token;
use crate::exit::{Code, failure};

const VERSION: u32 = 1;

/// A larger file is neither read nor written.
const MAX_BYTES: usize = 1 << 20;

/// The contents of the file. Unknown keys are errors, because saving would silently drop them.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Contexts {
    version: u32,
    pub(crate) default: Option<String>,
    #[serde(default, rename = "context")]
    pub(crate) by_name: BTreeMap<String, SavedContext>,
}

/// The saved values of the flags with the same names.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SavedContext {
    pub(crate) server: Vec<String>,
    pub(crate) realm: Option<String>,
    pub(crate) identity: Option<PathBuf>,
    pub(crate) admin: Option<String>,
    pub(crate) admin_token: Option<Token>,
}

impl Contexts {
    /// Reads the user's contexts. There are none if the file is missing or its directory is inaccessible, as it is for
    /// a service that inherited another user's `HOME`.
    pub(crate) fn load() -> anyhow::Result<Self> {
        let Some(path) = path().filter(|path| path.exists()) else { return Ok(Self::default()) };
        Self::read(&path).map_err(|error| {
            failure(Code::Usage, format!("{}: {error}; --context none ignores this file", path.display()))
        })
    }

    fn read(path: &Path) -> anyhow::Result<Self> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        let mut text = String::new();
        File::open(path)?.take(MAX_BYTES as u64 + 1).read_to_string(&mut text)?;
        ensure!(text.len() <= MAX_BYTES, "the file is larger than {MAX_BYTES} bytes");
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        let Versioned { version } = parse(&text)?;
        ensure!(
            version == VERSION,
            "the file has format version {version}, and this sinew reads only version {VERSION}"
        );
        parse(&text)
    }

    /// Changes the file under a lock, so that concurrent commands don't lose each other's changes.
    pub(crate) fn update(change: impl FnOnce(&mut Self) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let path = path().context("there is no directory for contexts: set HOME or XDG_CONFIG_HOME")?;
        // Replace the target of a symbolic link, not the link.
        let path = path.canonicalize().unwrap_or(path);
        let unwritable = || format!("can't write {}", path.display());
        let _lock = lock(&path).with_context(unwritable)?;
        let mut contexts = Self { version: VERSION, ..Self::load()? };
        change(&mut contexts)?;
        contexts.write(&path).with_context(unwritable)
    }

    /// Replaces the file atomically. Only its owner can ever read it.
    fn write(&self, path: &Path) -> anyhow::Result<()> {
        let text = toml::to_string(self)?;
        ensure!(text.len() <= MAX_BYTES, "the file would be larger than {MAX_BYTES} bytes");
        Ok(atomic_file::replace(path, |file| file.write_all(text.as_bytes()))?)
    }

    pub(crate) fn get(&self, name: &str) -> anyhow::Result<&SavedContext> {
        let unknown = || failure(Code::Usage, format!("no context is named {name:?}: `sinew context ls` lists them"));
        self.by_name.get(name).ok_or_else(unknown)
    }
}

fn path() -> Option<PathBuf> {
    Some(config_dir()?.join("contexts.toml"))
}

/// The directory of the user's contexts and realm keys.
pub(crate) fn config_dir() -> Option<PathBuf> {
    let dir = |variable| std::env::var_os(variable).map(PathBuf::from).filter(|dir| dir.is_absolute());
    let config = dir("XDG_CONFIG_HOME").or_else(|| Some(dir("HOME")?.join(".config")))?;
    Some(config.join("sinew"))
}

/// Creates the directory and locks a file next to `path`, until the result is dropped.
fn lock(path: &Path) -> anyhow::Result<File> {
    DirBuilder::new().recursive(true).mode(0o700).create(path.parent().context("it has no directory")?)?;
    let file = File::create(path.with_extension("lock"))?;
    flock(&file, FlockOperation::LockExclusive)?;
    Ok(file)
}

/// Errors give the line number but not the line, which may hold a token.
fn parse<T: DeserializeOwned>(text: &str) -> anyhow::Result<T> {
    toml::from_str(text).map_err(|error| {
        let before = text.bytes().take(error.span().map_or(0, |span| span.start));
        anyhow!("line {}: {}", before.filter(|byte| *byte == b'\n').count() + 1, error.message())
    })
}
