//! The values that clients have set since the last save. They are written before they are acknowledged, without a sync,
//! so they outlive a crash of the process. All functions block on the disk.
//!
//! Two files take turns, so that no write waits for a save. Both have the format of the file `retained`.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::iter;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use sinew_pubsub::{PubSub, UnwrittenValues};
use tracing::warn;

use super::format;

pub(super) fn paths(data_dir: &Path) -> [PathBuf; 2] {
    ["retained.recent-0", "retained.recent-1"].map(|name| data_dir.join(name))
}

#[derive(Debug)]
pub(super) struct RecentValues {
    pubsub: PubSub,
    /// The current file, and the one whose values are being saved.
    paths: [PathBuf; 2],
    /// The current file and its length, once it has a value.
    open: Option<(File, u64)>,
    /// For each file, whether some of its values could not be written.
    is_incomplete: [bool; 2],
    /// Whether the second file is still needed.
    is_saving: bool,
}

impl RecentValues {
    /// Call it when the values of both files are saved, or else with `is_saved = false`, which keeps them.
    pub(super) fn new(data_dir: &Path, pubsub: PubSub, is_saved: bool) -> Self {
        let paths = paths(data_dir);
        if is_saved {
            paths.iter().for_each(|path| remove(path));
        }

        let is_incomplete = paths.each_ref().map(|path| path.exists());
        Self { pubsub, paths, open: None, is_incomplete, is_saving: !is_saved }
    }

    /// Writes the values that are waiting, and tells their publishers.
    pub(super) fn write(&mut self) {
        let values = self.pubsub.take_unwritten_retained();
        if !self.is_incomplete[0]
            && let Err(error) = self.append(&values)
        {
            warn!(file = %self.paths[0].display(), %error, "could not write the retained values");
            self.is_incomplete[0] = true;
        }

        self.is_incomplete[0] |= values.has_overflowed();
        values.finish(self.is_incomplete == [false; 2]);
    }

    fn append(&mut self, values: &UnwrittenValues) -> io::Result<()> {
        if values.is_empty() {
            return Ok(());
        }

        let (file, end) = match &mut self.open {
            Some(open) => open,
            None => {
                let mut file =
                    File::options().write(true).create(true).truncate(true).mode(0o600).open(&self.paths[0])?;
                let end = format::write_blocks(&mut file, iter::empty())?;
                self.open.insert((file, end))
            }
        };
        *end = format::append(file, *end, values.records())?;
        format::set_length(file, *end)
    }

    /// Call it before a save. Later values go into the other file, unless an earlier save has failed.
    pub(super) fn begin_save(&mut self) {
        self.write();
        if !std::mem::replace(&mut self.is_saving, true) {
            self.paths.swap(0, 1);
            self.is_incomplete.swap(0, 1);
            self.open = None;
        }
    }

    /// Call it after a save that has succeeded.
    pub(super) fn end_save(&mut self) {
        remove(&self.paths[1]);
        self.is_incomplete[1] = false;
        self.is_saving = false;
    }
}

fn remove(path: &Path) {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => warn!(file = %path.display(), %error, "cannot remove it"),
        _ => {}
    }
}
