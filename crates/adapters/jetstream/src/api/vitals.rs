//! Adds the fields to descriptions that only monitoring reads: `cluster` and `last_active`.

use serde_json::{Value, json};
use sinew_replica::{ReplicaStatus, Status};

use crate::format::subject::Endpoint;
use crate::format::time;
use crate::log::Log;

/// Under load a healthy replica is always a few batches behind.
const CURRENT_WITHIN: u64 = 64;

pub(super) async fn add_to_answer(log: &Log, endpoint: Endpoint<'_>, answer: &mut Value) {
    let (stream, rows) = match endpoint {
        Endpoint::StreamInfo(_) | Endpoint::CreateStream(_) | Endpoint::UpdateStream(_) => {
            (None, std::slice::from_mut(answer))
        }
        Endpoint::Streams { names_only: false } => (None, rows(answer, "streams")),
        Endpoint::CreateConsumer(new) => (Some(new.stream), std::slice::from_mut(answer)),
        Endpoint::ConsumerInfo(stream, _) => (Some(stream), std::slice::from_mut(answer)),
        Endpoint::Consumers { stream, names_only: false } => (Some(stream), rows(answer, "consumers")),
        _ => return,
    };
    if rows.is_empty() {
        return;
    }

    let stream = stream.and_then(|alias| Some(log.catalog.current().named(alias)?.row.name.clone()));
    let consumers = rows.iter().filter_map(|row| row["name"].as_str().map(str::to_owned)).collect();
    let Some(vitals) = log.store.caller().vitals(stream.unwrap_or_default(), consumers).await else { return };

    let cluster = cluster(&vitals.log);
    rows.iter_mut().for_each(|row| row["cluster"] = cluster.clone());
    for (row, activity) in rows.iter_mut().zip(vitals.consumers) {
        for (field, ms) in [("delivered", activity.delivered_ms), ("ack_floor", activity.acknowledged_ms)] {
            if ms > 0 {
                row[field]["last_active"] = time::text(ms).into();
            }
        }
    }
}

pub(super) fn rows<'a>(answer: &'a mut Value, field: &str) -> &'a mut [Value] {
    answer[field].as_array_mut().map(Vec::as_mut_slice).unwrap_or_default()
}

/// All streams and consumers have the voters of the one log.
fn cluster(log: &Status) -> Value {
    let describe = |replica: &ReplicaStatus| {
        json!({
            "name": replica.name,
            "current": replica.up && !replica.stalled && replica.behind <= CURRENT_WITHIN,
            "offline": !replica.up,
            "active": 0,
            "lag": replica.behind,
        })
    };
    let followers: Vec<_> = log.replicas.iter().filter(|replica| replica.role == "follower").map(describe).collect();

    let mut cluster = json!({ "leader": log.leader.as_deref().unwrap_or_default() });
    if !followers.is_empty() {
        cluster["name"] = "sinew".into();
        cluster["replicas"] = followers.into();
    }
    cluster
}
