//! Has a leader of 0.1.7 switch an old log to [`SERVED_FORMAT`], before this node sends it any request.
//!
//! A leader of this release switches the log by itself, before it leads. A leader of 0.1.7 does so only when asked, and
//! refuses while a node with a replica does not answer. Until it has switched, this node treats the log as one without a
//! leader: requests are repeated, and plain publishes wait.

use std::time::Duration;

use sinew_wire::PeerId;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::calls::{Call, Info, call, call_on};
use super::locate;
use crate::channel::Channel;
use crate::consensus::members::SERVED_FORMAT;
use crate::error::{LogError, Result};
use crate::network::{LogId, Purpose};
use crate::shared::{REQUEST_TIMEOUT, Shared, Switch};
use crate::status::{Status, StoreRequest};

/// The leader needs up to [`REQUEST_TIMEOUT`] to find that a replica does not answer.
const ANSWER_TIME: Duration = REQUEST_TIMEOUT.saturating_mul(3);
const POLL: Duration = Duration::from_millis(50);

/// The leader, once its log has the format that this release serves.
pub(crate) async fn leader(shared: &Shared) -> Result<PeerId> {
    let leader = locate::leader(shared).await.inspect_err(|_| forget_refusal(shared))?;
    if shared.has_switched_here() || is_done(shared, leader) {
        return Ok(leader);
    }

    match timeout(ANSWER_TIME, ask(shared, leader)).await.map_err(|_| LogError::no_leader())? {
        Ok(log) => {
            *shared.switch.lock() = Switch::Done(log);
            Ok(leader)
        }
        Err(LogError::Refused(cause)) => {
            let reason = format!(
                "this node needs format {SERVED_FORMAT} of the log. A leader of this release would switch to it at once, \
                 but the leader runs 0.1.7 and says: {cause}"
            );
            let refused = Switch::Refused(reason.clone());
            if std::mem::replace(&mut *shared.switch.lock(), refused.clone()) != refused {
                warn!(%reason, "this node cannot use the store yet");
            }
            Err(LogError::Unavailable(reason))
        }
        Err(error) => Err(error),
    }
}

fn forget_refusal(shared: &Shared) {
    let mut switch = shared.switch.lock();
    if matches!(*switch, Switch::Refused(_)) {
        *switch = Switch::Unknown;
    }
}

fn is_done(shared: &Shared, leader: PeerId) -> bool {
    let Switch::Done(done) = *shared.switch.lock() else { return false };
    shared.other_replicas().iter().any(|(peer, id)| peer.node == leader && *id == done)
}

/// Returns the leader's log when that has switched.
async fn ask(shared: &Shared, leader: PeerId) -> Result<LogId> {
    let mut channel = shared.open(leader, Purpose::Calls).await?;

    // Only 0.1.7 leads an old log. A later release must not get the request, because it would switch to its newest format.
    let Info { leading: true, log: Some(log), .. } = call_on(&mut channel, &Call::Info).await? else {
        return Err(LogError::NotLeader);
    };
    if has_switched(&mut channel).await? {
        return Ok(log);
    }

    // The leader's answer comes up to 8 s after the switch.
    let request = Call::Operator(StoreRequest::Upgrade);
    let switched = async {
        while !has_switched(&mut channel).await? {
            sleep(POLL).await;
        }
        Ok::<_, LogError>(())
    };
    tokio::select! {
        Err(error) = call::<Status>(shared, leader, &request) => return Err(error),
        switched = switched => switched?,
    }
    info!(format = SERVED_FORMAT, "the leader has switched the log's format");
    Ok(log)
}

async fn has_switched(channel: &mut Channel) -> Result<bool> {
    let status: Status = call_on(channel, &Call::Operator(StoreRequest::Status)).await?;
    Ok(status.format >= SERVED_FORMAT)
}
