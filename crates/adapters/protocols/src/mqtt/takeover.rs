//! Gives a connecting client its identifier, and finds its session wherever it is in the realm.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_mqtt::Connect;
use sinew_observe::wall_clock_ms;
use sinew_wire::Refusal;
use tokio::time::{sleep, timeout_at};

use super::claims::Claim;
use super::client::Client;
use super::key::Key;
use super::registry::{Fate, Hold};
use super::sessions::Sessions;

/// How long the CONNACK waits for the other nodes to answer, if the client has a will or a persistent session.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(2);
/// Replaces [`CLAIM_TIMEOUT`] for all other clients. They leave no will or session on their previous node, so a failing
/// node should not delay their connection.
const SHORT_CLAIM_TIMEOUT: Duration = Duration::from_millis(250);
/// The first pause before the nodes are asked again, while a session is on its way.
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// A client whose session has not arrived by then is refused, so that it tries again and does not lose the session.
const MOVE_TIMEOUT: Duration = Duration::from_secs(15);

/// Disconnects any other client with this key in the realm. Returns the session that the new connection resumes, if any.
pub(super) async fn take_over(
    sessions: &Arc<Sessions>,
    key: Key,
    connect: &Connect,
    mut is_abandoned: impl FnMut() -> bool,
) -> Result<(Hold, Option<Box<Client>>), Refusal> {
    if is_abandoned() {
        return Err(Refusal::Closed);
    }

    let started = Instant::now();
    let started_ms = sessions.records.seen(&key).next(wall_clock_ms());
    let (hold, released) = sessions.registry.hold(key, if connect.clean_start { Fate::End } else { Fate::Resume });
    let here = match released {
        Some(released) => released.await.ok(),
        None => None,
    };
    if connect.client_id.is_empty() {
        return Ok((hold, here));
    }

    sessions.records.note(&hold.key, sessions.backups.seen(&hold.key));
    let resumed = match connect.clean_start {
        true => end_elsewhere(sessions, &hold.key, connect).await,
        false => fetch(sessions, &hold, here).await?,
    };

    // An attempt that the client has replaced meanwhile must not count as its latest connection, nor leave a will.
    let is_overtaken = started.elapsed() > CLAIM_TIMEOUT && sessions.records.seen(&hold.key).connected_ms > started_ms;
    if is_overtaken || is_abandoned() {
        resumed.into_iter().chain(hold.release()).for_each(|client| sessions.admit(client));
        return Err(Refusal::Unavailable("the client has left or connected elsewhere meanwhile".to_owned()));
    }

    // The client is back, so the will in a backup is void.
    sessions.backups.remove(&hold.key, None);
    Ok((hold, resumed))
}

async fn end_elsewhere(sessions: &Sessions, key: &Key, connect: &Connect) -> Option<Box<Client>> {
    let has_state = connect.will.is_some() || !connect.session_expiry.is_zero();
    let limit = if has_state { CLAIM_TIMEOUT } else { SHORT_CLAIM_TIMEOUT };
    if !sessions.claims.ask(Claim::End, key, limit).await.is_complete {
        sessions.counters.claims_timed_out.inc();
    }
    None
}

/// Merges `here` with the session that another node has. A new session would lack its subscriptions, so this
/// returns `None` only when every node has said that it has none, or has failed.
async fn fetch(
    sessions: &Arc<Sessions>,
    hold: &Hold,
    here: Option<Box<Client>>,
) -> Result<Option<Box<Client>>, Refusal> {
    // Only a recovered session is likely to have a better copy.
    let limit = if here.as_ref().is_some_and(|client| !client.is_recovered()) { CLAIM_TIMEOUT } else { MOVE_TIMEOUT };
    let until = Instant::now() + limit;

    let mut best = here;
    let searched = loop {
        let search = timeout_at(until.into(), search(sessions, hold, is_stale(sessions, best.as_deref())));
        let arrived = tokio::select! {
            client = hold.arrived() => client,
            searched = sessions.context.abort.run_until_cancelled(search) => match searched {
                Some(Ok(result)) => break result,
                _ => {
                    sessions.counters.claims_timed_out.inc();
                    break Err(Refusal::Unavailable("the node that may have the session has not answered".to_owned()));
                }
            },
        };

        // A node that has just returned may be the first to send its copy.
        best = Some(sessions.merge(best, arrived));
        if !is_stale(sessions, best.as_deref()) {
            break Ok(());
        }
    };

    while let Some(arrived) = hold.take_arrived() {
        best = Some(sessions.merge(best, arrived));
    }
    if let Some(ended) = best.take_if(|client| sessions.has_ended(client)) {
        ended.give_way().await;
    }

    match searched {
        Err(reason) if best.is_none() => {
            hold.release().into_iter().for_each(|late| sessions.admit(late));
            Err(reason)
        }
        _ => Ok(best),
    }
}

/// Whether the copy from the client's latest connection is still missing.
fn is_stale(sessions: &Sessions, found: Option<&Client>) -> bool {
    found.is_none_or(|client| client.saver.status.used_ms < sessions.records.seen(client.saver.key()).connected_ms)
}

/// Asks until no other node has the session. One that has it sends it to `hold`.
async fn search(sessions: &Arc<Sessions>, hold: &Hold, may_recover: bool) -> Result<(), Refusal> {
    let (node, mut claim, mut pause, mut was_absent) = (sessions.context.limits.node, Claim::Move, ASK_AGAIN, false);
    let mut limit = CLAIM_TIMEOUT;
    while !hold.is_lost() {
        let started = Instant::now();
        let answers = sessions.claims.ask(claim, &hold.key, limit).await;
        // A node that has restarted never got the question, and a busy one needs longer.
        if !answers.is_complete {
            limit += CLAIM_TIMEOUT;
        }

        // A backup is older than the session, and counts only if the session's node is gone.
        let is_gone = |owner: &_| may_recover && *owner != node && !answers.from.contains(owner);
        let has_backup = sessions.backups.owner(&hold.key).filter(is_gone).is_some();
        if answers.is_coming || !answers.is_complete || hold.must_ask_again() {
            was_absent = false;
            sleep(pause).await;
            pause = CLAIM_TIMEOUT.min(pause * 2);
            continue;
        }
        if has_backup {
            let Some(record) = sessions.backups.remove(&hold.key, None) else { continue };
            sessions.restore(&hold.key, &record);
            return Ok(());
        }
        if claim == Claim::Move && answers.backups_of.iter().any(is_gone) {
            claim = Claim::Recover;
        } else if started.elapsed() < ASK_AGAIN || std::mem::replace(&mut was_absent, true) {
            // During a slow round the session may have moved from a node that answered late to one that answered early.
            return Ok(());
        }
    }
    Err(Refusal::Replaced)
}
