//! Declares and describes the sources of a stream.

use serde_json::Value;
use sinew_topic::OBJECT_PREFIX;
use sinew_wire::stream::{Feed, Rejection};

use super::call::Call;
use crate::format::names::BUCKET_PREFIX;
use crate::format::stream::StreamConfig;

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
    match config.mirror.as_ref().zip(states.first()) {
        Some((mirror, state)) => info["mirror"] = mirror.describe(state, true),
        None => {
            info["sources"] =
                config.sources.iter().zip(&states).map(|(source, state)| source.describe(state, false)).collect()
        }
    }
    Ok(())
}
