//! Clients that compete for a few keys, as for locks. Each value names the revision that it has replaced.

use sinew_wire::entry::Entry;
use sinew_wire::stream::{Append, Rejection};

use super::client::Client;
use crate::serve::AppendError;

pub(super) const BUCKET: &str = "keys";

pub(super) async fn update(client: &Client) -> Result<(), Rejection> {
    let store = client.node.store();
    let key = client.dice.number(0..3);
    let topic = format!("$kv.{BUCKET}.{key}");

    let known = client.history().revision(key);
    let value = store.get(&topic).await?;
    let revision = value.as_ref().map_or(0, |value| value.seq);
    if revision < known {
        let machine = client.node.machine;
        client.history().violate(format!("keys: n{machine} has read revision {revision} of key {key} after {known}"));
    }
    if let Some(value) = value {
        client.history().note_revision(key, revision, client.number_in(&value.payload));
    }

    let append = Append { topic, if_revision: Some(revision), ..Append::default() };
    let payload = client.payload(revision);
    match store.append(&append, Entry { id: &[], headers: &[], payload: &payload }, None).await {
        Ok(stored) => {
            client.history().note_revision(key, stored.first_seq, revision);
            client.succeed();
        }
        Err(AppendError::Refused(Rejection::WrongRevision { .. })) => {}
        Err(error) => client.fail(error),
    }
    Ok(())
}
