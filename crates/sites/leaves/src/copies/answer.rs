//! The hub's part: answers one request of a leaf, with the leaf's permissions.

use bytes::Bytes;
use sinew_replica::serve::{Caller, CopyStep, CopyTarget};
use sinew_uplink::message::{Answer, Ask};
use sinew_wire::stream::{Rejection, Response, check_name};

use super::source::{fetch, info, interrupted, read};

/// `leaf` has the names under which its positions may be stored, the current one first.
pub(crate) async fn answer(
    caller: &Caller,
    leaf: &[String],
    stream: &str,
    ask: Ask,
    body: Bytes,
) -> Result<(Answer, Bytes), Rejection> {
    check_name(stream)?;
    match ask {
        Ask::Store(expected, page) => {
            let target = CopyTarget::Topics { source: leaf.iter().map(|leaf| format!("{leaf}/{stream}")).collect() };
            match caller.copy(CopyStep::Store { target, expected, next: page.next, runs: page.runs }, body).await? {
                Response::Copied(copied) => Ok((Answer::Position(copied.position), Bytes::new())),
                _ => Err(interrupted()),
            }
        }
        Ask::Read { topics, position, messages } => {
            let (page, entries) = read(caller, (stream, Some(&topics)), (position, messages)).await?;
            Ok((Answer::Page(page), entries))
        }
        Ask::Revisions(topics, from) => {
            let source = info(caller, stream, false).await?;
            let (page, _) = fetch(caller, &source, Some(&topics), (from.saturating_sub(1), false)).await?;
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
