//! The requests of `sinew store` and `--replicas`. Any node takes them, and passes changes on to the leader.

use std::time::Duration;

use sinew_connection::clock;
use sinew_wire::PeerId;
use tokio::time::{sleep, timeout};

use super::calls::{Call, Info, call, survey};
use super::place::{POLL, add_missing, change};
use super::{leave, locate};
use crate::channel::json;
use crate::consensus::members::{FORMAT, MAX_REPLICAS, Members, Placement, SERVED_FORMAT};
use crate::error::{LogError, Result};
use crate::network::is_named;
use crate::shared::{Command, REQUEST_TIMEOUT, Shared};
use crate::status::{Recovery, RecoveryMode, Status, StoreRequest};

/// For this long after its creation, requests wait for a log's first replicas. JetStream's clients wait 5 s.
const FIRST_REPLICAS: Duration = Duration::from_secs(3);

/// How long a reply waits for a change to complete. The change continues after that.
const COMPLETION: Duration = Duration::from_secs(8);

pub(crate) async fn execute(shared: &Shared, request: StoreRequest) -> Result<Vec<u8>> {
    match request {
        StoreRequest::Recover { confirm: false } => Ok(json(&recover(shared, false).await?)),
        StoreRequest::Recover { confirm: true } | StoreRequest::RecoverAhead => Ok(json(&recover(shared, true).await?)),
        StoreRequest::Status => Ok(json(&status(shared).await?)),
        request => {
            let status = match locate::leader(shared).await? {
                leader if leader == shared.config.node => execute_here(shared, request).await?,
                leader => {
                    if matches!(request, StoreRequest::Upgrade) {
                        // It would switch only to the newest format that it knows.
                        check_release(shared, leader, "the leader").await?;
                    }
                    call(shared, leader, &Call::Operator(request)).await?
                }
            };
            Ok(json(&status))
        }
    }
}

/// The leader's status if it answers, because only the leader is sure to be current.
async fn status(shared: &Shared) -> Result<Status> {
    let request = Call::Operator(StoreRequest::Status);
    let Some(local) = shared.status() else {
        let node = locate::any_replica(shared).await;
        // A stopped replica can still say why it is stopped.
        let node = node.or_else(|error| locate::replicas(shared).first().map(|peer| peer.node).ok_or(error))?;
        return call(shared, node, &request).await;
    };
    let leader = shared.view.borrow().leader.filter(|leader| *leader != shared.config.node);
    let Some(leader) = leader else { return Ok(local) };
    Ok(timeout(REQUEST_TIMEOUT / 3, call(shared, leader, &request)).await.ok().and_then(Result::ok).unwrap_or(local))
}

pub(crate) async fn want(shared: &Shared, replicas: u8) -> Result<Vec<String>> {
    match locate::leader(shared).await? {
        leader if leader == shared.config.node => want_here(shared, replicas).await,
        leader => call(shared, leader, &Call::Want(replicas)).await,
    }
}

pub(super) async fn want_here(shared: &Shared, replicas: u8) -> Result<Vec<String>> {
    let before = shared.members();
    if replicas > before.wanted || (replicas == before.wanted && before.automatic) {
        let raise = |members: &mut Members| {
            members.wanted = members.wanted.max(replicas);
            members.automatic = false;
            check_count(replicas.into())
        };
        change(shared, raise).await?;
        add_missing(shared).await?;
    }

    let created = *shared.created.lock();
    if usize::from(replicas) > before.voters.len() {
        wait_until(shared, Members::is_complete).await;
    } else if let Some(left) = created.and_then(|created| FIRST_REPLICAS.checked_sub(clock::since(created))) {
        // Then the first write is already on several disks.
        let placed = async {
            let _the_leader_tries_again = add_missing(shared).await;
            wait_until(shared, Members::is_complete).await;
        };
        let _continues_in_the_background = timeout(left, placed).await;
    }

    let mut names: Vec<_> = shared.members().eligible().map(|placement| placement.name.clone()).collect();
    names.sort();
    Ok(names)
}

pub(super) async fn execute_here(shared: &Shared, request: StoreRequest) -> Result<Status> {
    match request {
        StoreRequest::Status | StoreRequest::Recover { .. } | StoreRequest::RecoverAhead => {
            return shared.status().ok_or_else(LogError::not_running);
        }
        StoreRequest::Add { node, read_only } => {
            add(shared, Placement { read_only, ..resolve(shared, &node, false)? }).await?;
        }
        StoreRequest::Replace { old, new } => replace(shared, &old, &new).await?,
        StoreRequest::Want { replicas } => set_wanted(shared, replicas).await?,
        StoreRequest::ConfirmTime => return confirm_time(shared).await,
        StoreRequest::Upgrade => return upgrade(shared).await,
        StoreRequest::Remove { node } if successor(shared, &node).is_some() => {}
        StoreRequest::Remove { node } => remove(shared, resolve(shared, &node, true)?.node).await?,
    }
    // A leader that removes itself hands over, and may never learn that it is gone.
    let is_placed = |members: &Members| members.placement(shared.config.node).is_some();
    wait_until(shared, |members| members.is_complete() || (!is_placed(members) && !shared.has_replica())).await;
    status(shared).await
}

async fn replace(shared: &Shared, old: &str, new: &str) -> Result<()> {
    let old_place = successor(shared, old).map_or_else(|| resolve(shared, old, true), Ok)?;
    let new = resolve(shared, new, false)?;
    if old_place.node != new.node {
        add(shared, Placement { read_only: old_place.read_only, replaces: Some(old_place.node), ..new }).await
    } else if succeeds(&old_place, old) {
        Ok(())
    } else {
        Err(LogError::Refused(format!("cannot replace {} with itself", old_place.name)))
    }
}

/// The newcomer that has replaced the node `text` before the operator could.
fn successor(shared: &Shared, text: &str) -> Option<Placement> {
    let placements = shared.members().placements;
    let is_placed = placements.iter().any(|it| is_named(it.node, &it.name, text));
    placements.into_iter().find(|it| !is_placed && succeeds(it, text))
}

fn succeeds(placement: &Placement, text: &str) -> bool {
    placement.predecessor.as_ref().is_some_and(|(node, name)| is_named(*node, name, text))
}

async fn set_wanted(shared: &Shared, replicas: u8) -> Result<()> {
    let edit = |members: &mut Members| {
        let present = members.eligible().count();
        if usize::from(replicas) < present {
            return Err(LogError::Refused(format!(
                "the log has {present} replicas; use `sinew store remove` for fewer"
            )));
        }

        members.wanted = replicas;
        members.automatic = false;
        check_count(replicas.into())
    };
    change(shared, edit).await?;
    add_missing(shared).await
}

async fn upgrade(shared: &Shared) -> Result<Status> {
    let before = shared.members();
    if before.format < FORMAT {
        for Placement { node, name, .. } in before.placements.iter().filter(|other| other.node != shared.config.node) {
            check_release(shared, *node, name).await?;
        }
        let raise = |members: &mut Members| {
            members.format = FORMAT;
            Ok(())
        };
        let (applied, store) = (shared.overview.lock().applied, shared.running()?.store);
        change(shared, raise).await?;
        wait_until(shared, |_| store.state_index() > applied).await;
    }
    status(shared).await
}

async fn confirm_time(shared: &Shared) -> Result<Status> {
    let is_confirmed = || shared.time.lock().calendar.reading().witness.is_some();
    shared.time.lock().is_confirmed = true;
    wait_until(shared, |_| {
        let is_taken = !shared.time.lock().is_confirmed;
        is_taken && is_confirmed()
    })
    .await;
    if !is_confirmed() {
        return Err(LogError::unavailable("the log has not stored the confirmation; see `sinew store`"));
    }
    status(shared).await
}

async fn check_release(shared: &Shared, node: PeerId, name: &str) -> Result<()> {
    let problem = match call::<Info>(shared, node, &Call::Info).await {
        Ok(info) if info.format >= FORMAT => return Ok(()),
        Ok(_) => concat!("runs an earlier release than ", env!("CARGO_PKG_VERSION"), "; upgrade that node first"),
        Err(_) => "does not answer; start it, or remove its replica first",
    };
    Err(LogError::Refused(format!("the log stays as it is, because {name} {problem}")))
}

async fn wait_until(shared: &Shared, done: impl Fn(&Members) -> bool) {
    let deadline = clock::now() + COMPLETION;
    while !done(&shared.members()) && clock::now() < deadline {
        sleep(POLL).await;
    }
}

async fn add(shared: &Shared, new: Placement) -> Result<()> {
    leave::reinstate(shared, new.node).await?;

    if !shared.members().includes(new.node)
        && let Some(obstacle) = call::<Info>(shared, new.node, &Call::Info)
            .await
            .map_or(Some("it does not answer"), |info| info.obstacle(shared))
    {
        return Err(LogError::Refused(format!("node {} cannot take a replica: {obstacle}", new.name)));
    }
    let edit = |members: &mut Members| {
        let new = Placement { replaces: new.replaces.filter(|old| members.placement(*old).is_some()), ..new.clone() };
        // The operator's choice overrides the leader's.
        members.placements.retain(|it| new.replaces.is_none() || it.stands_in_for() != new.replaces);
        match members.placements.iter_mut().find(|placement| placement.node == new.node) {
            Some(placement) if new.replaces.is_some() && *placement != new => {
                return Err(LogError::Refused(format!("{} already has a replica; use `sinew store remove`", new.name)));
            }
            Some(placement) => *placement = new,
            None => members.placements.push(new),
        }
        members.wanted = members.wanted.max(members.eligible().count() as u8);
        check(members)
    };
    change(shared, edit).await?;
    wait_until(shared, |_| !shared.is_leading() || shared.overview.lock().has_caught_up(new.node)).await;
    Ok(())
}

async fn remove(shared: &Shared, node: PeerId) -> Result<()> {
    let overview = shared.overview.lock().clone();
    let votes = |node| overview.members.voters.iter().any(|id| overview.members.node_of(*id) == Some(node));
    let works = |node| overview.is_up(node) && !overview.is_stalled(node);
    let down = overview.members.placements.iter().find(|other| votes(other.node) && !works(other.node));
    if let Some(Placement { name, .. }) = down.filter(|_| votes(node) && works(node)) {
        return Err(LogError::Refused(format!("{name} is down; start, replace or remove it before a working voter")));
    }

    let info = call::<Info>(shared, node, &Call::Info);
    let is_alive = overview.is_up(node) || matches!(timeout(REQUEST_TIMEOUT / 3, info).await, Ok(Ok(_)));
    let edit = |members: &mut Members| {
        let counted = members.eligible().any(|placement| placement.node == node);
        members.placements.retain(|placement| placement.node != node);
        for placement in &mut members.placements {
            placement.replaces.take_if(|old| *old == node);
        }
        // Otherwise the leader would add the replica again. The place of a dead node is for the next suitable one.
        if is_alive && counted {
            members.automatic = false;
            members.wanted = members.wanted.min(members.eligible().count() as u8);
        }
        check(members)
    };
    change(shared, edit).await
}

fn check(members: &Members) -> Result<()> {
    if members.eligible().next().is_none() {
        return Err(LogError::Refused("this is the last replica that can vote; add another one first".to_owned()));
    }
    check_count(members.placements.len())
}

fn check_count(replicas: usize) -> Result<()> {
    if replicas > MAX_REPLICAS {
        return Err(LogError::Refused(format!("a log has at most {MAX_REPLICAS} replicas, not {replicas}")));
    }
    Ok(())
}

/// The node that `text` names, among those with a replica or else among those that are up.
fn resolve(shared: &Shared, text: &str, has_replica: bool) -> Result<Placement> {
    let (nodes, group) = if has_replica {
        (shared.members().placements, "nodes with a replica")
    } else {
        let up = shared.peers().into_iter().filter(|peer| peer.up).map(|peer| Placement::new(peer.node, peer.name));
        (
            up.chain([Placement::new(shared.config.node, shared.config.name.clone())]).collect(),
            "nodes that are up and support streams",
        )
    };
    let (mut named, others): (Vec<_>, Vec<_>) = nodes.into_iter().partition(|it| is_named(it.node, &it.name, text));
    let list = |nodes: &[Placement]| {
        let names = nodes.iter().take(MAX_REPLICAS).map(|it| format!("{} ({})", it.name, it.node.short()));
        names.collect::<Vec<_>>().join(", ")
    };
    match named.len() {
        1 => Ok(named.remove(0)),
        0 => Err(LogError::Refused(format!("`{text}` is not among the {group}: {}", list(&others)))),
        _ => Err(LogError::Refused(format!("several nodes are named `{text}`; use an id: {}", list(&named)))),
    }
}

async fn recover(shared: &Shared, is_forced: bool) -> Result<Recovery> {
    if !shared.has_replica() {
        let name = &shared.config.name;
        return Err(LogError::Refused(format!(
            "node {name} has no replica; connect to the node that should take over"
        )));
    }
    // Unlike the last known leader, a confirmed read proves that a majority is up.
    let works = shared.running().is_ok() && shared.read_index().await.is_ok();
    let others = survey(shared, locate::replicas(shared)).await;
    if works || shared.is_leading() || others.iter().any(|(_, info)| info.as_ref().is_some_and(|info| info.leading)) {
        let advice = "the log has a leader and needs no recovery; to drop a lost node, use `sinew store remove`, \
                      and to restore a backup, stop the other replicas first";
        return Err(LogError::Refused(advice.to_owned()));
    }
    let answered =
        |node| node == shared.config.node || others.iter().any(|(peer, info)| peer.node == node && info.is_some());
    let silent = shared.members().placements.into_iter().filter(|it| !answered(it.node)).map(|it| it.name).collect();
    let mode = if is_forced { RecoveryMode::Force { format: SERVED_FORMAT } } else { RecoveryMode::Preview };
    let recovery = shared.command(|reply| Command::Recover { mode, reply }).await?;
    if recovery.done {
        locate::leader(shared).await?;
    }
    let others =
        others.into_iter().filter_map(|(peer, info)| Some((peer.name, info.filter(|info| info.running)?.last)));
    Ok(Recovery { ahead: others.filter(|(_, last)| *last > recovery.last_batch).collect(), silent, ..recovery })
}
