//! Removes the chunks that no object refers to. An upload leaves them if it is killed, or loses a race for its name.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use sinew_stream::{Item, ObjectStore, Outcome, Selection};
use sinew_wire::entry::Entries;
use sinew_wire::stream::{Operation, Page, Rejection, Response};
use tokio::task::yield_now;
use tokio::time::sleep;
use tracing::{info, warn};

use super::errand::accepted;
use super::local::Local;
use crate::error::LogError;

const INTERVAL: Duration = Duration::from_secs(3_600);
/// A client that renames an object may remove one description before it writes the other.
const SECOND_LOOK: Duration = Duration::from_secs(2);
/// The descriptions are read once for this many uploads.
const MAX_UPLOADS: usize = 65_536;

#[derive(Deserialize)]
struct Description {
    /// The id of its upload. A link may lack it.
    nuid: Option<String>,
    deleted: Option<bool>,
}

/// Looks at all object stores when this node begins to lead, and then at intervals.
pub(super) async fn run(local: Arc<Local>) {
    let mut view = local.view.clone();
    while view.wait_for(|view| view.leading).await.is_ok() {
        let stores = local.checked(|state| Ok(state.object_stores())).unwrap_or_default();
        for store in stores {
            if let Err(cause) = sweep(&local, &store).await {
                warn!(stream = store.name, %cause, "cannot look for chunks without an object; trying again in an hour");
            }
        }
        sleep(INTERVAL).await;
    }
}

async fn sweep(local: &Local, store: &ObjectStore) -> Result<(), Rejection> {
    let mut after = String::new();
    loop {
        let mut uploads = ended_uploads(local, store, &mut after).await?;
        if uploads.is_empty() {
            return Ok(());
        }

        drop_described(local, store, &mut uploads).await?;
        if !uploads.is_empty() {
            sleep(SECOND_LOOK).await;
            local.log.read_index().await?;
            drop_described(local, store, &mut uploads).await?;
        }
        for upload in uploads {
            remove(local, store, &upload).await?;
        }
    }
}

async fn ended_uploads(local: &Local, store: &ObjectStore, after: &mut String) -> Result<BTreeSet<String>, Rejection> {
    let mut uploads = BTreeSet::new();
    while uploads.len() < MAX_UPLOADS
        && let Some(upload) = local.checked(|state| Ok(state.upload_after(store, after)))?
    {
        after.clone_from(&upload);
        if local.checked(|state| Ok(state.end_of_upload(store, &upload)))?.is_some() {
            uploads.insert(upload);
        }
        yield_now().await;
    }
    Ok(uploads)
}

/// Fails if a description cannot be read, because it may refer to any upload.
async fn drop_described(local: &Local, store: &ObjectStore, uploads: &mut BTreeSet<String>) -> Result<(), Rejection> {
    let mut from = Some(0);
    while let Some(seq) = from {
        let (pieces, next) = local.checked(|state| state.descriptions(store, seq))?;
        let answer = local.load(Selection::new(pieces, Page::default())).await?;
        if !matches!(answer.response, Response::Page(Page { missed: 0, .. })) {
            return Err(LogError::Removed.into());
        }

        for (_, entry) in Entries::new(&answer.entries) {
            let description: Description = serde_json::from_slice(entry.payload)
                .map_err(|error| Rejection::Invalid(format!("an object has an invalid description: {error}")))?;
            if let Some(upload) = description.nuid.filter(|_| description.deleted != Some(true)) {
                uploads.remove(&upload);
            }
        }
        from = next;
        yield_now().await;
    }
    Ok(())
}

async fn remove(local: &Local, store: &ObjectStore, upload: &str) -> Result<(), Rejection> {
    while let Some(last) = local.checked(|state| Ok(state.end_of_upload(store, upload)))? {
        let item = Item::Unnumbered(local.log.node(), Operation::Purge(store.purge(upload, last)));
        let Ok(Outcome::Response(response)) = local.propose(&item, &[])?.await else {
            return Err(LogError::NotLeader.into());
        };

        let Response::Purged { messages: chunks @ 1.., .. } = accepted(response)? else { break };
        info!(stream = store.name, upload, chunks, "removed chunks that no object refers to");
    }
    Ok(())
}
