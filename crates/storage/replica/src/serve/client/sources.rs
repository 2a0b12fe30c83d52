//! Prepares the sources of a stream, and asks how far they and other copies are.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use sinew_stream::{OPEN_PREFIXES, Route, Routes, parse_all};
use sinew_topic::{Pattern, covers};
use sinew_wire::codec;
use sinew_wire::stream::{CopyHealth, Feed, LEADER_WAIT, Rejection, Response, SourceState, StreamDetails, StreamInfo};

use super::requests::{StoreClient, unexpected};
use crate::serve::errand::{Errand, accepted};

impl StoreClient {
    /// Fills in the patterns that each source is allowed, given the topics of each origin. They cover what the source
    /// takes now, and what it may take later as far as the client has the permissions for that.
    pub fn allow_sources(&self, feed: &mut Feed, origins: &[Vec<String>]) -> Result<(), Rejection> {
        let routes = Routes::parse(feed)?;
        let everything: Vec<String> = [""].iter().chain(&OPEN_PREFIXES).map(|start| format!("{start}>")).collect();

        for ((source, route), topics) in feed.sources.iter_mut().zip(&routes.sources).zip(origins) {
            let mut allowed = taken(route, &everything)?;
            allowed
                .retain(|topics| self.caller.gate().may_source(&source.origin, topics, &routes.results(route, topics)));

            let mut needed = taken(route, topics)?;
            needed.retain(|needed| !allowed.iter().any(|allowed| covers(allowed, needed)));
            allowed.append(&mut needed);
            if allowed.is_empty() {
                // The declaration then fails with the permission that is missing.
                allowed.extend(route.mappings.iter().map(|mapping| mapping.pattern().clone()));
            }
            source.allowed = allowed.iter().map(Pattern::to_string).collect();
        }
        Ok(())
    }

    /// How far each source is, of a stream that the client has been shown.
    pub async fn source_states(&self, stream: &StreamDetails) -> Result<Vec<SourceState>, Rejection> {
        let ask = || async {
            let answer = self.caller.context.router.ask(Errand::Sources { stream_id: stream.id }, Bytes::new()).await;
            Ok((accepted(answer.response)?, answer.entries))
        };
        codec::decode(&self.repeat(Duration::ZERO, ask).await?.1).map_err(|_| unexpected())
    }

    /// How a stream is doing as a copy, if it is one.
    pub async fn copy_health(&self, name: &str) -> Result<Option<CopyHealth>, Rejection> {
        let ask = || async { Ok((self.caller.ask_health(name).await?, Bytes::new())) };
        match self.repeat(Duration::ZERO, ask).boxed().await?.0 {
            Response::CopyHealth(health) => Ok(health),
            _ => Err(unexpected()),
        }
    }

    /// Whether the readers of a stream may be out of date: without a leader, or on a copy that is stalled or far behind.
    pub async fn is_stale(&self, stream: &StreamInfo) -> bool {
        stream.is_stale || self.is_lagging(&stream.config.name).await
    }

    /// Whether a stream is a copy that is stalled or far behind, or may be one.
    pub async fn is_lagging(&self, name: &str) -> bool {
        match self.clone().with_patience(LEADER_WAIT).copy_health(name).await {
            Ok(health) => matches!(health, Some(CopyHealth { is_to_hub: false, problem: Some(_), .. })),
            Err(_unknown) => true,
        }
    }
}

/// The parts of these patterns that a source copies.
fn taken(route: &Route, patterns: &[String]) -> Result<Vec<Pattern>, Rejection> {
    let mut parts = Vec::new();
    for pattern in parse_all(patterns)? {
        parts.extend(route.mappings.iter().filter_map(|mapping| mapping.part_of(&pattern)));
    }
    Ok(parts)
}
