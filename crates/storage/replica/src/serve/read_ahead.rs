//! The pages that are read from the log while their readers still receive the previous ones.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use sinew_stream::{Location, Piece};
use tokio_util::task::AbortOnDropHandle;

use super::errand::Answer;

/// Further pages are read only when they are requested.
const MAX_PAGES: usize = 16;

/// After this time, the page of a slow or departed reader gives way to others.
const KEEP: Duration = Duration::from_secs(1);

/// Beyond so many readers at once, some are taken for new ones.
const MAX_PAGE_ENDS: usize = 1_024;

/// Beyond this many, or this size, a run is read again for each of its parts.
const MAX_BLOCKS: usize = 16;
const MAX_BLOCK_BYTES: usize = 128 << 10;

type Loading = AbortOnDropHandle<Option<Answer>>;

#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    /// Pages are found by their pieces, so one whose messages have been removed meanwhile is never used.
    pages: Mutex<Vec<(Vec<Piece>, Instant, Loading)>>,
    /// For the pages that were served last, the stream's id and the number at which the next page starts.
    page_ends: Mutex<VecDeque<(u64, u64)>>,
    /// The runs of which a small pull has taken a part. The next one takes the next part.
    blocks: Mutex<VecDeque<(Location, Bytes)>>,
}

impl ReadAhead {
    pub(super) fn note_page_end(&self, stream: u64, next: u64) {
        let mut ends = self.page_ends.lock();
        ends.truncate(MAX_PAGE_ENDS - 1);
        ends.push_front((stream, next));
    }

    /// Whether a fetch from this number continues a page.
    pub(super) fn was_page_end(&self, stream: u64, from: u64) -> bool {
        self.page_ends.lock().contains(&(stream, from))
    }

    pub(super) fn keep_block(&self, at: Location, block: &[u8]) {
        let mut blocks = self.blocks.lock();
        if block.len() <= MAX_BLOCK_BYTES && blocks.iter().all(|(known, _)| *known != at) {
            blocks.truncate(MAX_BLOCKS - 1);
            blocks.push_front((at, Bytes::copy_from_slice(block)));
        }
    }

    pub(super) fn blocks(&self) -> usize {
        self.blocks.lock().len()
    }

    pub(super) fn block(&self, at: Location) -> Option<Bytes> {
        self.blocks.lock().iter().find(|(known, _)| *known == at).map(|(_, block)| block.clone())
    }

    /// Runs `load` in a new task, if there is room.
    pub(super) fn start(
        &self,
        pieces: Vec<Piece>,
        now: Instant,
        load: impl Future<Output = Option<Answer>> + Send + 'static,
    ) {
        let mut pages = self.pages.lock();
        pages.retain(|(_, started, _)| now.saturating_duration_since(*started) < KEEP);
        if pages.len() < MAX_PAGES {
            pages.push((pieces, now, AbortOnDropHandle::new(tokio::spawn(load))));
        }
    }

    pub(super) fn take(&self, pieces: &[Piece]) -> Option<Loading> {
        let mut pages = self.pages.lock();
        let position = pages.iter().position(|(known, ..)| known == pieces)?;
        Some(pages.swap_remove(position).2)
    }

    pub(super) fn clear(&self) {
        self.pages.lock().clear();
        self.blocks.lock().clear();
    }

    pub(super) fn pages(&self) -> usize {
        self.pages.lock().len()
    }
}
