//! A node without the feature `leaves`. It says so to whoever needs them, and does not open the file of the roster.

#![expect(clippy::unused_async, reason = "the signatures are those of the module with the feature")]

use std::sync::Arc;
use std::time::Duration;

use sinew_core::Budget;
use sinew_observe::{Readings, Route, RouteError};
use sinew_peers::{Gateway, OnLeaf};
use sinew_replica::serve::{AskUplink, Streams};
use sinew_wire::Refusal;
use sinew_wire::stream::CopyHealth;

use crate::protocols::Protocols;
use crate::{Invalid, Settings};

const MISSING: &str = "this node was built without the feature leaves of sinew-node";

#[derive(Debug)]
pub(crate) struct Leaves;

pub(crate) fn start(
    _: &Settings,
    _: &Gateway,
    streams: &Streams,
    _: &Arc<Budget>,
    _: &Protocols,
) -> Result<Arc<Leaves>, Invalid> {
    // Another node of the realm may hold an uplink. Without an answer, a reader would take a stale copy for current.
    streams.set_uplink(AskUplink(Box::new(|_| {
        let problem = Some(format!("its state is unknown: {MISSING}"));
        Box::pin(async { CopyHealth { problem, ..CopyHealth::default() } })
    })));
    Ok(Arc::new(Leaves))
}

/// An empty list would deny the links of the realm's other nodes.
pub(crate) fn route(_: &Arc<Leaves>) -> Route {
    Route::with_query("/api/v1/uplinks", |_| Err(RouteError::Unavailable(MISSING.to_owned())))
}

impl Leaves {
    pub(crate) fn on_leaf(&self) -> OnLeaf {
        Arc::new(|greeting, entry| {
            tokio::spawn(async move {
                greeting.refuse(Refusal::Denied(MISSING.to_owned())).await;
                // Until here the leaf counts as a client, which bounds the number of these tasks.
                drop(entry);
            });
        })
    }

    pub(crate) fn export(&self, _: &Readings) {}

    pub(crate) async fn declared(&self) {}

    pub(crate) async fn hand_over(&self, _: Duration) {}

    pub(crate) async fn drain(&self, _: Duration) -> bool {
        true
    }

    pub(crate) fn stop(&self) {}
}
