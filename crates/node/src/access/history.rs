//! Earlier lists, for `acl undo` and `acl merge`, and the audit log.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use sinew_access::{Head, List, MAX_HEAD_BYTES, Note, SignedList, split_signed};

use super::disk::{self, HISTORY, LOG, at, if_found};

/// Lists that are kept. The oldest is deleted first.
const MAX_LISTS: usize = 32;

/// Size of the audit log. At this size, its older half is dropped.
const MAX_LOG_BYTES: usize = 4 << 20;

/// Size of the changes in one log entry, so that one large change does not displace the whole log.
const MAX_ENTRY_BYTES: usize = 512 << 10;

/// Adds a list to the log and the history, unless it is already the newest there.
pub(super) fn add(dir: &Path, signed: &SignedList) -> io::Result<()> {
    let (files, head) = (files(dir), signed.head().to_string());
    if files.last().and_then(|(_, path)| head_of(path)).as_ref() == Some(&head) {
        return Ok(());
    }
    let previous = files.last().and_then(|(_, path)| {
        let (head, list) = split_signed(&fs::read_to_string(path).ok()?);
        SignedList::verify(Head::verify(signed.head().realm(), &head).ok()?, &list).ok()
    });
    let (mut log, entry) = (log(dir)?, entry(signed, previous.as_ref()));
    // An earlier attempt may have failed after this step.
    if !log.ends_with(&entry) {
        log += &entry;
        disk::replace(&dir.join(LOG), &shortened(log))?;
    }
    let (history, number) = (dir.join(HISTORY), files.last().map_or(1, |(number, _)| number + 1));
    fs::create_dir_all(&history).map_err(at(&history))?;
    disk::replace(&history.join(format!("{number:08}")), &format!("{head}{}", signed.list()))?;
    files.iter().rev().skip(MAX_LISTS - 1).try_for_each(|(_, path)| fs::remove_file(path).map_err(at(path)))
}

/// The `access.sig` of each kept list, oldest first.
pub(super) fn heads(dir: &Path) -> Vec<String> {
    files(dir).iter().filter_map(|(_, path)| head_of(path)).collect()
}

pub(super) fn list(dir: &Path, head: &str) -> Option<String> {
    let (_, path) = files(dir).into_iter().find(|(_, path)| head_of(path).is_some_and(|found| found == head))?;
    Some(split_signed(&fs::read_to_string(path).ok()?).1)
}

pub(super) fn log(dir: &Path) -> io::Result<String> {
    let path = dir.join(LOG);
    Ok(String::from_utf8_lossy(&if_found(fs::read(&path)).map_err(at(&path))?.unwrap_or_default()).into_owned())
}

/// The kept lists with their serial numbers, oldest first.
fn files(dir: &Path) -> Vec<(u64, PathBuf)> {
    let entries = fs::read_dir(dir.join(HISTORY)).into_iter().flatten().flatten();
    let mut files: Vec<_> =
        entries.filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.path()))).collect();
    files.sort();
    files
}

fn head_of(path: &Path) -> Option<String> {
    let mut start = Vec::new();
    File::open(path).ok()?.take(MAX_HEAD_BYTES as u64).read_to_end(&mut start).ok()?;
    Some(split_signed(&String::from_utf8_lossy(&start)).0)
}

fn entry(signed: &SignedList, previous: Option<&SignedList>) -> String {
    let (Note { author, at, action }, version) = (signed.head().note(), signed.list().version());
    let mut entry = format!("version {version} at {at} by {author}: {action}\n");
    let empty = List::new(signed.head().realm());
    let before = previous.map_or(&empty, SignedList::list);
    if before.version() + 1 != version || previous.is_some_and(|previous| !signed.head().includes(previous.head())) {
        entry +=
            &format!("# compared with this node's version {}, which is not its direct predecessor\n", before.version());
    }
    let changes = before.diff(signed.list());
    for (index, change) in changes.iter().enumerate() {
        if entry.len() > MAX_ENTRY_BYTES {
            return format!("{entry}# and {} more changes\n", changes.len() - index);
        }
        entry += &change.to_string();
    }
    entry
}

fn shortened(log: String) -> String {
    let keep = log.match_indices("\nversion ").map(|(at, _)| at).find(|at| log.len() - at <= MAX_LOG_BYTES / 2);
    match keep.filter(|_| log.len() > MAX_LOG_BYTES) {
        Some(at) => format!("# older entries were dropped{}", &log[at..]),
        None => log,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_log_keeps_its_newest_entries_and_says_so() {
        let log = |count| (0..count).map(|n| format!("version {n}\n+ {}\n", "x".repeat(100_000))).collect::<String>();
        assert!(shortened(log(41)) == log(41));
        let short = shortened(log(42));
        assert!(short.starts_with("# older entries were dropped\nversion 22\n") && short.contains("version 41\n"));
    }
}
