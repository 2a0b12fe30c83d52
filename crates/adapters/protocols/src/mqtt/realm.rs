//! Connects this node's sessions to those of the other nodes.

use std::sync::{Arc, Weak};
use std::time::Duration;

use sinew_join::JOIN_TIMEOUT;
use sinew_mqtt::saved::Seen;
use sinew_peers::{AskError, Exchange, Mesh};
use sinew_wire::PeerId;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::backup::{keep_backup, send_backup};
use super::channel::{self, Purpose};
use super::claims::{Answer, Claim, Respondent};
use super::compare::{self, compare_with};
use super::fill;
use super::key::Key;
use super::members::Members;
use super::receive::receive_sessions;
use super::registry::Whereabouts;
use super::sessions::Sessions;

/// The mesh lists a member as failed within this time of reporting the change.
const LISTING_DELAY: Duration = Duration::from_millis(600);

/// Starts the tasks. The token is cancelled once this node and the others get each other's claims.
pub(super) fn join(sessions: &Arc<Sessions>) -> CancellationToken {
    let (joined, closed) = (CancellationToken::new(), &sessions.closed);
    let mesh = sessions.context.gateway.services().mesh;
    if let Some(filler) = sessions.filler.clone() {
        tokio::spawn(closed.clone().run_until_cancelled_owned(fill::follow(filler, mesh.clone())));
    }

    let Some(mesh) = mesh else {
        joined.cancel();
        return joined;
    };
    let listening = Arc::clone(&sessions.claims).listen(Arc::clone(sessions));
    tokio::spawn(closed.clone().run_until_cancelled_owned(listening));
    accept_channels(Arc::downgrade(sessions), &mesh);
    tokio::spawn(closed.clone().run_until_cancelled_owned(follow_members(Arc::clone(sessions), mesh.clone())));
    tokio::spawn(closed.clone().run_until_cancelled_owned(compare::repeat(Arc::clone(sessions), mesh.clone())));
    sessions.context.tasks.spawn(send_backup(Arc::clone(sessions), mesh.clone()));
    let (sessions, done) = (Arc::clone(sessions), joined.clone().drop_guard());
    tokio::spawn(async move {
        let _done = done;
        // The join has its own limit, which grows while it makes progress.
        sessions.context.joined.cancelled().await;
        let _late = timeout(JOIN_TIMEOUT, meet_others(&sessions, &mesh)).await;
    });
    joined
}

async fn meet_others(sessions: &Sessions, mesh: &Mesh) {
    if mesh.peer_count() > 0 {
        mesh.settle_join(JOIN_TIMEOUT).await;
        sessions.claims.knows_all_members().await;
    }
}

async fn follow_members(sessions: Arc<Sessions>, mesh: Mesh) {
    let (mut changes, mut takes_sessions) = (mesh.members_changed(), true);
    let mut has_changed = true;
    Members::announce(&mesh, true);
    loop {
        let new = sessions.members.refresh(&mesh);
        if !new.is_empty() {
            sessions.records.set_shared();
            // Of the nodes that have been together, one speaks for all.
            if sessions.members.list().iter().all(|peer| new.contains(peer) || sessions.context.limits.node < *peer) {
                tokio::spawn(timeout(JOIN_TIMEOUT, repeat_shares(Arc::clone(&sessions))));
            }
            compare_with(&sessions, &mesh, new);
        }

        tokio::select! {
            _the_mesh_is_held_here = changes.changed() => has_changed = true,
            () = sleep(LISTING_DELAY), if has_changed => has_changed = false,
            () = sessions.context.draining.cancelled(), if takes_sessions => {
                takes_sessions = false;
                Members::announce(&mesh, false);
            }
        }
    }
}

async fn repeat_shares(sessions: Arc<Sessions>) {
    let Some(filler) = &sessions.filler else { return };
    sleep(LISTING_DELAY).await;
    sessions.claims.knows_all_members().await;
    filler.repeat_shares().await;
}

impl Respondent for Arc<Sessions> {
    fn answer(&self, from: PeerId, claim: Claim, key: &Key) -> Answer {
        answer(self, from, claim, key)
    }

    fn seen(&self, key: &Key) -> Seen {
        self.records.seen(key).join(self.backups.seen(key))
    }

    fn told(&self, key: &Key, seen: Seen) {
        self.records.note(key, seen);
        self.review(key);
    }

    fn answered(&self, key: &Key, seen: Seen) {
        self.learn_late(key, seen.connected_ms);
        self.records.note(key, seen);
    }
}

fn answer(sessions: &Arc<Sessions>, from: PeerId, claim: Claim, key: &Key) -> Answer {
    let Sessions { registry, records, backups, context, .. } = &**sessions;
    if claim == Claim::Query {
        return if registry.is_connected(key) { Answer::Connected } else { Answer::Absent };
    }
    let backup_of = backups.owner(key).filter(|_| claim != Claim::End);
    // The client is back, so a backup's will is void. A node that claims its own session updates the backup itself.
    if (backup_of.is_none() || claim == Claim::Recover)
        && let Some(record) = backups.remove(key, Some(from))
        && backup_of.is_some()
    {
        sessions.restore(key, &record);
    }
    if claim == Claim::End {
        return registry.end(key).map_or(Answer::Absent, Answer::After);
    }
    match registry.ask_to_move(key, from, context.limits.node < from) {
        // A session that a draining node has left to its backup counts as here until the node is gone.
        Whereabouts::Absent if context.draining.is_cancelled() && records.rank(key).is_some() => Answer::Coming,
        Whereabouts::Absent => backup_of.map_or(Answer::Absent, Answer::Backup),
        Whereabouts::Coming => Answer::Coming,
        Whereabouts::Ending(released) => Answer::After(released),
    }
}

fn accept_channels(sessions: Weak<Sessions>, mesh: &Mesh) {
    let serving = mesh.clone();
    mesh.answer(channel::SUBJECT, move |channel| {
        let sessions = sessions.upgrade();
        let mesh = serving.clone();
        async move {
            let Some(sessions) = sessions else { return Ok(()) };
            let serving = sessions.closed.run_until_cancelled(Box::pin(serve(&sessions, &mesh, channel)));
            sessions.context.abort.run_until_cancelled(serving).await.flatten().unwrap_or(Ok(()))
        }
    });
}

async fn serve(sessions: &Arc<Sessions>, mesh: &Mesh, mut exchange: Exchange) -> Result<(), AskError> {
    match channel::read_purpose(&mut exchange).await? {
        Purpose::Backup { incarnation } => keep_backup(sessions, mesh, exchange.channel, incarnation).await,
        Purpose::Move => receive_sessions(sessions, mesh, exchange).await?,
        Purpose::Compare => compare::answer(sessions, exchange).await?,
        Purpose::Unused => return Err(AskError::unusable("the channel has no known purpose")),
    }
    Ok(())
}
