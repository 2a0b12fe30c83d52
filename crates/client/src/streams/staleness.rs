//! Finds out whether a reader's replica still follows the leader, and a copy its origin.

use std::sync::Arc;
use std::time::Duration;

use sinew_wire::Cause;
use sinew_wire::stream::{CopyHealth, LEADER_WAIT, Rejection, Request, Response};
use tokio_util::task::AbortOnDropHandle;

use super::error::StreamError;
use crate::state::Shared;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// While a copy is known to be stale.
const COPY_INTERVAL: Duration = Duration::from_secs(1);

/// Starts a task that ends when `is_stale` no longer holds. A fetch cannot tell a quiet stream from a replica that is
/// cut off, so the task sends a read that the leader has to confirm.
pub(super) fn next_change(shared: &Arc<Shared>, stream: &str, is_stale: bool) -> AbortOnDropHandle<()> {
    let client = Arc::clone(shared);
    let question = Request::CopyHealth(stream.to_owned());
    shared.clock.spawn(async move {
        loop {
            if !is_stale {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            match client.ask_within(&question, LEADER_WAIT).await {
                Ok((Response::CopyHealth(Some(CopyHealth { is_to_hub: false, problem: Some(_), .. })), _)) => {
                    if !is_stale {
                        return;
                    }
                    tokio::time::sleep(COPY_INTERVAL).await;
                }
                Ok(_) if is_stale => return,
                // The answer waits behind a page, which says nothing about the leader.
                Err(StreamError::Rejected(rejection)) if rejection.cause() == Some(Cause::SlowLink) => {}
                Err(StreamError::Rejected(Rejection::Unavailable(_))) if !is_stale => return,
                Ok(_) | Err(StreamError::Rejected(Rejection::Unavailable(_))) => {}
                // The reader's fetch reports other errors.
                Err(_) => tokio::time::sleep(CHECK_INTERVAL).await,
            }
        }
    })
}

/// Asks once whether a stream is a copy that is out of date, and warns if so. The read itself reports any failure.
pub(super) async fn check_copy(client: &Shared, stream: &str) -> bool {
    let request = Request::CopyHealth(stream.to_owned());
    let Ok((Response::CopyHealth(Some(health)), _)) = client.ask_within(&request, LEADER_WAIT).await else {
        return false;
    };
    let CopyHealth { is_to_hub: false, problem: Some(problem), .. } = health else { return false };

    client.state.lock().streams.stale_reads += 1;
    tracing::warn!(target: "sinew_client::stale", stream, problem, "a copy lags, so a result may be out of date");
    true
}
