//! Gives a connecting client its identifier, and finds its session wherever it is in the realm.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_mqtt::Connect;
use sinew_wire::Refusal;
use tokio::time::timeout;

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
/// How often the nodes are asked again while a session is on its way.
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// A client whose session has not arrived by then is refused, so that it tries again and does not lose the session.
const MOVE_TIMEOUT: Duration = Duration::from_secs(15);

/// Disconnects any other client with this key in the realm. Returns the session that the new connection resumes, if any.
pub(super) async fn take_over(
    sessions: &Arc<Sessions>,
    key: Key,
    connect: &Connect,
) -> Result<(Hold, Option<Box<Client>>), Refusal> {
    let (hold, released) = sessions.registry.hold(key, if connect.clean_start { Fate::End } else { Fate::Resume });
    let here = match released {
        Some(released) => released.await.ok(),
        None => None,
    };
    if connect.client_id.is_empty() {
        return Ok((hold, here));
    }
    let resumed = match connect.clean_start {
        true => end_elsewhere(sessions, &hold.key, connect).await,
        false => fetch(sessions, &hold, here).await?,
    };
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

/// Returns the best of `here` and the session that another node has.
async fn fetch(
    sessions: &Arc<Sessions>,
    hold: &Hold,
    here: Option<Box<Client>>,
) -> Result<Option<Box<Client>>, Refusal> {
    let (node, started, mut claim) = (sessions.context.limits.node, Instant::now(), Claim::Move);
    let arrived = loop {
        let mut answers = tokio::select! {
            client = hold.arrived() => break Some(client),
            answers = sessions.claims.ask(claim, &hold.key, CLAIM_TIMEOUT) => answers,
        };
        // A backup is older than the session, and counts only if the session's node does not answer.
        let is_silent = |owner: &_| *owner != node && !answers.from.contains(owner);
        let may_recover = here.is_none() && claim == Claim::Move && !answers.is_coming;
        if may_recover
            && sessions.backups.owner(&hold.key).filter(is_silent).is_some()
            && let Some(record) = sessions.backups.remove(&hold.key, None)
        {
            sessions.restore(&hold.key, &record);
            break hold.take_arrived();
        }
        if may_recover && answers.backups_of.iter().any(is_silent) {
            claim = Claim::Recover;
            continue;
        }
        answers.is_coming |= hold.must_ask_again();
        if !answers.is_coming {
            sessions.counters.claims_timed_out.inc_by((!answers.is_complete).into());
            break hold.take_arrived();
        }
        if let Ok(client) = timeout(ASK_AGAIN, hold.arrived()).await {
            break Some(client);
        }
        match &here {
            Some(_) if started.elapsed() > CLAIM_TIMEOUT || hold.is_lost() => break None,
            None if hold.is_lost() => return Err(Refusal::Replaced),
            None if started.elapsed() > MOVE_TIMEOUT || sessions.context.abort.is_cancelled() => {
                sessions.counters.claims_timed_out.inc();
                return Err(Refusal::Unavailable("the session has not arrived from another node".to_owned()));
            }
            _ => {}
        }
    };
    let mut found: Vec<_> = arrived.into_iter().chain(here).collect();
    found.sort_by_key(|client| client.rank());
    let best = found.pop();
    for worse in found {
        worse.give_way().await;
    }
    Ok(best)
}
