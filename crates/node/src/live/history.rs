use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use sinew_connection::clock;
use sinew_live::MAX_NODES;
use sinew_live::history::RealmHistory;
use sinew_observe::{View, wall_clock_ms};
use sinew_topic::Pattern;
use sinew_wire::live::History;
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::handles::Handles;

/// How long to wait for the other nodes.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The response of `/api/v1/history`.
pub(crate) fn history_view(handles: &Arc<Handles>) -> View {
    let handles = Arc::clone(handles);
    Arc::new(move || Handle::current().block_on(collect_history(&handles)))
}

/// Subscribing to the history topic makes every node publish its history.
async fn collect_history(handles: &Handles) -> Value {
    let peers = handles.realm.others.iter().flat_map(|others| others.mesh.peers());
    let mut missing: HashSet<_> = peers.map(|peer| peer.info.peer).chain([handles.node]).collect();
    let (mut sum, wall_ms) = (RealmHistory::default(), wall_clock_ms());
    let pattern = Pattern::parse(History::TOPIC).expect("a valid pattern");
    let mut tap = handles.pubsub.tap(pattern, MAX_NODES, clock::now());
    let collect = async {
        while !missing.is_empty() {
            tap.ready().await;
            tap.take(clock::now(), |report| {
                if let Ok(history) = History::decode(&report.payload)
                    && missing.remove(&report.from)
                {
                    sum.add(&history);
                }
            });
            // Lets the timeout fire even if reports never stop.
            tokio::task::yield_now().await;
        }
    };
    let _timed_out = timeout(TIMEOUT, collect).await;
    let missing: Vec<_> = missing.iter().map(ToString::to_string).collect();
    json!({ "step_seconds": History::STEP_SECS, "points": sum.points(wall_ms), "missing": missing })
}
