//! Takes a node out: whether the store can do without it for a while, and moving its replica away for good.

use sinew_wire::PeerId;
use tokio::time::timeout;
use tracing::{info, warn};

use super::calls::{Call, call, roll_call};
use super::candidates::Candidates;
use super::locate;
use super::place::change;
use crate::consensus::members::{MAX_REPLICAS, Members, Placement};
use crate::error::{LogError, Result};
use crate::network::{Peer, names};
use crate::shared::{Command, REQUEST_TIMEOUT, Shared};
use crate::status::Retirement;

/// Fails if the store would have no working majority without this node.
pub(crate) async fn may_stop(shared: &Shared) -> Result<()> {
    if !shared.has_replica() {
        return Ok(());
    } else if shared.running().is_err() {
        // A leader proves that the others do without this replica already.
        return locate::leader(shared).await.map(drop);
    }

    let members = shared.members();
    let working = working_others(shared, shared.config.node).await;
    for voters in [&members.voters, &members.outgoing] {
        let nodes: Vec<_> = voters.iter().filter_map(|id| members.node_of(*id)).collect();
        // A node that has lost its files votes again only under the id of its new replica.
        let left = working.iter().filter_map(|node| members.newest_on(*node)).filter(|id| voters.contains(id)).count();
        if nodes.contains(&shared.config.node) && left <= voters.len() / 2 {
            if voters.len() > 1 && shared.view.borrow().leader.is_none() {
                return Err(LogError::unavailable("this node reaches no leader, so the store may need it"));
            }

            let cause = match voters.len() {
                1 => "it has the only voting replica".to_owned(),
                count => format!("only {left} of its {count} voters would be up and current"),
            };
            return Err(LogError::Refused(format!("the store has no majority without this node: {cause}")));
        }
    }
    Ok(())
}

/// The nodes but `node` whose replicas have caught up, answer now, and do not drain.
async fn working_others(shared: &Shared, node: PeerId) -> Vec<PeerId> {
    let overview = shared.overview.lock().clone();
    let others = overview.members.replicas.iter().map(|replica| replica.node).filter(|other| *other != node);
    let current = others.filter(|other| overview.has_caught_up(*other) && !overview.is_stalled(*other)).collect();

    let present = roll_call(shared, current).await;
    present.into_iter().filter(|(_, info)| info.running && !info.full).map(|(other, _)| other).collect()
}

/// Takes the next step. The leader keeps no state for it, so it goes on under the next one.
pub(crate) async fn retire(shared: &Shared) -> Result<Retirement> {
    shared.retired.set(true);
    let step = next_step(shared).await;

    // A full disk may have room for the file only once the replica is gone.
    match (step, save_retirement(shared).await) {
        (Ok(Retirement::Done), Err(cause)) => Err(LogError::Unavailable(format!(
            "the store does not need this node, but it could get a replica after a restart, because {cause}. Stop it \
             with `sinew drain`, and keep it from starting again"
        ))),
        (step, _) => step,
    }
}

async fn save_retirement(shared: &Shared) -> std::result::Result<(), String> {
    match timeout(REQUEST_TIMEOUT, shared.retired.save()).await {
        Ok(saved) => saved.map_err(|error| format!("it cannot write to its data directory: {error}")),
        Err(_) => Err("its disk hangs".to_owned()),
    }
}

/// Lets a node take a replica again, if it is retired. A node that does not answer stays as it is.
pub(super) async fn reinstate(shared: &Shared, node: PeerId) -> Result<()> {
    if !roll_call(shared, vec![node]).await.get(&node).is_some_and(|info| info.retired) {
        Ok(())
    } else if node == shared.config.node {
        reinstate_here(shared).await
    } else {
        call(shared, node, &Call::Reinstate).await
    }
}

pub(super) async fn reinstate_here(shared: &Shared) -> Result<()> {
    shared.retired.set(false);
    if let Err(cause) = save_retirement(shared).await {
        shared.retired.set(true);
        return Err(LogError::Refused(format!("node {} stays retired, because {cause}", shared.config.name)));
    }

    info!("an operator has added this node to the store, so it is no longer retired");
    Ok(())
}

async fn next_step(shared: &Shared) -> Result<Retirement> {
    match ask_leader(shared).await {
        Err(_) if !shared.has_replica() => Ok(Retirement::Done),
        // Until its files are deleted, the members would remember this node as one with a replica.
        Ok(Retirement::Done) if shared.has_replica() && shared.fault().is_none() => {
            let _repeated_in_the_next_step = shared.commands.try_send(Command::Leave);
            Ok(leaving(&shared.members()))
        }
        Err(LogError::Refused(cause)) => {
            warn!(%cause, "this node cannot retire");
            shared.retired.set(false);
            Err(LogError::Refused(cause))
        }
        step => step,
    }
}

async fn ask_leader(shared: &Shared) -> Result<Retirement> {
    let leader = locate::leader(shared).await?;
    if leader == shared.config.node {
        retire_here(shared, leader).await
    } else {
        call(shared, leader, &Call::Retire).await
    }
}

/// The leader's part.
pub(super) async fn retire_here(shared: &Shared, node: PeerId) -> Result<Retirement> {
    if let Some(cause) = shared.refusal() {
        return Err(LogError::Refused(cause));
    }
    shared.read_index().await?;

    let before = shared.members();
    let mut after = before.clone();
    let step = plan(shared, &mut after, node).await?;

    // Another node may retire at the same time. Then the plan is out of date, and the next step makes a new one.
    let edit = |members: &mut Members| {
        if *members == before {
            members.clone_from(&after);
        }
        Ok(())
    };
    change(shared, edit).await?;
    Ok(step)
}

async fn plan(shared: &Shared, members: &mut Members, node: PeerId) -> Result<Retirement> {
    let Some(old) = members.placement(node).cloned() else {
        return Ok(if members.includes(node) { leaving(members) } else { Retirement::Done });
    };

    if let Some(new) = members.placements.iter().find(|it| it.replaces == Some(node)).cloned() {
        let info = roll_call(shared, vec![new.node]).await.remove(&new.node);
        if shared.is_member_up(new.node) && !info.as_ref().is_some_and(|info| info.full) {
            let info = info.ok_or_else(|| LogError::Unavailable(format!("{} does not answer", new.name)))?;
            return Ok(moving(shared, new.name, info.copied_bytes));
        }
        warn!(name = new.name, "the node that was to take a retiring replica is gone or full");
        members.placements.retain(|it| *it != new);
        return Ok(Retirement::Waiting);
    }

    // No majority counts on these, and an operator has chosen the site of a read-only one.
    if old.read_only || old.replaces.is_some() {
        members.placements.retain(|it| *it != old);
        return Ok(leaving(members));
    }

    let Some(new) = free_node(shared, members).await? else { return shrink(shared, members, &old).await };
    info!(old = old.name, new = new.name, "moving the replica of a retiring node");
    members.placements.push(Placement { replaces: Some(node), ..Placement::new(new.node, new.name.clone()) });
    Ok(moving(shared, new.name, 0))
}

fn moving(shared: &Shared, to: String, copied_bytes: u64) -> Retirement {
    let bytes = shared.status().map_or(0, |status| status.bytes + status.index_bytes);
    Retirement::Moving { to, copied_bytes: copied_bytes.min(bytes), bytes }
}

fn leaving(members: &Members) -> Retirement {
    Retirement::Leaving { replicas: members.eligible().count() as u8 }
}

/// Fails if only their paths speak against the free nodes. They may just be busy, which must not shrink the store.
async fn free_node(shared: &Shared, members: &Members) -> Result<Option<Peer>> {
    if members.placements.len() >= MAX_REPLICAS {
        return Ok(None);
    }

    let mut candidates = Candidates::find(shared).await;
    let willing = names(candidates.free.iter().filter(|it| it.is_willing).map(|it| &it.peer));
    candidates.free.retain(|it| it.is_suitable);
    match (candidates.choose(1).pop(), willing) {
        (None, Some(nodes)) => Err(LogError::Unavailable(format!(
            "{nodes} could take the replica, but the path there is slow or relayed; decide with `sinew store replace` \
             or `sinew store remove`"
        ))),
        (chosen, _) => Ok(chosen),
    }
}

/// Any of the other replicas may become the only voter, so all of them must work.
async fn shrink(shared: &Shared, members: &mut Members, old: &Placement) -> Result<Retirement> {
    let is_copying = members.placements.iter().any(|it| it.replaces.is_some() && shared.is_member_up(it.node));
    if is_copying {
        return Ok(Retirement::Waiting);
    }

    let others: Vec<_> = members.eligible().filter(|it| *it != old).cloned().collect();
    let working = working_others(shared, old.node).await;
    if others.is_empty() {
        return Err(LogError::Refused(format!(
            "{} has the last copy of the store that can vote, and no suitable node is free; start one, or name one with \
             `sinew store add`",
            old.name
        )));
    } else if let Some(Placement { node, name, .. }) = others.iter().find(|it| !working.contains(&it.node)) {
        let cause =
            format!("no node is free, and the store cannot shrink while the replica on {name} is down or behind");
        return Err(if shared.is_member_up(*node) { LogError::Unavailable(cause) } else { LogError::Refused(cause) });
    } else if members.is_moving_votes() {
        return Ok(Retirement::Waiting);
    }

    warn!(name = old.name, replicas = others.len(), "no node is free for a retiring replica; shrinking the store");
    members.placements.retain(|it| it != old);
    // It then grows again only onto nodes that stay. A number that an operator has chosen remains wanted.
    if members.automatic {
        members.wanted = others.len() as u8;
    }
    Ok(Retirement::Shrinking { replicas: others.len() as u8 })
}
