//! Finds the sessions that exist on two nodes after a failure or a partition, and those that have ended meanwhile.
//!
//! Both nodes send the ranks of all their sessions, and what they remember of the other's keys. The worse copy of a
//! session then moves to the better one, which merges the two.
//!
//! A date in the future does not say which connection was later. Then their ages decide, and the younger gets a new date.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sinew_mqtt::saved::{Rank, Seen};
use sinew_observe::wall_clock_ms;
use sinew_peers::{AskError, Effort, Exchange, Mesh};
use sinew_wire::PeerId;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::channel::{self, Purpose};
use super::key::Key;
use super::sessions::Sessions;

/// Comparisons that a process starts at the same time.
static SENDING: Semaphore = Semaphore::const_new(4);

const EFFORT: Effort = Effort { attempts: 5, deadline: Duration::from_secs(600) };

/// The shortest and the longest pause before the nodes compare again.
const AGAIN: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(120)];

/// The other nodes may learn of a connection this long before its CONNACK.
const TELLING: Duration = Duration::from_millis(100);

#[derive(Debug, Serialize, Deserialize)]
enum Item {
    Session {
        key: Vec<u8>,
        is_connected: bool,
        used_ms: u64,
        recovered_ms: u64,
    },
    /// Not used any more. Variants are encoded by their index.
    Unused,
    Seen {
        key: Vec<u8>,
        connected_ms: u64,
        ended_ms: u64,
        will_ms: u64,
        /// The latest connection began at least this long ago. 0 unless its date lies in the future.
        age_ms: u64,
    },
}

fn ranks(sessions: &Sessions) -> impl Iterator<Item = Item> + use<> {
    sessions.records.ranks().into_iter().map(|(key, Rank(used_ms, is_connected, Reverse(recovered_ms)))| {
        Item::Session { key: key.0.to_vec(), is_connected, used_ms, recovered_ms }
    })
}

/// What makes the other node's sessions out of date.
fn news_for(sessions: &Sessions, theirs: &[Item]) -> Vec<Item> {
    let news = theirs.iter().filter_map(|item| {
        let Item::Session { key, used_ms, .. } = item else { return None };
        let key = Key(key.clone().into());
        let Seen { connected_ms, ended_ms, will_ms } = sessions.records.seen(&key);

        // Both sides of a partition count on from the same date in the future.
        let is_future = connected_ms > wall_clock_ms();
        let may_be_another = is_future && connected_ms == Seen::connection(*used_ms).connected_ms;
        let is_news = may_be_another || connected_ms.max(ended_ms).max(will_ms) > *used_ms;
        is_news.then(|| {
            let age_ms = if is_future { sessions.records.age(&key).as_millis() as u64 } else { 0 };
            Item::Seen { key: key.0.to_vec(), connected_ms, ended_ms, will_ms, age_ms }
        })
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
    let mut channel = channel::open(mesh, peer, Purpose::Compare).await?;
    let ours: Vec<_> = ranks(sessions).collect();
    channel::send_list(&mut channel, &ours).await?;

    let theirs: Vec<Item> = channel::receive_list(&mut channel).await?;
    let news = news_for(sessions, &theirs);
    apply(sessions, peer, theirs, &mut HashSet::new());

    channel::send_list(&mut channel, &news).await?;
    channel::receive_list::<()>(&mut channel).await?;
    Ok(())
}

pub(super) async fn answer(sessions: &Sessions, mut channel: Exchange) -> Result<(), AskError> {
    let theirs: Vec<Item> = channel::receive_list(&mut channel).await?;
    let mut ours = news_for(sessions, &theirs);
    ours.extend(ranks(sessions));
    channel::send_list(&mut channel, &ours).await?;

    let mut redated = HashSet::new();
    let news = channel::receive_list(&mut channel).await?;
    apply(sessions, channel.peer(), news, &mut redated);
    channel::send_list::<()>(&mut channel, &[]).await?;

    apply(sessions, channel.peer(), theirs, &mut redated);
    channel.finish().await;
    Ok(())
}

/// The sessions in `redated` are waiting for their new date, and are left to the next comparison.
fn apply(sessions: &Sessions, peer: PeerId, theirs: Vec<Item>, redated: &mut HashSet<Key>) {
    for item in theirs {
        match item {
            Item::Session { key, is_connected, used_ms, recovered_ms } => {
                let key = Key(key.into());
                if is_connected {
                    sessions.learn_late(&key, used_ms);
                }
                if !redated.contains(&key) {
                    choose(sessions, &key, peer, Rank(used_ms, is_connected, Reverse(recovered_ms)));
                }
            }
            Item::Unused => {}
            Item::Seen { key, connected_ms, ended_ms, will_ms, age_ms } => {
                let key = Key(key.into());
                let seen = Seen { connected_ms, ended_ms, will_ms };
                sessions.learn_late(&key, connected_ms);
                sessions.records.note(&key, seen);

                if redate(sessions, &key, seen, Duration::from_millis(age_ms)) {
                    redated.insert(key);
                } else {
                    sessions.review(&key);
                }
            }
        }
    }
}

/// Dates this node's connection after that of another node, if it is younger and only a wrong clock has put it first.
///
/// Both nodes must find the other's date in the future. A node that was frozen has a clock and ages that are behind.
fn redate(sessions: &Sessions, key: &Key, theirs: Seen, age: Duration) -> bool {
    let Some(Rank(used_ms, ..)) = sessions.records.rank(key) else { return false };
    let date = Seen::after(theirs.connected_ms.max(theirs.ended_ms));
    if theirs.connected_ms <= wall_clock_ms() || used_ms >= date {
        return false;
    }

    // With the same date it may be the same connection, timed by a clock that runs faster while it is corrected.
    let may_be_ours = theirs.connected_ms == Seen::connection(used_ms).connected_ms;
    let age = if may_be_ours { (age - age / 10).saturating_sub(TELLING) } else { age };
    sessions.registry.redate(key, age, date)
}

/// Gives up this node's copy of a session, if that of `peer` is better.
fn choose(sessions: &Sessions, key: &Key, peer: PeerId, theirs: Rank) {
    // Equal ranks are those of a session that is moving, and is on both nodes for a moment.
    let Some(ours) = sessions.records.rank(key).filter(|ours| *ours != theirs || theirs.2 != Reverse(0)) else {
        return;
    };
    let node = sessions.context.limits.node;

    sessions.has_copies.notify_one();
    if (ours, node) < (theirs, peer) {
        sessions.registry.give_way(key, Some(peer));
    }
}
