//! The leader's tasks that copy the sources of streams. All their progress is in the log, so they may end at any moment.

use std::sync::Arc;
use std::time::Duration;

use futures::future::select_all;
use serde::Deserialize;
use sinew_stream::{Item, Outcome};
use sinew_wire::stream::{Rejection, Response, StreamRules};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::warn;

use super::errand::{Answer, accepted};
use super::local::Local;
use crate::error::LogError;
use crate::host::HashMap;

/// The pages that are on their way at once. Further streams wait their turn.
const MAX_PAGES: usize = 16;

/// The pause after a round that has stored nothing. It keeps a filter from writing its position after each message
/// that it leaves out, and a full stream from reading its next message again and again.
const SHORT_PAUSE: Duration = Duration::from_millis(10);

/// The pause after a failure.
const LONG_PAUSE: Duration = Duration::from_millis(250);

/// Each stream warns at most this often.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// An interest stream starts to copy when it has got no further consumer for this long, or after so many waits.
const CONSUMER_WAIT: Duration = Duration::from_secs(1);
const MAX_CONSUMER_WAITS: usize = 10;

/// The `duplicate_window` in the notes of a stream whose window also applies to its sources. This is a stored format.
/// It is stored in place of a new field in the notes: the window itself is the stream's `dedup`.
pub const WINDOW_FOR_SOURCES: i64 = -1;

fn drops_duplicates(rules: &StreamRules) -> bool {
    #[derive(Deserialize)]
    struct Notes {
        duplicate_window: i64,
    }

    serde_json::from_str::<Notes>(&rules.notes).is_ok_and(|notes| notes.duplicate_window == WINDOW_FOR_SOURCES)
}

/// Keeps one task for each stream with sources while this node leads.
pub(super) async fn run(local: Arc<Local>) {
    let turns = Arc::new(Semaphore::new(MAX_PAGES));
    let mut streams = local.topics_changed.subscribe();
    let mut tasks = HashMap::<u64, DropGuard>::default();
    streams.mark_changed();

    while streams.changed().await.is_ok() {
        let fed = if local.is_leading() { local.state.read().fed_streams() } else { Vec::new() };
        tasks.retain(|stream_id, _| fed.binary_search(stream_id).is_ok());

        for stream_id in fed {
            tasks.entry(stream_id).or_insert_with(|| {
                let task = Task { local: Arc::clone(&local), turns: Arc::clone(&turns), stream_id, warned: None };
                let stop = CancellationToken::new();
                tokio::spawn(stop.clone().run_until_cancelled_owned(task.run()));
                stop.drop_guard()
            });
            // One of its origins may just have been created.
            local.wake(stream_id);
        }
    }
}

/// What a turn of a source has done.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Turn {
    Idle,
    StoredNothing,
    Failed,
    Stored,
}

struct Task {
    local: Arc<Local>,
    turns: Arc<Semaphore>,
    stream_id: u64,
    warned: Option<Instant>,
}

impl Task {
    async fn run(mut self) {
        self.wait_for_consumers().await;

        loop {
            // Each page that is written changes the stream itself, and so starts another round.
            let mut changes = vec![self.local.changes(self.stream_id)];
            let origins = self.local.state.read().origins(self.stream_id);
            changes.extend(origins.iter().flatten().map(|origin| self.local.changes(*origin)));

            let mut round = Turn::Idle;
            for source in 0..origins.len() {
                round = round.max(self.copy_page(source).await.unwrap_or_else(|problem| {
                    // These come from an election, a busy log, or a new declaration.
                    if !matches!(problem, Rejection::Unavailable(_) | Rejection::Conflict(_)) {
                        self.warn(&problem.to_string());
                    }
                    Turn::Failed
                }));
            }

            match round {
                Turn::Failed => {
                    sleep(LONG_PAUSE).await;
                    continue;
                }
                Turn::StoredNothing => sleep(SHORT_PAUSE).await,
                Turn::Idle | Turn::Stored => {}
            }
            let _never_closed = select_all(changes.iter_mut().map(|change| Box::pin(change.changed()))).await.0;
        }
    }

    /// An interest stream would drop the origin's backlog, because its consumers can only be created after it.
    async fn wait_for_consumers(&self) {
        let count = || self.local.state.read().first_consumers(self.stream_id);
        let mut changes = self.local.changes(self.stream_id);
        while count() == Some(0) && changes.changed().await.is_ok() {}

        for _ in 0..MAX_CONSUMER_WAITS {
            let Some(before) = count() else { return };
            sleep(CONSUMER_WAIT).await;
            if count() == Some(before) {
                return;
            }
        }
    }

    async fn copy_page(&mut self, source: usize) -> Result<Turn, Rejection> {
        let _turn = Arc::clone(&self.turns).acquire_owned().await;
        let begun = self.local.checked(|state| Ok(state.begin_source_page(self.stream_id, source)))?;
        let Some((mut page, selection)) = begun else { return Ok(Turn::Idle) };

        let Answer { response: Response::Page(read), entries, .. } = self.local.load(selection).await? else {
            return Ok(Turn::Failed);
        };
        let filled = self.local.checked(|state| Ok(state.fill_source_page(&mut page, &read, &entries)))?;
        let Some(entries) = filled else { return Ok(Turn::StoredNothing) };

        if page.missed() > 0 {
            self.warn(&format!("the origin removed {} messages before they were copied", page.missed()));
        } else if let Some(problem) = page.problem() {
            self.warn(problem);
        }

        let step = self.local.state.read().source_step(page, drops_duplicates);
        let item = Item::Copy(self.local.log.node(), Box::new(step));
        let Ok(Outcome::Response(response)) = self.local.propose(&item, &entries)?.await else {
            return Err(LogError::NotLeader.into());
        };
        accepted(response).map(|_| if entries.is_empty() { Turn::StoredNothing } else { Turn::Stored })
    }

    fn warn(&mut self, problem: &str) {
        if self.warned.is_none_or(|warned| warned.elapsed() >= WARNING_INTERVAL) {
            self.warned = Some(Instant::now());
            let stream = self.local.state.read().streams().find(|stream| stream.id == self.stream_id);
            warn!(stream = stream.map(|stream| stream.config.name), problem, "a mirror or source is behind its origin");
        }
    }
}
