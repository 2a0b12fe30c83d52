//! The hub's part: answers one request of a leaf, with the leaf's permissions.

use bytes::Bytes;
use sinew_replica::serve::{CopyPage, CopyStep, CopyTarget, StoreClient, take_large};
use sinew_uplink::message::{Answer, Ask, Follow, FollowOptions, Page};
use sinew_wire::MAX_PAYLOAD;
use sinew_wire::stream::{Place, Position, Rejection, check_name};

use super::follow::follow;
use super::revisions;
use super::source::Read;

/// What a hub calls a leaf.
#[derive(Debug)]
pub(crate) struct LeafNames {
    /// Its login, which outlasts its keys. Without one, its key.
    pub(crate) own: String,
    /// Those under which the positions of its copies to the hub may be stored, the current one first.
    pub(crate) stored: Vec<String>,
}

/// `limit` is for a page.
pub(crate) async fn answer(
    store: &StoreClient,
    leaf: &LeafNames,
    stream: &str,
    ask: Ask,
    body: Bytes,
    limit: Option<usize>,
) -> Result<(Answer, Bytes), Rejection> {
    check_name(stream)?;

    let target = CopyTarget::Topics { source: leaf.stored.iter().map(|leaf| format!("{leaf}/{stream}")).collect() };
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
        Ask::Follow(asked) => {
            follow(store, &leaf.own, stream, (&asked, FollowOptions::default()), limit).await.map(followed)
        }
        Ask::FollowWith(asked, options) => {
            follow(store, &leaf.own, stream, (&asked, options), limit).await.map(followed)
        }
        // A leaf of 0.1.2 uses these two.
        Ask::Store(expected, page) => {
            let step = CopyStep::Store { target, expected, next: page.next, runs: page.runs };
            Ok((Answer::Position(store.store_copy(step, body).await?.position), Bytes::new()))
        }
        Ask::Read { topics, position, messages } => {
            let asked = Follow { topics, held: position.into(), messages, ..Follow::default() };
            let found = follow(store, &leaf.own, stream, (&asked, FollowOptions::default()), limit).await?;
            let ((mut page, _, mut entries), _) = found.expect("the request is not partial");
            for run in take_large(&mut page.runs, &mut entries, MAX_PAYLOAD, |run| run.bytes) {
                tracing::warn!(
                    leaf = leaf.own,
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

fn followed(found: Option<(Read, Option<u64>)>) -> (Answer, Bytes) {
    let Some(((page @ Page { seen, .. }, epoch, entries), passed)) = found else {
        return (Answer::Unknown, Bytes::new());
    };
    match passed {
        Some(passed) => (Answer::Repeated(page, epoch, seen, passed), entries),
        None => (Answer::Followed(page, epoch, seen), entries),
    }
}
