//! Notices when requests to the store fail or hang, and asks the node whether it still has a leader.

use std::sync::Arc;
use std::time::Duration;

use sinew_wire::stream::{Rejection, Request, Response};

use super::error::StreamError;
use super::table::StreamTable;
use crate::state::Shared;

/// A request is overdue if it is open at two looks in a row.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

impl StreamTable {
    /// One write and one read that the leader should answer at once.
    fn awaited(&self) -> [Option<u64>; 2] {
        [self.writes.oldest(), self.prompt_read.filter(|id| self.reads.contains_key(id))]
    }
}

impl Shared {
    /// Waits until a request has failed for want of the store, or is overdue. It has no timer while none is open.
    pub(crate) async fn store_in_doubt(&self) {
        let signals = Arc::clone(&self.state.lock().streams.signals);
        let mut before = [None; 2];
        loop {
            let (awaited, has_failed) = self.with(|state| {
                let awaited = state.streams.awaited();
                state.streams.is_unwatched = awaited == [None; 2];
                (awaited, std::mem::take(&mut state.streams.has_failed))
            });
            if has_failed || awaited.iter().zip(&before).any(|(now, before)| now.is_some() && now == before) {
                return;
            }

            before = awaited;
            if awaited == [None; 2] {
                signals.used.notified().await;
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }

    /// Whether the node says that it reaches no leader.
    pub(crate) async fn lacks_store(&self) -> bool {
        let executed = self.state.lock().streams.executed;
        let answer = self.ask_once(&Request::probe(), &[]).await;
        let is_refused =
            matches!(answer, Ok((Response::Interrupted, _)) | Err(StreamError::Rejected(Rejection::Unavailable(_))));

        // Only the application's requests are a reason to ask again.
        let streams = &mut self.state.lock().streams;
        streams.has_failed = false;
        // A node that is merely busy refuses too, but it also executes writes.
        is_refused && streams.executed == executed
    }
}
