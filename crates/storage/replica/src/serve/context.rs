//! What sessions and callers have in common.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use sinew_core::Budget;
use sinew_pubsub::PubSub;
use sinew_wire::stream::CopyHealth;
use tokio_util::sync::CancellationToken;

use super::local::Local;
use super::route::Router;

/// Bytes of memory charged for each request in addition to its size.
pub(super) const REQUEST_OVERHEAD: usize = 2 << 10;

/// How long a session tries to finish its work after its connection has ended.
pub(super) const CLEANUP_TIME: Duration = Duration::from_secs(10);

/// What the sessions of a node share.
#[derive(Debug)]
pub(super) struct Context {
    pub(super) router: Router,
    pub(super) local: Arc<Local>,
    pub(super) pubsub: PubSub,
    pub(super) budget: Arc<Budget>,
    pub(super) stopped: CancellationToken,
    pub(super) uplink: OnceLock<AskUplink>,
}

/// Finds the backlog and the problem of the copy with this name.
pub struct AskUplink(pub Box<dyn Fn(String) -> BoxFuture<'static, CopyHealth> + Send + Sync>);

impl fmt::Debug for AskUplink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AskUplink")
    }
}
