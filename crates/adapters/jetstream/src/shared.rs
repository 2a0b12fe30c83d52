//! What the connections of a node share.

use std::sync::Arc;

use sinew_core::Budget;
use sinew_observe::Counter;
use sinew_pubsub::PubSub;
use tokio_util::sync::CancellationToken;

use crate::deliver::{Bindings, Consumers};

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) pubsub: PubSub,
    pub(crate) consumers: Arc<Consumers>,
    pub(crate) bindings: Bindings,
    pub(crate) requests: Counter,
    pub(crate) errors: Counter,
    pub(crate) withheld: Counter,
    /// The part of the node's queue memory that uncommitted batches may take.
    pub(crate) staged: Arc<Budget>,
    /// Cancelled when the drain of the node starts.
    pub(crate) draining: CancellationToken,
}
