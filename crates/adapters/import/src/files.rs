//! Finds and decodes the files of a configuration, within limits.

use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use encoding_rs::UTF_8;

use crate::place::{Error, Place, one_line};

/// Maximum size of all files together. A file that is included twice counts twice.
pub const MAX_BYTES: usize = 16 << 20;

/// Maximum number of files.
const MAX_FILES: usize = 1024;

/// The machine that has the configuration. An error is a short reason, such as `permission denied`.
pub trait Host {
    /// The absolute form of `path`, unless nothing has that name.
    fn find(&self, path: &Path) -> Option<PathBuf>;
    /// The content of a file. It may be cut off beyond [`MAX_BYTES`] + 1 bytes.
    fn read(&self, path: &Path) -> Result<Vec<u8>, String>;
    /// The paths of the files in a directory.
    fn list(&self, dir: &Path) -> Result<Vec<PathBuf>, String>;
    /// An environment variable.
    fn variable(&self, name: &str) -> Option<String>;
    /// Whether a listener on `[::]` would start.
    fn has_ipv6(&self) -> bool;
}

/// A file as text with LF line endings. Bytes that are not UTF-8 have become U+FFFD, which is harmless in a comment.
pub(crate) struct File {
    pub(crate) path: PathBuf,
    pub(crate) text: String,
    name: Arc<str>,
}

impl File {
    pub(crate) fn at(&self, line: usize) -> Place {
        Place { file: Arc::clone(&self.name), line }
    }

    pub(crate) fn whole(&self) -> Place {
        self.at(0)
    }

    /// The first word and the rest of each line that is neither blank nor a `#` comment.
    pub(crate) fn lines(&self) -> impl Iterator<Item = (Place, &str, &str)> {
        let lines = (1..).zip(self.text.lines().map(str::trim));
        lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')).map(|(number, line)| {
            let (word, rest) = first_word(line);
            (self.at(number), word, rest)
        })
    }
}

pub(crate) fn first_word(text: &str) -> (&str, &str) {
    text.split_once(char::is_whitespace).map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
}

/// Fails if a name or password was not stored as UTF-8. It would silently become another one.
pub(crate) fn check_encoding(text: &str, at: &Place) -> Result<(), Error> {
    if text.contains(char::REPLACEMENT_CHARACTER) {
        Err(at.error("this is not UTF-8: save the file as UTF-8"))
    } else {
        Ok(())
    }
}

pub(crate) struct Files<'a> {
    pub(crate) host: &'a dyn Host,
    /// The directory of the main file.
    home: PathBuf,
    bytes: usize,
    pub(crate) read: Vec<PathBuf>,
    /// The lines whose path does not exist, and what was found instead.
    pub(crate) moved: Vec<(Place, PathBuf)>,
}

impl<'a> Files<'a> {
    pub(crate) fn open(path: &Path, host: &'a dyn Host) -> Result<(Self, File), Error> {
        let at = Place { file: one_line(&path.to_string_lossy()).into(), line: 0 };
        let path = host.find(path).ok_or_else(|| at.error("there is no such file"))?;
        let home = path.parent().unwrap_or(&path).to_owned();
        let mut files = Self { host, home, bytes: 0, read: Vec::new(), moved: Vec::new() };
        let main = files.read(path, &at)?;
        Ok((files, main))
    }

    /// Finds the file or directory that the line `at` names.
    ///
    /// The paths in a container's configuration are those inside the container. So the end of a path that does not exist
    /// is also looked for in the directory of the main file, and beside that directory.
    pub(crate) fn locate(&mut self, named: &str, at: &Place) -> Option<PathBuf> {
        let (named, host) = (Path::new(named), self.host);
        let beside = Path::new(&*at.file).parent().unwrap_or(&self.home).join(named);
        if let Some(found) = [&beside, &self.home.join(named), named].into_iter().find_map(|path| host.find(path)) {
            return Some(found);
        }
        let parts: Vec<_> =
            named.components().rev().take_while(|part| matches!(part, Component::Normal(_))).take(8).collect();
        let found = (1..=parts.len()).rev().find_map(|len| {
            let end: PathBuf = parts.iter().take(len).rev().collect();
            let above = self.home.parent().filter(|_| len > 1);
            host.find(&self.home.join(&end)).or_else(|| host.find(&above?.join(&end)))
        })?;
        self.moved.push((at.clone(), found.clone()));
        Some(found)
    }

    pub(crate) fn require(&mut self, named: &str, at: &Place) -> Result<PathBuf, Error> {
        self.locate(named, at).ok_or_else(|| at.error(format_args!("{named} does not exist")))
    }

    pub(crate) fn read_named(&mut self, named: &str, at: &Place) -> Result<File, Error> {
        let path = self.require(named, at)?;
        self.read(path, at)
    }

    pub(crate) fn read(&mut self, path: PathBuf, at: &Place) -> Result<File, Error> {
        let name = one_line(&path.to_string_lossy());
        let bytes = self.host.read(&path).map_err(|reason| at.error(format_args!("cannot read {name}: {reason}")))?;
        self.bytes += bytes.len();
        self.read.push(path.clone());
        if self.bytes > MAX_BYTES || self.read.len() > MAX_FILES {
            return Err(at.error(format_args!("a configuration may have {MAX_FILES} files and {MAX_BYTES} bytes")));
        }
        let text = UTF_8.decode(&bytes).0.replace("\r\n", "\n").replace('\r', "\n");
        // Files that were joined have a byte order mark in the middle too.
        Ok(File { path, text: text.replace('\u{feff}', ""), name: name.into() })
    }
}
