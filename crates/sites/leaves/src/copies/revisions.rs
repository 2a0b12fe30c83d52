//! The hub's list of the numbers that a bucket or an object store still has.

use sinew_access::{Operation, Target, Verb};
use sinew_replica::serve::{StoreClient, parse_patterns};
use sinew_uplink::message::Answer;
use sinew_wire::entry::Entries;
use sinew_wire::stream::{Rejection, StreamInfo, StreamKind};

use super::share::is_all;
use super::source::fetch;

/// An answer ends after this many pages, or once it has this many ranges.
const MAX_PAGES: usize = 256;
const MAX_RANGES: usize = 1_024;

pub(super) async fn list(store: &StoreClient, name: &str, topics: &[String], from: u64) -> Result<Answer, Rejection> {
    let source = store.copy_info(name, false).await?;
    if let Some(answer) = from_gaps(store, &source.stream, topics).await? {
        return Ok(answer);
    }

    let mut ranges: Vec<(u64, u64)> = Vec::new();
    let mut through = from.saturating_sub(1);
    for _ in 0..MAX_PAGES {
        let (page, mut entries) = fetch(store, &source, Some(topics), (through, false)).await?;
        for run in &page.runs {
            let own = entries.split_to(entries.len().min(run.bytes as usize));
            let last = run.first_seq + Entries::new(&own).count().saturating_sub(1) as u64;
            match ranges.last_mut() {
                Some((_, end)) if *end + 1 == run.first_seq => *end = last,
                _ => ranges.push((run.first_seq, last)),
            }
        }

        through = page.next.saturating_sub(1);
        if page.at_end || ranges.len() >= MAX_RANGES {
            break;
        }
    }
    Ok(Answer::Revisions(ranges, through))
}

/// Lists a whole object store without reading its chunks, if the leaf may read all of it and it has few gaps.
async fn from_gaps(store: &StoreClient, stream: &StreamInfo, topics: &[String]) -> Result<Option<Answer>, Rejection> {
    let name = &stream.config.name;
    let permissions = store.permit().permissions();
    let may_read =
        permissions.grants(Operation::Read, Target { topics: &parse_patterns(topics)?, ..Target::stream(name) });
    let has_denies = permissions.denied(Verb::Read).chain(permissions.denied(Verb::Subscribe)).next().is_some();
    if stream.config.kind == StreamKind::Bucket || !may_read || has_denies || !is_all(stream, topics)? {
        return Ok(None);
    }

    let details = store.details(name, true).await?;
    let (first, _) = details.first;
    let (last, _) = details.last;
    if details.messages + details.gaps.len() as u64 != (last + 1).saturating_sub(first) {
        return Ok(None);
    }

    let starts = [first].into_iter().chain(details.gaps.iter().map(|gap| gap + 1));
    let ends = details.gaps.iter().map(|gap| gap - 1).chain([last]);
    Ok(Some(Answer::Revisions(starts.zip(ends).filter(|(start, end)| start <= end).collect(), last)))
}
