//! Reads the journals beside the log, those of retained values and of MQTT sessions, and gets past their damage.
//!
//! After its header, a journal is a row of *pieces*: `length u32 | CRC-32C u32 | content`. A piece with one flipped bit is
//! mended. Any other damaged piece is skipped.

mod mend;
mod pieces;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::{fs, io};

pub use mend::Damage;
pub use pieces::{Layout, read};

/// Keeps a damaged journal as `NAME.damaged`, in place of an earlier one. The journal must then be replaced, and not
/// written to.
pub fn keep_damaged(path: &Path) -> io::Result<PathBuf> {
    let kept = path.with_extension("damaged");
    let _absent = fs::remove_file(&kept);

    // A link needs no room on the disk, but not every file system has links.
    fs::hard_link(path, &kept).or_else(|_| fs::copy(path, &kept).map(drop))?;
    Ok(kept)
}
