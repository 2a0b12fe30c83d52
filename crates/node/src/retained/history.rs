//! The file with the [history](RetainedHistory) of the persistent values. `docs/internals/retained.md` has its layout.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind};
use std::iter;
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use sinew_pubsub::{PubSub, RetainedHistory};
use sinew_store::atomic_file;
use sinew_store::journal::Damage;
use sinew_wire::PeerId;
use sinew_wire::spread::Shared;

use super::format;

const NAME: &str = "retained.history";
const VERSION: u32 = 1;

/// All methods block on the disk.
#[derive(Debug)]
pub(super) struct HistoryFile {
    path: PathBuf,
    saved: Option<RetainedHistory>,
}

impl HistoryFile {
    /// Call it right after the file of the `values` was loaded. Unless that file `is_intact`, the node begins a new
    /// history, because it may lack values that it has never deleted. So does a node that cannot read its history.
    pub(super) fn open(values: &Path, is_intact: bool, pubsub: &PubSub) -> Self {
        let path = values.with_file_name(NAME);
        let saved = match File::open(&path) {
            _ if !is_intact => None,
            Ok(file) => read(BufReader::new(file)),
            // The values are those of a release that has kept no history.
            Err(error) => (error.kind() == ErrorKind::NotFound).then(RetainedHistory::default),
        };

        saved.iter().for_each(|saved| pubsub.restore_retained_history(saved));
        Self { path, saved }
    }

    /// Call it before the values are saved, so that the file never takes a later value for a confirmed one.
    pub(super) fn save(&mut self, pubsub: &PubSub) -> io::Result<()> {
        let history = pubsub.retained_history();
        if pubsub.retained_stats().changes == 0 || self.saved.as_ref().is_some_and(|saved| is_same(saved, &history)) {
            return Ok(());
        }

        atomic_file::replace(&self.path, |file| format::write_blocks(file, iter::once(encode(&history))))?;
        self.saved = Some(history);
        Ok(())
    }
}

/// A confirmation that only repeats an earlier one is not worth a write, which an idle node would do every 10 s.
fn is_same(a: &RetainedHistory, b: &RetainedHistory) -> bool {
    let covered = |(node, shared): &(PeerId, Shared)| (*node, shared.before);
    (a.intact_since, a.forgotten) == (b.intact_since, b.forgotten)
        && a.shared.iter().map(covered).eq(b.shared.iter().map(covered))
}

fn read(file: impl io::Read) -> Option<RetainedHistory> {
    let mut history = None;
    let take = |block: &[u8]| {
        history = decode(block);
        true
    };
    format::read(file, &mut Damage::default(), take).ok()?;
    history
}

fn encode(history: &RetainedHistory) -> Bytes {
    let mut block = BytesMut::new();
    block.put_u32_le(VERSION);
    block.put_u64_le(history.intact_since);
    block.put_u64_le(history.forgotten);

    for (node, shared) in &history.shared {
        block.put_slice(node.public_key());
        block.put_u64_le(shared.before);
        block.put_u64_le(shared.confirmed);
    }
    block.freeze()
}

fn decode(mut block: &[u8]) -> Option<RetainedHistory> {
    if block.try_get_u32_le().ok()? != VERSION {
        return None;
    }
    let (intact_since, forgotten) = (block.try_get_u64_le().ok()?, block.try_get_u64_le().ok()?);

    let mut shared = Vec::new();
    while !block.is_empty() {
        let mut key = [0; 32];
        block.try_copy_to_slice(&mut key).ok()?;
        let (before, confirmed) = (block.try_get_u64_le().ok()?, block.try_get_u64_le().ok()?);
        shared.push((PeerId::from_public_key(key), Shared { before, confirmed }));
    }
    Some(RetainedHistory { intact_since, forgotten, shared })
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &[u8] = include_bytes!("../../tests/stored/retained-history-1");

    #[test]
    fn a_file_of_version_1_opens_unless_it_is_cut_short() {
        let history = read(STORED).unwrap();
        let [(_, shared)] = history.shared[..] else { panic!("{history:?}") };
        assert!(history.intact_since < shared.before && shared.before < shared.confirmed, "{history:?}");

        assert_eq!(decode(&encode(&history)), Some(history));
        assert!((0..STORED.len()).all(|len| read(&STORED[..len]).is_none()));
    }
}
