//! A stream with a mirror, sources or a transform returns with them. It is closed until it has their positions.

use anyhow::{Result, ensure};
use sinew_client::streams::{Rejection, StreamError};
use sinew_wire::stream::{ImportedState, Operation, StreamDefinition};

use super::plan::Plan;
use super::source::Source;
use crate::commands::streams::import::writer::{Writer, add_state, execute};

const NAME_IT: &str = "it has a mirror, sources or a transform; name it to import its messages without those";

/// Puts each stream after its origins.
pub(super) fn origins_first(mut sources: Vec<Source<'_>>) -> Vec<Source<'_>> {
    let mut sorted = Vec::new();
    while !sources.is_empty() {
        let waits = |copy: &Source<'_>| sources.iter().any(|other| copy.origins.contains(&Some(other.stream.id)));
        let next = sources.iter().position(|source| !waits(source)).unwrap_or(0);
        sorted.push(sources.remove(next));
    }
    sorted
}

/// Refuses to add the messages of a copy to a stream that may get them from its origins too.
pub(super) async fn check(plan: &Plan<'_>, is_named: bool, warn: impl Fn(String)) -> Result<()> {
    let Plan { client, source, target, .. } = plan;
    if source.feed.is_none() || plan.restores_feed() {
        return Ok(());
    }

    let imported = Writer::open(client, target, (source.archive.log(), source.stream.id)).await?.position;
    if imported.max(plan.shared) < source.stream.last.0 {
        ensure!(is_named, NAME_IT);
        warn("its mirror, sources or transform are not imported".to_owned());
    }
    Ok(())
}

/// Gives the sources their positions, and opens the stream.
pub(super) async fn resume(plan: &Plan<'_>, warn: impl Fn(String)) -> Result<()> {
    let Plan { client, source, target, .. } = plan;
    let fed = source.feed.as_ref().zip(source.stream.rules.clone()).filter(|_| plan.restores_feed());
    let Some((fed, rules)) = fed else { return Ok(()) };

    let mut positions = fed.positions.clone();
    for ((position, origin), declared) in positions.iter_mut().zip(&source.origins).zip(&fed.feed.sources) {
        if *position > 0 && !has_same_numbers(plan, *origin, *position).await? {
            warn(format!("{} is missing or has other numbers here, so it is copied from its start", declared.origin));
            *position = 0;
        }
    }
    add_state(client, target, ImportedState::Sources(positions)).await?;

    for topics in source.stream.config.topics.iter().filter(|topics| !target.config.topics.contains(topics)) {
        warn(format!("it no longer lists {topics}, so check who may read it"));
    }

    let definition = StreamDefinition { config: target.config.clone(), rules, exists: true, next_seq: 0 };
    Ok(execute(client, Operation::Define(Box::new(definition))).await?)
}

/// Whether a position in an origin means the same here. If in doubt, repeating messages is better than skipping them.
async fn has_same_numbers(plan: &Plan<'_>, origin: Option<u64>, position: u64) -> Result<bool> {
    let archive = plan.source.archive;
    let Some(info) = archive.state(|state| state.streams().find(|stream| Some(stream.id) == origin))? else {
        return Ok(false);
    };
    let there = Source::read(archive, &info.config.name)?;
    let here = match plan.client.stream_details(there.name()).await {
        Err(StreamError::Rejected(Rejection::NoSuchStream(_))) => return Ok(false),
        found => found?,
    };
    if here.last.0 < position || here.first.0 > position {
        return Ok(here.last.0 >= position);
    }

    // Either side may have replaced or removed some since.
    for from in [position, here.first.0] {
        if let Some(original) = there.messages(from, None).next().await?
            && let Some(copy) = plan.client.stream(there.name()).get(original.seq).await?
        {
            return Ok(original.equals(&copy) && original.label.publisher == copy.publisher());
        }
    }
    Ok(false)
}
