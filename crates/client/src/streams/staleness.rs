//! Finds out whether a reader's replica still follows the leader.

use std::sync::Arc;
use std::time::Duration;

use sinew_wire::stream::{List, Rejection, Request};
use tokio_util::task::AbortOnDropHandle;

use super::error::StreamError;
use super::manage::LEADER_WAIT;
use crate::state::Shared;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Starts a task that ends when `is_stale` no longer holds. A fetch cannot tell a quiet stream from a replica that is
/// cut off, so the task sends a read that the leader has to confirm.
pub(super) fn next_change(shared: &Arc<Shared>, stream: &str, is_stale: bool) -> AbortOnDropHandle<()> {
    let (client, request) =
        (Arc::clone(shared), Request::List(List { name: Some(stream.to_owned()), ..List::default() }));
    shared.clock.spawn(async move {
        loop {
            if !is_stale {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            match client.ask_within(&request, LEADER_WAIT).await {
                Ok(_) if is_stale => return,
                Err(StreamError::Rejected(Rejection::Unavailable(_))) if !is_stale => return,
                Ok(_) | Err(StreamError::Rejected(Rejection::Unavailable(_))) => {}
                // The reader's fetch reports other errors.
                Err(_) => tokio::time::sleep(CHECK_INTERVAL).await,
            }
        }
    })
}
