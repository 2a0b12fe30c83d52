//! The hub's part of a copy that goes down: reads the next page, and remembers how far the leaf has come.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use sinew_replica::serve::{CopyStep, StoreClient, parse_patterns};
use sinew_topic::overlaps;
use sinew_uplink::message::{Follow, FollowOptions};
use sinew_wire::stream::Rejection;

use super::source::{Read, look_up, read};

/// The pause after the log has not taken a leaf's position.
const RETRY: Duration = Duration::from_secs(1);

/// `None` if it takes the receipts which the leaf has left out. If the leaf asks, and once had more than it has now, the
/// page comes with the last number that it had.
pub(super) async fn follow(
    store: &StoreClient,
    leaf: &str,
    name: &str,
    (asked, options): (&Follow, FollowOptions),
    limit: Option<usize>,
) -> Result<Option<(Read, Option<u64>)>, Rejection> {
    let Follow { topics, held, .. } = asked;
    let mut source = look_up(store, name, true).await?;
    if source.resume_from_hub(held, asked.starts_empty).is_restart {
        // It may be only this replica that lacks the copied messages.
        source = look_up(store, name, false).await?;
    }

    let wanted = parse_patterns(topics)?;
    let stored = parse_patterns(&source.info.stream.config.topics)?;
    let may_grow = wanted.iter().any(|wanted| stored.iter().any(|stored| overlaps(wanted, stored)));

    let resume = source.resume_from_hub(held, asked.starts_empty);
    if resume.is_restart && asked.is_partial {
        return Ok(None);
    }

    if resume.is_restart && source.is_overtaken(held) {
        store.trim_copy(CopyStep::EndEpoch(name.to_owned())).await?;
    }

    let seq = held.place.map_or(0, |_| resume.after);
    let step = CopyStep::Pass { stream: name.to_owned(), stream_id: source.info.stream.id, leaf: leaf.to_owned(), seq };

    // Only a copy with a position can tell what it misses.
    let at_once = asked.at_once || resume.is_restart || held.place.is_none() || !may_grow;
    // The page does not wait for the write. If it comes first, the next request brings a later position.
    let (page, epoch, entries) = tokio::select! {
        biased;
        never = remember(store, &step) => match never {},
        found = read(store, &mut source, Some((asked, options)), resume, at_once, limit) => found?,
    };

    // The leaf's topics may be former ones, whose messages it gets first.
    if !may_grow && page.runs.is_empty() {
        return Err(Rejection::Invalid(format!("{name} stores nothing that matches {}", topics.join(" "))));
    }

    // After the read, because the page may be from an import that is still running.
    let passed = match options.asks_for_passed && !page.runs.is_empty() {
        // Repeating a value does no harm, so a hub without a leader still serves these.
        true if asked.starts_empty => pass(store, &step).await.ok(),
        true => Some(pass(store, &step).await?),
        false => None,
    };
    Ok(Some(((page, epoch, entries), passed.filter(|passed| *passed > resume.after))))
}

/// Returns the highest number that the leaf has ever had or an import has brought back.
async fn pass(store: &StoreClient, step: &CopyStep) -> Result<u64, Rejection> {
    let copied = store.store_copy(step.clone(), Bytes::new()).await?;
    Ok(copied.position.map_or(0, |position| position.seq))
}

async fn remember(store: &StoreClient, step: &CopyStep) -> Infallible {
    while let Err(rejection) = pass(store, step).await {
        tracing::debug!(%rejection, "the position of a leaf is not stored yet");
        tokio::time::sleep(RETRY).await;
    }
    std::future::pending().await
}
