//! The leader chooses nodes for missing and failed replicas, and invites the nodes whose replica is not running.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use sinew_connection::clock;
use sinew_wire::PeerId;
use tokio::time::{MissedTickBehavior, sleep};
use tracing::{debug, info, warn};

use super::calls::{Call, Info, call};
use super::candidates::{Candidates, has_stayed};
use crate::consensus::members::{DEFAULT_REPLICAS, MAX_REPLICAS, Members, Placement, Replica, SERVED_FORMAT};
use crate::error::{LogError, Result};
use crate::host::{HashMap, HashSet};
use crate::network::names;
use crate::shared::{Event, Offer, Shared};

pub(super) const POLL: Duration = Duration::from_millis(20);
const INVITE_INTERVAL: Duration = Duration::from_millis(250);
/// The pause before the same nodes are asked again whether they can take a replica. It doubles up to the longest.
const SURVEY_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_SURVEY_PAUSE: Duration = Duration::from_secs(30);

/// Changes the members on the leader, and waits until that is applied. `edit` must be idempotent.
pub(super) async fn change(shared: &Shared, edit: impl Fn(&mut Members) -> Result<()>) -> Result<()> {
    loop {
        let (old, is_leading) = (shared.members(), shared.is_leading());
        let mut new = old.clone();
        edit(&mut new)?;
        if new == old {
            return Ok(());
        } else if !is_leading {
            return Err(LogError::NotLeader);
        }
        let _noticed_in_the_next_round = shared.running()?.events.send(Event::Change(Box::new((old, new)))).await;
        sleep(POLL).await;
    }
}

/// Runs as long as the replica does.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut view = shared.view.subscribe();
    while let Ok(term) = view.wait_for(|view| view.leading).await.map(|view| view.term) {
        tokio::select! {
            _ = view.wait_for(|view| !view.leading || view.term != term) => {}
            () = keep_inviting(&shared) => {}
            () = keep_placing(&shared) => {}
        }
    }
}

async fn keep_inviting(shared: &Shared) {
    // A dead node takes seconds to fail, and must not delay the one that replaces it.
    let mut invitations = FuturesUnordered::new();
    let mut open = HashSet::default();
    let mut rounds = tokio::time::interval(INVITE_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = rounds.tick() => {
                for node in absent(shared).into_iter().filter(|node| open.insert(*node)) {
                    invitations.push(async move {
                        if let Err(error) = invite(shared, node).await {
                            debug!(%error, "a node did not start its replica");
                        }
                        node
                    });
                }
            }
            Some(node) = invitations.next() => {
                open.remove(&node);
            }
        }
    }
}

/// The nodes to invite. A log that has lost against another one must not refill the nodes that have left it.
fn absent(shared: &Shared) -> Vec<PeerId> {
    let has_lost = shared.refusal().is_some();
    let overview = shared.overview.lock();
    let placed = overview.members.placements.iter().map(|placement| placement.node);
    placed.filter(|node| !has_lost && !overview.is_up(*node)).collect()
}

async fn keep_placing(shared: &Shared) {
    // Each leader counts anew, so that an outage of the whole log replaces nobody.
    let mut failed_since = HashMap::default();
    let mut last_situation = None;
    let mut surveyed = clock::now();
    let mut pause = SURVEY_PAUSE;
    loop {
        sleep(SURVEY_PAUSE / 2).await;
        let _no_longer_leading = drop_stand_ins(shared).await;
        let overdue = overdue(shared, &mut failed_since);
        let members = shared.members();
        let is_complete = overdue.is_none() && members.missing() + members.growth() == 0;
        if is_complete || shared.refusal().is_some() || shared.awaits_access_list() {
            last_situation = None;
            continue;
        }

        let situation = Some((members, overdue.clone(), shared.paths().len(), staying(shared)));
        if situation != last_situation {
            pause = SURVEY_PAUSE;
        } else if clock::since(surveyed) >= pause {
            pause = LONGEST_SURVEY_PAUSE.min(2 * pause);
        } else {
            continue;
        }
        last_situation = situation;
        surveyed = clock::now();

        let _no_longer_leading = add_missing(shared).await;
        let Some((old, cause)) = overdue else { continue };
        if cause == Cause::Failed
            && call::<Info>(shared, old.node, &Call::Info).await.is_ok_and(|info| info.is_loading())
        {
            failed_since.remove(&old.node);
        } else {
            let _no_longer_leading = replace(shared, &old, cause).await;
        }
    }
}

/// Ends the copy to a newcomer if the old replica is back.
async fn drop_stand_ins(shared: &Shared) -> Result<()> {
    let overview = shared.overview.lock().clone();
    let is_needless = |it: &Placement| it.stands_in_for().is_some_and(|old| overview.is_up(old));
    let Some(needless) = overview.members.placements.iter().find(|it| is_needless(it)) else { return Ok(()) };

    info!(name = needless.name, "a replica is back; dropping the copy that was to replace it");
    let edit = |members: &mut Members| {
        members.placements.retain(|it| it != needless);
        Ok(())
    };
    change(shared, edit).await
}

/// Why a replica is replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    /// Its node has left the mesh. That may be a restart, unless a newcomer is there to take its place.
    Left,
    /// It has not worked for `heal_after`.
    Failed,
}

/// The next replica to replace. While one replacement is under way, only its new replica can be that.
fn overdue(shared: &Shared, failed_since: &mut HashMap<PeerId, Instant>) -> Option<(Placement, Cause)> {
    let overview = shared.overview.lock().clone();
    let placements = &overview.members.placements;
    // An operator has chosen the site of a read-only replica.
    let failed: Vec<_> = placements.iter().filter(|it| !it.read_only && overview.has_failed(it.node)).collect();
    let since = |node| failed_since.get(&node).copied().unwrap_or_else(clock::now);
    *failed_since = failed.iter().map(|it| (it.node, since(it.node))).collect();

    let is_replacing = placements.iter().any(|it| it.replaces.is_some() && !it.read_only);
    let cause = |node: PeerId| {
        let has_left = overview.members.has_several_voters() && !overview.is_up(node) && !shared.is_member_up(node);
        let is_due = clock::since(failed_since[&node]) >= shared.config.heal_after;
        if is_due { Some(Cause::Failed) } else { has_left.then_some(Cause::Left) }
    };
    let next = failed.into_iter().filter(|it| it.node != shared.config.node && it.replaces.is_some() == is_replacing);
    let votes = |it: &Placement| overview.members.newest_on(it.node).is_some_and(|id| overview.members.votes(id));
    next.filter_map(|it| Some((it.clone(), cause(it.node)?))).max_by_key(|(it, cause)| (*cause, votes(it)))
}

/// Does nothing unless a suitable node is free. The old replica leaves when the new one has caught up.
async fn replace(shared: &Shared, old: &Placement, cause: Cause) -> Result<()> {
    let mut candidates = Candidates::find(shared).await;
    candidates.free.retain(|it| it.is_suitable && (cause == Cause::Failed || it.is_newcomer()));
    let Some(new) = candidates.choose(1).pop() else {
        debug!(name = old.name, "no suitable node is free to replace a failed replica");
        return Ok(());
    };

    let edit = |members: &mut Members| {
        let is_replaced = members.placements.iter().any(|other| other.replaces == Some(old.node));
        if members.placements.contains(old) && !is_replaced && !members.includes(new.node) {
            // A replacement that has failed itself passes its task on.
            members.placements.retain(|other| other != old || old.replaces.is_none());
            let replaces = old.replaces.or(Some(old.node));
            let predecessor = match old.replaces {
                Some(_) => old.predecessor.clone(),
                None => (cause == Cause::Left).then(|| (old.node, old.name.clone())),
            };
            members.placements.push(Placement { replaces, predecessor, ..Placement::new(new.node, new.name.clone()) });
            members.placements.truncate(MAX_REPLICAS);
        }
        Ok(())
    };
    warn!(old = old.name, new = new.name, ?cause, "replacing a failed replica");
    shared.counters.replacements.inc();
    change(shared, edit).await
}

async fn invite(shared: &Shared, node: PeerId) -> Result<()> {
    let format = shared.overview.lock().members.format;
    if format > SERVED_FORMAT && call::<Info>(shared, node, &Call::Info).await?.format < format {
        return Err(LogError::Refused(format!("the release of node {} is too old for the log's format", node.short())));
    }
    let Some(id) = call(shared, node, &Call::Invite(shared.log_id().ok_or(LogError::NotLeader)?)).await? else {
        return Ok(());
    };
    let admit = |members: &mut Members| {
        members.admit(Replica { id, node });
        Ok(())
    };
    change(shared, admit).await
}

/// How many other members [have stayed](has_stayed).
fn staying(shared: &Shared) -> usize {
    shared.paths().iter().filter(|path| has_stayed(shared, path.since)).count()
}

/// Adds placements up to the wanted number or the default one, as far as there are nodes for them.
pub(super) async fn add_missing(shared: &Shared) -> Result<()> {
    let before = shared.members();
    let grows = before.missing() == 0;
    let count = if grows { before.growth() } else { before.missing() };
    let may_grow = || shared.config.offer == Offer::Auto && staying(shared) >= count;
    if count == 0 || (grows && !may_grow()) || shared.refusal().is_some() {
        return Ok(());
    }

    let mut candidates = Candidates::find(shared).await;
    // Two visitors with a vote each would take the majority with them.
    candidates.free.retain(|it| !before.automatic || (it.is_suitable && (it.has_stayed || !grows)));
    let chosen = candidates.choose(count);
    if chosen.is_empty() || (grows && chosen.len() < count) {
        debug!(count, found = chosen.len(), "too few nodes can take a replica");
        return Ok(());
    }

    let add = |members: &mut Members| {
        if grows && members.growth() > 0 {
            members.wanted = DEFAULT_REPLICAS;
        }
        for peer in &chosen {
            if members.missing() > 0 && !members.includes(peer.node) {
                members.placements.push(Placement::new(peer.node, peer.name.clone()));
            }
        }
        Ok(())
    };
    info!(nodes = names(chosen.iter()), "adding replicas");
    change(shared, add).await
}
