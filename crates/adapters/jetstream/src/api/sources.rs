//! Declares and describes the sources of a stream.

use std::time::Duration;

use serde_json::Value;
use sinew_topic::OBJECT_PREFIX;
use sinew_wire::stream::{Feed, Rejection, SourceState, StreamDetails};

use super::call::Call;
use crate::format::names::{self, BUCKET_PREFIX};
use crate::format::source::StreamSource;
use crate::format::stream::StreamConfig;
use crate::format::time;

/// The feed of a stream, with the patterns that the client's permissions are checked for.
pub(super) async fn feed(call: &Call<'_>, config: &StreamConfig) -> Result<Feed, Rejection> {
    let mut feed = config.feed();
    let mut origins = Vec::new();
    for source in &feed.sources {
        origins.push(match call.log.stream(&source.origin).await {
            Err(Rejection::NoSuchStream(_)) => likely_topics(&source.origin).into_iter().collect(),
            origin => origin?.config.topics,
        });
    }

    call.log.store.allow_sources(&mut feed, &origins)?;
    Ok(feed)
}

/// The topics of a bucket or an object store that does not exist yet.
fn likely_topics(alias: &str) -> Option<String> {
    let keys = alias.strip_prefix(BUCKET_PREFIX).map(|bucket| format!("$kv.{bucket}.>"));
    keys.or_else(|| alias.strip_prefix("OBJ_").map(|store| format!("{OBJECT_PREFIX}{store}.>")))
}

/// Adds to the description of a stream how far its mirror or its sources are.
pub(super) async fn add_progress(call: &Call<'_>, info: &mut Value) -> Result<(), Rejection> {
    let config = &info["config"];
    if config["mirror"].is_null() && config["sources"].is_null() {
        return Ok(());
    }

    let stream = match call.log.stream(config["name"].as_str().unwrap_or_default()).await {
        Err(Rejection::NoSuchStream(_)) => return Ok(()),
        found => found?,
    };
    let states = call.log.store.source_states(&stream).await?;

    let config = StreamConfig::of(&stream);

    // The last message says nothing about one source if it may have come another way.
    let has_one_way_in = states.len() == 1 && config.subjects.is_empty();
    let quiet = since(stream.created_ms.max(if has_one_way_in { stream.last.1 } else { 0 }));

    match config.mirror.as_ref().zip(states.first()) {
        Some((mirror, state)) => info["mirror"] = mirror.describe(state, quiet, true),
        None => {
            info["sources"] =
                config.sources.iter().zip(&states).map(|(source, state)| source.describe(state, quiet, false)).collect()
        }
    }
    Ok(())
}

/// Describes the hub's stream as the source of a leaf's copy, so that the tools of NATS can watch it.
pub(super) async fn add_hub(call: &Call<'_>, stream: &StreamDetails, info: &mut Value) -> Result<(), Rejection> {
    if StreamConfig::is_declared(stream) {
        return Ok(());
    }

    let health = call.log.store.copy_health(&stream.config.name).await?;
    if let Some(health) = health.filter(|health| !health.is_to_hub) {
        let state = SourceState { lag: health.backlog, missed: 0, problem: health.problem };
        let quiet = since(stream.created_ms.max(stream.last.1));
        info["sources"] = vec![StreamSource::named(names::alias(stream)).describe(&state, quiet, false)].into();
    }
    Ok(())
}

fn since(date_ms: u64) -> Duration {
    Duration::from_millis(time::now_ms().saturating_sub(date_ms))
}
