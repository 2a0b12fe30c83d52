//! Gives the copy of a server's stream its settings, with its mirror, sources and transform.

use anyhow::{Context, Result};
use sinew_client::Client;
use sinew_client::streams::{Rejection, StreamError};
use sinew_jetstream::format::names;
use sinew_jetstream::format::stream::StreamConfig;
use sinew_replica::serve::{OPEN_PREFIXES, Routes, parse_patterns};
use sinew_wire::stream::{Feed, Operation, Retention, StreamDefinition, StreamDetails};

use super::writer::execute;

/// The stream that NATS clients know by this name.
pub(super) async fn find(client: &Client, alias: &str) -> Result<Option<StreamDetails>, StreamError> {
    for name in names::candidates(alias) {
        match client.stream_details(&name).await {
            Ok(stream) if names::alias(&stream) == alias => return Ok(Some(stream)),
            Ok(_) | Err(StreamError::Rejected(Rejection::NoSuchStream(_) | Rejection::NoLog)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Like [`find`], for the origin of a mirror or a source.
pub(super) async fn find_origin(client: &Client, alias: &str) -> Result<StreamDetails> {
    find(client, alias).await?.with_context(|| format!("it copies {alias}: import that first, or name both"))
}

/// Creates or changes the stream. With `next_seq` its import ends.
pub(super) async fn define(
    client: &Client,
    config: &StreamConfig,
    name: &str,
    old: Option<&StreamDetails>,
    next_seq: Option<u64>,
) -> Result<StreamDetails> {
    let feed = config.feed();
    let is_declared = feed != Feed::default() || old.is_some_and(StreamConfig::is_declared);
    let mut definition =
        if is_declared { config.declaration(name, old.is_some()) } else { config.definition(name, old.is_some()) };

    definition.next_seq = next_seq.unwrap_or(0);
    if next_seq.is_none() {
        // Until the end the copy may hold messages that the source has removed, and has no consumers.
        definition.config.keep_count = None;
        definition.config.keep_bytes = None;
        definition.rules.importing = true;
        definition.rules.retention = Retention::Limits;
        definition.rules.sealed = false;
    }

    if is_declared {
        declare(client, definition, feed).await?;
    } else {
        execute(client, Operation::Define(Box::new(definition))).await?;
    }
    Ok(client.stream_details(name).await?)
}

/// Allows each source whatever its origin may get later. If the login may not do that, only what it has now.
async fn declare(client: &Client, definition: StreamDefinition, feed: Feed) -> Result<()> {
    let everything: Vec<_> = [""].iter().chain(&OPEN_PREFIXES).map(|start| format!("{start}>")).collect();
    let mut topics = vec![everything; feed.sources.len()];
    match execute(client, declaration(&definition, &feed, &topics)?).await {
        Err(StreamError::Rejected(Rejection::Denied(_))) => {}
        result => return Ok(result?),
    }

    for (source, topics) in feed.sources.iter().zip(&mut topics) {
        if let Some(origin) = find(client, &source.origin).await? {
            *topics = origin.config.topics;
        }
    }
    Ok(execute(client, declaration(&definition, &feed, &topics)?).await?)
}

fn declaration(definition: &StreamDefinition, feed: &Feed, topics: &[Vec<String>]) -> Result<Operation, Rejection> {
    let routes = Routes::parse(feed)?;
    let mut feed = feed.clone();
    for ((source, route), topics) in feed.sources.iter_mut().zip(&routes.sources).zip(topics) {
        for pattern in parse_patterns(topics)? {
            let parts = route.mappings.iter().filter_map(|mapping| mapping.part_of(&pattern));
            source.allowed.extend(parts.map(|part| part.to_string()));
        }
    }
    Ok(Operation::Declare(Box::new(definition.clone()), Box::new(feed)))
}
