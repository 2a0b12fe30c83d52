//! The store, for the client of a request.

use std::time::Duration;

use sinew_replica::serve::StoreClient;
use sinew_wire::stream::Rejection;

use crate::session::ClientSession;

/// Longer than an election, or creating the log, may take.
const DEADLINE: Duration = Duration::from_secs(15);

pub(super) fn open(session: &ClientSession) -> Result<StoreClient, Rejection> {
    let streams = session.context().gateway.services().streams.ok_or(Rejection::NoLog)?;
    Ok(StoreClient::new(streams.caller(session.peer(), session.permit().clone()), DEADLINE))
}
