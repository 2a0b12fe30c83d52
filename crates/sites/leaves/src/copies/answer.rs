//! The hub's part: answers one request of a leaf, with the leaf's permissions.

use bytes::Bytes;
use sinew_replica::serve::{CopyStep, CopyTarget, StoreClient};
use sinew_uplink::message::{Answer, Ask};
use sinew_wire::stream::{Rejection, check_name};

use super::source::{fetch, read};

/// `leaf` has the names under which its positions may be stored, the current one first.
pub(crate) async fn answer(
    store: &StoreClient,
    leaf: &[String],
    stream: &str,
    ask: Ask,
    body: Bytes,
) -> Result<(Answer, Bytes), Rejection> {
    check_name(stream)?;
    match ask {
        Ask::Store(expected, page) => {
            let target = CopyTarget::Topics { source: leaf.iter().map(|leaf| format!("{leaf}/{stream}")).collect() };
            let step = CopyStep::Store { target, expected, next: page.next, runs: page.runs };
            Ok((Answer::Position(store.store_copy(step, body).await?.position), Bytes::new()))
        }
        Ask::Read { topics, position, messages } => {
            let (page, entries) = read(store, (stream, Some(&topics)), (position, messages)).await?;
            Ok((Answer::Page(page), entries))
        }
        Ask::Revisions(topics, from) => {
            let source = store.copy_info(stream, false).await?;
            let (page, _) = fetch(store, &source, Some(&topics), (from.saturating_sub(1), false)).await?;
            let mut ranges: Vec<(u64, u64)> = Vec::new();
            // In a bucket, each value is a run of its own.
            for seq in page.runs.iter().map(|run| run.first_seq) {
                match ranges.last_mut() {
                    Some((_, last)) if *last + 1 == seq => *last = seq,
                    _ => ranges.push((seq, seq)),
                }
            }
            Ok((Answer::Revisions(ranges, page.next.saturating_sub(1)), Bytes::new()))
        }
    }
}
