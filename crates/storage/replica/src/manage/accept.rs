//! Serves the links that other nodes open.

use std::sync::Arc;

use futures::future::BoxFuture;
use sinew_wire::PeerId;
use tokio::time::timeout;
use tracing::debug;

use super::calls::{Call, Info};
use super::{copy, create, leave, operator, rollout};
use crate::arrival::Arrival;
use crate::channel::{Channel, json};
use crate::error::{LogError, Result};
use crate::machine::Application;
use crate::network::{LogId, Purpose};
use crate::run::links;
use crate::shared::{Command, Local, Phase, REQUEST_TIMEOUT, Shared};

pub(crate) fn serve(
    shared: Arc<Shared>,
    application: Arc<dyn Application>,
    mut channel: Channel,
) -> BoxFuture<'static, ()> {
    // Boxed so that it is compiled here, and not with the node's start-up, which is optimised for size.
    Box::pin(async move {
        let result = match timeout(REQUEST_TIMEOUT, channel.receive_json()).await {
            Ok(Ok(Purpose::Application)) => return application.accept(channel),
            Ok(Ok(Purpose::Raft { id, run })) => links::receive(&shared, channel, id, run).await,
            Ok(Ok(Purpose::Copy(id))) => copy::serve(&shared, channel, id).await,
            Ok(Ok(Purpose::Backup)) => crate::backup::serve(&shared, channel).await,
            Ok(Ok(Purpose::Calls)) => answer_calls(&shared, channel).await,
            Ok(Err(error)) => Err(error),
            Err(elapsed) => Err(LogError::unavailable(elapsed)),
        };
        if let Err(error) = result {
            debug!(%error, "a link of the log has ended");
        }
    })
}

async fn answer_calls(shared: &Shared, mut channel: Channel) -> Result<()> {
    loop {
        let reply = match channel.receive_json().await? {
            Call::Info => json(&Result::Ok(Info::of(shared))),
            Call::Create { without, single } => json(&create::ensure(shared, &without, single).await),
            Call::Forget(nodes) => json(&Result::Ok(create::forget(shared, &nodes))),
            Call::Invite(id) => json(&Result::Ok(accept_invitation(shared, channel.peer, id))),
            Call::IsMember(id) => json(&is_member(shared, channel.peer, id).await),
            Call::Want(replicas) => json(&operator::want_here(shared, replicas).await),
            Call::Operator(request) => json(&operator::execute_here(shared, request).await),
            Call::Creating => {
                *shared.arrival.lock() = Arrival::Resident;
                json(&Result::Ok(()))
            }
            Call::Replacement => json(&rollout::replacement(shared).await),
            Call::Retire => json(&leave::retire_here(shared, channel.peer).await),
            Call::Reinstate => json(&leave::reinstate_here(shared).await),
        };
        channel.send_bytes(reply).await?;
    }
}

fn accept_invitation(shared: &Shared, source: PeerId, id: LogId) -> Option<u64> {
    let Local { phase, vote } = shared.local.borrow().clone();
    match phase {
        Phase::Running(_) => return vote.filter(|vote| LogId::of(*vote) == id).map(|vote| vote.replica),
        // The leader may have chosen this node before it retired, or while the two were cut off from each other.
        Phase::Absent if shared.retired.is_set() => {}
        Phase::Absent | Phase::Stopped(LogError::Damaged(_)) => {
            drop(shared.commands.try_send(Command::Join { source, id }))
        }
        _ => {}
    }
    None
}

async fn is_member(shared: &Shared, node: PeerId, id: LogId) -> Result<bool> {
    shared.read_index().await?;
    if shared.log_id() == Some(id) { Ok(shared.members().includes(node)) } else { Err(LogError::NotLeader) }
}
