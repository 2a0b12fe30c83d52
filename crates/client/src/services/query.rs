//! Requests that have one answer and can safely be repeated: lookups, listings, searches and `settle`.

use sinew_wire::Control;
use tokio::sync::{Semaphore, oneshot};

use crate::standing::next_number;
use crate::state::{Shared, State};

/// Removes a query from the table when its future is dropped.
struct QueryGuard<'a>(&'a Shared, u32);

impl Drop for QueryGuard<'_> {
    fn drop(&mut self) {
        self.0.state.lock().queries.remove(&self.1);
    }
}

impl Shared {
    /// Sends `request`, again after each reconnect, until `read` accepts an answer. Returns `None` if the client is
    /// closed.
    ///
    /// Holds a permit of `limit` meanwhile. Cancel safe.
    pub(crate) async fn query<T>(
        &self,
        limit: &Semaphore,
        request: impl Fn(u32) -> Control,
        read: impl Fn(Control) -> Option<T>,
    ) -> Option<T> {
        let _permit = limit.acquire().await.expect("is never closed");
        loop {
            let (answer, answered) = oneshot::channel();
            let send = |state: &mut State| {
                let number = next_number(&mut state.last_query, |number| state.queries.contains_key(number));
                state.queries.insert(number, answer);
                state.batch.control(&request(number));
                number
            };
            let _guard = QueryGuard(self, self.when_room(send).await?);
            // The channel closes when the link is lost.
            if let Some(reply) = answered.await.ok().and_then(&read) {
                return Some(reply);
            }
            // A node that keeps sending the wrong kind of answer must not starve other tasks.
            tokio::task::yield_now().await;
        }
    }

    /// Passes an answer to its query. Duplicate and unsolicited answers are ignored.
    pub(crate) fn on_answer(&self, number: u64, frame: Control) {
        if let Some(answer) = u32::try_from(number).ok().and_then(|number| self.state.lock().queries.remove(&number)) {
            let _cancelled = answer.send(frame);
        }
    }
}
