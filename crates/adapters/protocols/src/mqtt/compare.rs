//! Finds the sessions that exist on two nodes after a failure or a partition, and those that have ended meanwhile.
//!
//! Both nodes send the ranks of all their sessions, and what they remember of the other's keys. The worse copy of a
//! session then moves to the better one, which merges the two.
//!
//! Release 0.1.3 merges nothing, and prefers a connected copy to a later one. With it, the worse copy just ends.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sinew_mqtt::saved::{Rank, Seen};
use sinew_peers::{AskError, Effort, Exchange, Mesh};
use sinew_wire::PeerId;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::channel::{self, Purpose};
use super::key::Key;
use super::members::Members;
use super::sessions::Sessions;

/// Comparisons that a process starts at the same time.
static SENDING: Semaphore = Semaphore::const_new(4);

const EFFORT: Effort = Effort { attempts: 5, deadline: Duration::from_secs(600) };

/// The shortest and the longest pause before the nodes compare again.
const AGAIN: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(120)];

#[derive(Debug, Serialize, Deserialize)]
enum Item {
    Session {
        key: Vec<u8>,
        is_connected: bool,
        used_ms: u64,
        recovered_ms: u64,
    },
    /// The will of the connection that began at this time. Only with release 0.1.3.
    Will {
        key: Vec<u8>,
        used_ms: u64,
    },
    /// Never with release 0.1.3.
    Seen {
        key: Vec<u8>,
        connected_ms: u64,
        ended_ms: u64,
        will_ms: u64,
    },
}

fn ranks(sessions: &Sessions) -> impl Iterator<Item = Item> + use<> {
    sessions.records.ranks().into_iter().map(|(key, Rank(used_ms, is_connected, Reverse(recovered_ms)))| {
        Item::Session { key: key.0.to_vec(), is_connected, used_ms, recovered_ms }
    })
}

fn wills(sessions: &Sessions) -> Vec<Item> {
    // `Seen::after` has rounded their times up.
    let items = |(key, will_ms): (Key, u64)| {
        [1, 2].map(|less| Item::Will { key: key.0.to_vec(), used_ms: will_ms.saturating_sub(less) })
    };
    sessions.records.wills().into_iter().flat_map(items).collect()
}

/// What makes the other node's sessions out of date.
fn news_for(sessions: &Sessions, theirs: &[Item]) -> Vec<Item> {
    let news = theirs.iter().filter_map(|item| {
        let Item::Session { key, used_ms, .. } = item else { return None };
        let Seen { connected_ms, ended_ms, will_ms } = sessions.records.seen(&Key(key.clone().into()));
        let is_news = connected_ms.max(ended_ms).max(will_ms) > *used_ms;
        is_news.then(|| Item::Seen { key: key.clone(), connected_ms, ended_ms, will_ms })
    });
    news.collect()
}

/// Compares with these nodes in the background.
pub(super) fn compare_with(sessions: &Arc<Sessions>, mesh: &Mesh, peers: Vec<PeerId>) {
    if sessions.records.is_empty() {
        return;
    }

    for peer in peers {
        let (sessions, mesh) = (Arc::clone(sessions), mesh.clone());
        tokio::spawn(sessions.closed.clone().run_until_cancelled_owned(async move {
            let compared = mesh.ask(peer, channel::SUBJECT, EFFORT, || ask(&sessions, &mesh, peer)).await;
            if compared.is_err() && sessions.members.list().contains(&peer) {
                sessions.has_copies.notify_one();
            }
        }));
    }
}

/// Compares again for as long as that finds copies: a move can fail, or arrive after the better copy has left.
pub(super) async fn repeat(sessions: Arc<Sessions>, mesh: Mesh) {
    let mut pause = AGAIN[0];
    loop {
        if timeout(pause, sessions.has_copies.notified()).await.is_err() {
            pause = AGAIN[0];
            sessions.has_copies.notified().await;
        }

        sleep(pause).await;
        compare_with(&sessions, &mesh, sessions.members.list());
        pause = AGAIN[1].min(pause * 2);
    }
}

async fn ask(sessions: &Sessions, mesh: &Mesh, peer: PeerId) -> Result<(), AskError> {
    let _turn = SENDING.acquire().await;
    let merges = Members::merges(mesh, peer);
    let mut channel = channel::open(mesh, peer, if merges { Purpose::Merge } else { Purpose::Compare }).await?;

    let mut ours = if merges { Vec::new() } else { wills(sessions) };
    ours.extend(ranks(sessions));
    channel::send_list(&mut channel, &ours).await?;

    let theirs: Vec<Item> = channel::receive_list(&mut channel).await?;
    let news = news_for(sessions, &theirs);
    apply(sessions, peer, theirs, merges);

    if merges {
        channel::send_list(&mut channel, &news).await?;
        channel::receive_list::<()>(&mut channel).await?;
    }
    Ok(())
}

pub(super) async fn answer(sessions: &Sessions, mut channel: Exchange, merges: bool) -> Result<(), AskError> {
    let theirs: Vec<Item> = channel::receive_list(&mut channel).await?;
    let mut ours = if merges { news_for(sessions, &theirs) } else { wills(sessions) };
    ours.extend(ranks(sessions));
    channel::send_list(&mut channel, &ours).await?;

    if merges {
        let news = channel::receive_list(&mut channel).await?;
        apply(sessions, channel.peer(), news, merges);
        channel::send_list::<()>(&mut channel, &[]).await?;
    }

    apply(sessions, channel.peer(), theirs, merges);
    channel.finish().await;
    Ok(())
}

fn apply(sessions: &Sessions, peer: PeerId, theirs: Vec<Item>, merges: bool) {
    for item in theirs {
        match item {
            Item::Session { key, is_connected, used_ms, recovered_ms } => {
                choose(sessions, &Key(key.into()), peer, Rank(used_ms, is_connected, Reverse(recovered_ms)), merges);
            }
            Item::Will { key, used_ms } => {
                let key = Key(key.into());
                if sessions.records.rank(&key).is_some_and(|Rank(ours, ..)| ours == used_ms) {
                    sessions.registry.outdate(&key);
                }
            }
            Item::Seen { key, connected_ms, ended_ms, will_ms } => {
                let key = Key(key.into());
                sessions.records.note(&key, Seen { connected_ms, ended_ms, will_ms });
                sessions.review(&key);
            }
        }
    }
}

/// Gives up this node's copy of a session, if that of `peer` is better.
fn choose(sessions: &Sessions, key: &Key, peer: PeerId, theirs: Rank, merges: bool) {
    // Equal ranks are those of a session that is moving, and is on both nodes for a moment.
    let Some(ours) = sessions.records.rank(key).filter(|ours| *ours != theirs || theirs.2 != Reverse(0)) else {
        return;
    };
    let node = sessions.context.limits.node;

    if merges {
        sessions.has_copies.notify_one();
        if (ours, node) < (theirs, peer) {
            sessions.registry.give_way(key, Some(peer));
        }
    } else if (ours.1, ours, node) < (theirs.1, theirs, peer) {
        sessions.registry.give_way(key, None);
    }
}
