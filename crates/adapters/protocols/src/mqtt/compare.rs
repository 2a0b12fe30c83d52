//! Finds the sessions that exist on two nodes after a failure or a partition, and ends the worse of each pair.
//!
//! One node sends the ranks of all its sessions, and the other answers with its own for the same keys. Both add the
//! wills that they have published for a failed node.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sinew_mqtt::saved::Rank;
use sinew_peers::{AskError, Effort, Exchange, Mesh};
use sinew_wire::PeerId;
use tokio::sync::Semaphore;

use super::channel::{self, Purpose};
use super::key::Key;
use super::sessions::Sessions;

/// Comparisons that a process starts at the same time.
static SENDING: Semaphore = Semaphore::const_new(4);

const EFFORT: Effort = Effort { attempts: 5, deadline: Duration::from_secs(600) };

#[derive(Debug, Serialize, Deserialize)]
enum Item {
    Session {
        key: Vec<u8>,
        is_connected: bool,
        used_ms: u64,
        recovered_ms: u64,
    },
    /// The will of the connection that began at this time.
    Will {
        key: Vec<u8>,
        used_ms: u64,
    },
}

fn session(key: &Key, Rank(is_connected, used_ms, Reverse(recovered_ms)): Rank) -> Item {
    Item::Session { key: key.0.to_vec(), is_connected, used_ms, recovered_ms }
}

fn wills(sessions: &Sessions) -> Vec<Item> {
    let published = sessions.recovered_wills.lock();
    published.iter().map(|(key, used_ms)| Item::Will { key: key.0.to_vec(), used_ms: *used_ms }).collect()
}

/// Compares with these nodes in the background.
pub(super) fn compare_with(sessions: &Arc<Sessions>, mesh: &Mesh, peers: Vec<PeerId>) {
    for peer in peers {
        let (sessions, mesh) = (Arc::clone(sessions), mesh.clone());
        tokio::spawn(sessions.closed.clone().run_until_cancelled_owned(async move {
            if !sessions.records.ranks().is_empty() || !wills(&sessions).is_empty() {
                let _counted = mesh.ask(peer, channel::SUBJECT, EFFORT, || ask(&sessions, &mesh, peer)).await;
            }
        }));
    }
}

async fn ask(sessions: &Sessions, mesh: &Mesh, peer: PeerId) -> Result<(), AskError> {
    let _turn = SENDING.acquire().await;
    let mut ours = wills(sessions);
    ours.extend(sessions.records.ranks().into_iter().map(|(key, rank)| session(&key, rank)));

    let mut channel = channel::open(mesh, peer, Purpose::Compare).await?;
    channel::send_list(&mut channel, &ours).await?;
    apply(sessions, peer, channel::receive_list(&mut channel).await?);
    Ok(())
}

pub(super) async fn answer(sessions: &Sessions, mut channel: Exchange) -> Result<(), AskError> {
    let mut ours = apply(sessions, channel.peer(), channel::receive_list(&mut channel).await?);
    ours.extend(wills(sessions));
    channel::send_list(&mut channel, &ours).await?;
    channel.finish().await;
    Ok(())
}

/// Returns this node's sessions that are better than those of `peer`.
fn apply(sessions: &Sessions, peer: PeerId, theirs: Vec<Item>) -> Vec<Item> {
    let mut better = Vec::new();
    for item in theirs {
        match item {
            Item::Session { key, is_connected, used_ms, recovered_ms } => {
                let (key, theirs) = (Key(key.into()), Rank(is_connected, used_ms, Reverse(recovered_ms)));
                match sessions.records.rank(&key) {
                    // Equal ranks are those of a session that is moving, and is on both nodes for a moment.
                    Some(ours) if ours == theirs && recovered_ms == 0 => {}
                    Some(ours) if (ours, sessions.context.limits.node) > (theirs, peer) => {
                        better.push(session(&key, ours))
                    }
                    Some(_) => sessions.registry.give_way(&key),
                    None => {}
                }
            }
            Item::Will { key, used_ms } => {
                let key = Key(key.into());
                if sessions.records.rank(&key).is_some_and(|Rank(_, ours, _)| ours == used_ms) {
                    sessions.registry.will_published(&key);
                }
            }
        }
    }
    better
}
