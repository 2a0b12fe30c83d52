//! Takes the sessions that another node sends. The module `send` shows the steps.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use sinew_peers::{AskError, Exchange, Mesh};
use sinew_wire::Refusal;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::channel;
use super::key::Key;
use super::records::Place;
use super::send::{FLUSH_TIMEOUT, MAX_BATCH};
use super::sessions::Sessions;
use crate::session::Taken;

/// How long the other node keeps the sessions while this one has them only in memory. The next batch waits that long too.
const SAVE_TIMEOUT: Duration = Duration::from_millis(500);
const RECHECK: Duration = Duration::from_millis(1);

/// Ends with an error when the other node closes the channel.
pub(super) async fn receive_sessions(
    sessions: &Arc<Sessions>,
    mesh: &Mesh,
    mut channel: Exchange,
) -> Result<(), AskError> {
    loop {
        receive_batch(sessions, mesh, &mut channel).await?;
    }
}

async fn receive_batch(sessions: &Arc<Sessions>, mesh: &Mesh, channel: &mut Exchange) -> Result<(), AskError> {
    let budget = &sessions.config.budget;
    let heads = channel::receive_table(channel, budget, MAX_BATCH).await?;
    let expected: Vec<_> = heads.iter().map(|(key, _)| sessions.registry.expect(&Key(key.clone()))).collect();
    // The other node may have delivered a message that is still on its way here.
    sessions.claims.flush(FLUSH_TIMEOUT).await;

    let (mut clients, mut refused) = (HashMap::new(), Vec::new());
    for ((key, head), expected) in heads.iter().zip(expected) {
        let key = Key(key.clone());
        match (sessions.resubscribe(&key, head), expected) {
            // A session that this node refuses for now is better off elsewhere, unless its client or a copy is here.
            (Ok(client), Some(expected)) if client.session.is_admitted() || sessions.registry.is_held(&key) => {
                clients.insert(key.0, (client, expected, Vec::new()));
            }
            (Err(reason), _) if reason != Refusal::Draining => {
                warn!(client = &*key.client_id(), %reason, "an MQTT session cannot move to this node");
                refused.push(key.0.to_vec());
            }
            _ => refused.push(key.0.to_vec()),
        }
    }
    let is_known = mesh.settle(FLUSH_TIMEOUT).await.missing == 0;
    channel::send_list(channel, &refused).await?;

    let records = channel::receive_table(channel, budget, MAX_BATCH).await?;
    for (key, messages) in channel::receive_list::<(Vec<u8>, Taken)>(channel).await? {
        clients.get_mut(&key[..]).ok_or_else(|| AskError::unusable("messages of an unknown session"))?.2.push(messages);
    }

    let mut admitted = Vec::new();
    for (key, (mut client, _expected, taken)) in clients {
        client
            .restore(
                records.get(&key).ok_or_else(|| AskError::unusable("a session is missing"))?.1,
                sessions.filler.as_ref(),
            )
            .map_err(AskError::unusable)?;
        client.session.skip(taken);
        if !is_known {
            client.codec.report_gap();
        }
        sessions.backups.remove(&Key(key), None);
        admitted.extend((!sessions.has_ended(&client)).then(|| client.saver.key().clone()));
        sessions.admit(client);
    }

    // After the answer the other node forgets the sessions, and neither a crash nor a power cut may lose them.
    if timeout(SAVE_TIMEOUT, await_saved(sessions, admitted)).await.is_err() {
        debug!("MQTT sessions have moved here, and may not be saved yet");
    }
    channel::send_list::<()>(channel, &[]).await
}

async fn await_saved(sessions: &Sessions, mut keys: Vec<Key>) {
    let is_backlog = keys.len() >= MAX_BATCH;

    // A session that a connecting client waits for is saved by that client's task.
    while !keys.is_empty() {
        sleep(RECHECK).await;
        keys.retain(|key| sessions.records.rank(key).is_none());
    }

    let synced = sessions.records.sync();

    // The backup node does not acknowledge changes, but the question follows them on the link.
    sessions.records.caught_up(Place::Backup).await;
    sessions.claims.flush(FLUSH_TIMEOUT).await;

    // A slow disk must not make the drain of a large fleet time out.
    if !is_backlog {
        synced.await;
    }
}
