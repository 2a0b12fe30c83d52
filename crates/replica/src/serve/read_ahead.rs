//! The pages that are read from the log while their readers still receive the previous ones.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_stream::Piece;
use tokio_util::task::AbortOnDropHandle;

use super::errand::Answer;

/// Further pages are read only when they are requested.
const MAX_PAGES: usize = 16;

/// After this time, the page of a slow or departed reader gives way to others.
const KEEP: Duration = Duration::from_secs(1);

type Loading = AbortOnDropHandle<Option<Answer>>;

/// Pages are found by their pieces, so one whose messages have been removed meanwhile is never used.
#[derive(Debug, Default)]
pub(super) struct ReadAhead(Mutex<Vec<(Vec<Piece>, Instant, Loading)>>);

impl ReadAhead {
    /// Runs `load` in a new task, if there is room.
    pub(super) fn start(
        &self,
        pieces: Vec<Piece>,
        now: Instant,
        load: impl Future<Output = Option<Answer>> + Send + 'static,
    ) {
        let mut pages = self.0.lock();
        pages.retain(|(_, started, _)| now.saturating_duration_since(*started) < KEEP);
        if pages.len() < MAX_PAGES {
            pages.push((pieces, now, AbortOnDropHandle::new(tokio::spawn(load))));
        }
    }

    pub(super) fn take(&self, pieces: &[Piece]) -> Option<Loading> {
        let mut pages = self.0.lock();
        let position = pages.iter().position(|(known, ..)| known == pieces)?;
        Some(pages.swap_remove(position).2)
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    pub(super) fn pages(&self) -> usize {
        self.0.lock().len()
    }
}
