//! The pages that are read from the log while their readers still receive the previous ones.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_stream::Piece;
use tokio_util::task::AbortOnDropHandle;

use super::errand::Answer;

/// Further pages are read only when they are requested.
const MAX_PAGES: usize = 16;

/// After this time, the page of a slow or departed reader gives way to others.
const KEEP: Duration = Duration::from_secs(1);

/// Beyond so many readers at once, some are taken for new ones.
const MAX_PAGE_ENDS: usize = 1_024;

type Loading = AbortOnDropHandle<Option<Answer>>;

#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    /// Pages are found by their pieces, so one whose messages have been removed meanwhile is never used.
    pages: Mutex<Vec<(Vec<Piece>, Instant, Loading)>>,
    /// For the pages that were served last, the stream's id and the number at which the next page starts.
    page_ends: Mutex<VecDeque<(u64, u64)>>,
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
    }

    pub(super) fn pages(&self) -> usize {
        self.pages.lock().len()
    }
}
