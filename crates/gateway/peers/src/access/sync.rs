//! Exchanges the list with members, by the protocol of [`sinew_access::Spread`].
//!
//! Its messages travel over the overlay. An update that is too large for that is fetched over the access channel.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_access::report::AccessError;
use sinew_access::request::Request;
use sinew_admission::denials::now;
use sinew_admission::message::OVERLAY_PREFIX;
use sinew_connection::sleep_until;
use sinew_join::Applicant;
use sinew_membership::Tag;
use sinew_overlay::MAX_MESSAGE;
use sinew_wire::PeerId;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tracing::{debug, warn};

use super::state::{State, blocking};

/// Sent in place of an update that is too large for the overlay.
const FETCH: &str = "fetch";

/// Concurrent fetches. With two, one slow member cannot hold up a change.
const MAX_FETCHES: usize = 2;

/// Keeps a node that joins a large realm from dialling all members at once.
const GREETING_PAUSE: Duration = Duration::from_millis(200);

const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(state: Arc<State>, mut messages: mpsc::Receiver<(PeerId, Bytes)>) {
    let (start, mut fetches, mut fetching) = (Instant::now(), JoinSet::new(), Vec::new());
    loop {
        let next_poll = state.spread.lock().await.as_mut().map(|spread| {
            let due = spread.poll(&partners(&state), start.elapsed());
            due.iter().filter(|(to, _)| !fetching.contains(to)).for_each(|(to, message)| send(&state, *to, message));
            start + spread.next_poll()
        });
        tokio::select! {
            () = sleep_until(next_poll) => {}
            () = state.poll_due.notified() => {}
            Some(Ok(from)) = fetches.join_next() => fetching.retain(|member| *member != from),
            Some((from, message)) = messages.recv() => {
                if message != FETCH {
                    receive(&state, from, String::from_utf8_lossy(&message).into_owned()).await;
                } else if fetching.len() < MAX_FETCHES && !fetching.contains(&from) {
                    fetching.push(from);
                    fetches.spawn(fetch(Arc::clone(&state), from));
                }
            }
        }
    }
}

/// The members with which this node compares its list. Each passes a change on, so the neighbours are enough.
fn partners(state: &State) -> Vec<PeerId> {
    state.mesh.as_ref().and_then(|mesh| mesh.neighbours_with(Tag::Realm)).unwrap_or_else(|| state.members())
}

async fn receive(state: &Arc<State>, from: PeerId, message: String) {
    match state.update(move |spread| spread.receive(from, &message)).await {
        Ok(Some(reply)) if OVERLAY_PREFIX.len() + reply.len() > MAX_MESSAGE => send(state, from, FETCH),
        Ok(Some(reply)) => send(state, from, &reply),
        Ok(None) => {}
        Err(error) => warn!(peer = %from.short(), %error, "refused a message about the access list"),
    }
}

async fn fetch(state: Arc<State>, from: PeerId) -> PeerId {
    let update: Result<String, AccessError> =
        async { state.connect(from).await?.ask(&Request::Sync(state.request().await?)).await }.await;
    match update {
        Ok(update) => receive(&state, from, update).await,
        Err(error) => warn!(peer = %from.short(), %error, "fetching the access list failed"),
    }
    from
}

fn send(state: &State, to: PeerId, message: &str) {
    if let Some(mesh) = &state.mesh
        && let Err(error) = mesh.overlay().send(to, [OVERLAY_PREFIX, message.as_bytes()].concat().into())
    {
        debug!(peer = %to.short(), %error, "a message about the access list was not sent");
    }
}

/// Compares lists with a new or returning member at once, so that a revocation crosses a healed partition quickly.
pub(super) async fn greet_members(state: Arc<State>) {
    let Some(mut changes) = state.mesh.as_ref().map(|mesh| mesh.members_changed()) else { return };
    let mut before = hashbrown::HashSet::new();
    while changes.changed().await.is_ok() {
        let Ok(request) = state.request().await else { continue };
        let members: hashbrown::HashSet<_> = partners(&state).into_iter().collect();
        members.difference(&before).take(1).for_each(|member| send(&state, *member, &request));
        before = members;
        state.poll_due.notify_one();
        tokio::time::sleep(GREETING_PAUSE).await;
    }
}

/// Admits everybody again when a certificate or the open period ends. Disconnects the clients whose tokens have ended.
pub(super) async fn expire(state: Arc<State>) {
    let mut was_open = true;
    let mut ticks = sinew_observe::ticks(EXPIRY_INTERVAL);
    loop {
        ticks.tick().await;
        state.closed_total.inc_by(state.parts.gateway.end_tokens() as u64);

        let is_open = state.access().is_open(now());
        if std::mem::replace(&mut was_open, is_open) != is_open || state.control.clients.has_expired(now()) {
            let state = Arc::clone(&state);
            let _shutting_down = blocking(move || state.readmit()).await;
        }
    }
}
