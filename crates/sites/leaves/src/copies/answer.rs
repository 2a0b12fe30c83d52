//! The hub's part: answers one request of a leaf, with the leaf's permissions.

use bytes::Bytes;
use sinew_replica::serve::{CopyPage, CopyStep, CopyTarget, StoreClient, take_large};
use sinew_uplink::message::{Answer, Ask, Follow, Page};
use sinew_wire::MAX_PAYLOAD;
use sinew_wire::stream::{Place, Position, Rejection, check_name};

use super::revisions;
use super::source::follow;

/// `leaf` has the names under which its positions may be stored, the current one first. `limit` is for a page.
pub(crate) async fn answer(
    store: &StoreClient,
    leaf: &[String],
    stream: &str,
    ask: Ask,
    body: Bytes,
    limit: Option<usize>,
) -> Result<(Answer, Bytes), Rejection> {
    check_name(stream)?;

    let target = CopyTarget::Topics { source: leaf.iter().map(|leaf| format!("{leaf}/{stream}")).collect() };
    match ask {
        Ask::Held(since) => {
            let held = match (store.held(target.clone()).await?, since) {
                (Some(held), Some(position)) => held.since(position),
                (Some(held), None) => held,
                (None, _) => {
                    let step = CopyStep::Store { target, expected: None, next: Position::default(), runs: Vec::new() };
                    store.store_copy(step, Bytes::new()).await?.position.into()
                }
            };
            Ok((Answer::Held(held), Bytes::new()))
        }
        Ask::Put { expected, page, epoch, missed, dates } => {
            let next = Place { position: page.next, epoch };
            let page = CopyPage { target, expected, next, runs: page.runs, missed: Some(missed), seen: None };
            Ok((Answer::Place(store.receive_copy(page, &dates, body).await?), Bytes::new()))
        }
        Ask::Follow(asked) => Ok(match follow(store, stream, &asked, limit).await? {
            Some((page @ Page { seen, .. }, epoch, entries)) => (Answer::Followed(page, epoch, seen), entries),
            None => (Answer::Unknown, Bytes::new()),
        }),
        // A leaf of 0.1.2 uses these two.
        Ask::Store(expected, page) => {
            let step = CopyStep::Store { target, expected, next: page.next, runs: page.runs };
            Ok((Answer::Position(store.store_copy(step, body).await?.position), Bytes::new()))
        }
        Ask::Read { topics, position, messages } => {
            let asked = Follow { topics, held: position.into(), messages, ..Follow::default() };
            let (mut page, _, mut entries) =
                follow(store, stream, &asked, limit).await?.expect("the request is not partial");
            for run in take_large(&mut page.runs, &mut entries, MAX_PAYLOAD, |run| run.bytes) {
                tracing::warn!(
                    leaf = leaf.first(),
                    stream,
                    seq = run.first_seq,
                    "a leaf of 0.1.2 misses a message above 1 MiB"
                );
                page.missed += u64::from(run.messages);
            }
            Ok((Answer::Page(page), entries))
        }
        Ask::Revisions(topics, from) => Ok((revisions::list(store, stream, &topics, from).await?, Bytes::new())),
    }
}
