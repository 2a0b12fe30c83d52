//! The hub's part: answers one request of a leaf, with the leaf's permissions.

use bytes::Bytes;
use sinew_replica::serve::{CopyPage, CopyTarget, StoreClient};
use sinew_uplink::message::{Answer, Ask, Page};
use sinew_wire::stream::{Place, Rejection, check_name};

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
            let mut held = store.held(target).await?;
            if let Some(position) = since {
                held = held.since(position);
            }
            Ok((Answer::Held(held), Bytes::new()))
        }
        Ask::Put { expected, page, epoch, missed, dates } => {
            let next = Place { position: page.next, epoch };
            let page = CopyPage { target, expected, next, runs: page.runs, missed: Some(missed), seen: None };
            Ok((Answer::Place(store.receive_copy(page, &dates, body).await?), Bytes::new()))
        }
        Ask::Follow(asked, options) => follow(store, &leaf.own, stream, (&asked, options), limit).await.map(followed),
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
