//! Copies this node's sessions to the next node, and takes over the sessions of the previous one when it fails.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_connection::Channel;
use sinew_mqtt::saved::Table;
use sinew_peers::{AskError, Mesh};
use sinew_wire::PeerId;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::channel::{self, MAX_PIECE_BYTES, Purpose};
use super::compare::compare_with;
use super::records::Place;
use super::sessions::Sessions;

/// The pause after a piece of changes, which gathers the next ones.
const GATHER: Duration = Duration::from_millis(10);
/// The shortest and the longest pause after a failure.
const RETRY: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(10)];
/// How long a stopping node tries to send its last changes.
const LAST_CHANGES: Duration = Duration::from_secs(1);
/// The pause before each attempt to take over from a node that has failed. The mesh lists failures with some delay.
const RECHECK: Duration = Duration::from_millis(600);
/// A node that is up and opens no new channel for this long has chosen another node for its backup.
const ABANDONED: Duration = Duration::from_secs(30);

/// Runs until the node's sessions have closed.
pub(super) async fn send_backup(sessions: Arc<Sessions>, mesh: Mesh) {
    let (node, incarnation, mut pause) = (sessions.context.limits.node, rand::random(), RETRY[0]);
    let sending = async {
        while !sessions.closed.is_cancelled() {
            let next = sessions.members.after(node);
            let started = Instant::now();
            let failed = match next {
                Some(peer) => send_to(&sessions, &mesh, peer, incarnation).await.err(),
                None => None,
            };
            sessions.records.unfollow(Place::Backup);
            let changed = sessions.closed.run_until_cancelled(sessions.members.after_changed(node, next));
            match failed {
                None => _ = changed.await,
                Some(error) => {
                    debug!(%error, "could not send the backup of the MQTT sessions");
                    pause = if started.elapsed() > RETRY[1] { RETRY[0] } else { RETRY[1].min(pause * 2) };
                    let _retry = timeout(pause, changed).await;
                }
            }
        }
    };
    tokio::select! {
        () = sending => {}
        () = async { sessions.closed.cancelled().await; sleep(LAST_CHANGES).await } => {}
    }
}

/// Returns when the sessions have closed or another node is next.
async fn send_to(sessions: &Sessions, mesh: &Mesh, peer: PeerId, incarnation: u64) -> Result<(), AskError> {
    let (records, node) = (&sessions.records, sessions.context.limits.node);
    records.follow(Place::Backup);
    // A node without sessions opens no channel.
    tokio::select! {
        () = records.changed(Place::Backup) => {}
        () = sessions.members.after_changed(node, Some(peer)) => return Ok(()),
        () = sessions.closed.cancelled() => return Ok(()),
    }
    let mut exchange = channel::open(mesh, peer, Purpose::Backup { incarnation }).await?;
    loop {
        let is_last = sessions.closed.is_cancelled();
        while let Some(changes) = records.changes(Place::Backup) {
            exchange.send(changes).await?;
        }
        if is_last {
            break;
        }
        sleep(GATHER).await;
        tokio::select! {
            () = records.changed(Place::Backup) => {}
            () = sessions.closed.cancelled() => {}
            () = sessions.members.after_changed(node, Some(peer)) => {
                // An empty message withdraws the backup.
                exchange.channel.sender.queue(Bytes::new());
                break;
            }
            _ = exchange.channel.receiver.recv(0) => return Err(AskError::Ended("closed by the other node".to_owned())),
        }
    }
    exchange.finish().await;
    Ok(())
}

/// Keeps the backup of a node, and recovers its sessions if it fails.
pub(super) async fn keep_backup(sessions: &Arc<Sessions>, mesh: &Mesh, mut channel: Channel, incarnation: u64) {
    let (of, number, backups) = (channel.peer, rand::random(), &sessions.backups);
    recover(sessions, mesh, of, || backups.start(of, incarnation, number)).await;
    while let Ok(changes) = channel.receiver.recv(MAX_PIECE_BYTES).await {
        if changes.is_empty() {
            return drop(backups.take(of, number));
        }
        if let Err(error) = backups.apply(of, number, &changes) {
            sessions.counters.backups_refused.inc();
            warn!(node = %of.short(), %error, "the backup of another node's MQTT sessions is incomplete");
            break;
        }
    }
    drop(channel);
    let broken = Instant::now();
    let mut members = mesh.members_changed();
    while backups.is_current(of, number) {
        if mesh.is_member(&of) {
            if timeout(ABANDONED.saturating_sub(broken.elapsed()), members.changed()).await.is_err() {
                return drop(backups.take(of, number));
            }
        } else if has_majority(sessions, mesh, broken).await {
            return recover(sessions, mesh, of, || backups.take(of, number)).await;
        }
    }
}

/// A node without that majority is probably the one that is cut off, and would publish the wills of clients that are
/// still connected.
async fn has_majority(sessions: &Sessions, mesh: &Mesh, broken: Instant) -> bool {
    sleep(RECHECK).await;

    // Members that are cut off too count as up for some seconds more.
    let up = mesh.peer_count();
    mesh.reaches_half_since(broken, ABANDONED) && sessions.claims.flush(RECHECK).await && mesh.peer_count() >= up
}

/// Continues the sessions that `take` removes from the backup of a node.
async fn recover(sessions: &Arc<Sessions>, mesh: &Mesh, of: PeerId, take: impl FnOnce() -> Option<Table>) {
    // Otherwise a claim could find a session neither in the backup nor on this node.
    let _expected: Vec<_> = sessions.backups.keys(of).iter().map(|key| sessions.registry.expect(key)).collect();
    let Some(left) = take().filter(|left| left.iter().len() > 0 && !sessions.context.draining.is_cancelled()) else {
        return;
    };
    warn!(node = %of.short(), sessions = left.iter().len(), "taking over the MQTT sessions of a node that is gone");
    sessions.restore_all(&left).await;
    compare_with(sessions, mesh, sessions.members.list());
}
