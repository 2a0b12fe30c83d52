//! Collects the reports of all nodes for the operator.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::join_all;
use hashbrown::HashSet;
use serde::de::DeserializeOwned;
use sinew_access::report::{AccessError, Closing, DeniedRow, NodeReport, NodeState, StoppedNode};
use sinew_access::request::{Detail, Request};
use sinew_access::{Access, Entry, FIELDS, SignedList, Verb};
use sinew_admission::KnownNode;
use sinew_admission::denials::now;
use sinew_admission::message::failed;
use sinew_admission::nodes::{describe, is_expected};
use sinew_join::Applicant;
use sinew_membership::{NodeInfo, Tag};
use sinew_topic::Topic;
use sinew_wire::PeerId;
use tokio::time::timeout;

use super::state::{State, blocking};
use crate::realm::info::LostPeer;

/// How long a member has to answer, and how long if a whole list has to be transferred.
const SHORT_TIMEOUT: Duration = Duration::from_secs(2);
const LONG_TIMEOUT: Duration = Duration::from_secs(10);

/// Rows of refusals in one answer. Each node gets an equal share, and the rest counts as evicted.
const MAX_ROWS: usize = 32_768;

/// Rows for one node's retained values. The rest counts as evicted, and appears once these are allowed.
const MAX_RETAINED_ROWS: usize = 1_024;

pub(super) async fn collect(state: &Arc<State>, detail: Detail, all: bool) -> Result<Vec<NodeReport>, AccessError> {
    let (shared, wanted) = (Arc::clone(state), detail.clone());
    let mut reports = vec![blocking(move || own(&shared, &wanted)).await??];
    let Some(mesh) = state.mesh.as_ref().filter(|_| all) else { return Ok(reports) };
    let limit = if matches!(detail, Detail::DryRun(_)) { LONG_TIMEOUT } else { SHORT_TIMEOUT };
    let (request, records) = (Request::Report { detail, all: false }, mesh.records());
    reports.extend(join_all(records.iter().map(|record| of_member(state, &record.info, &request, limit))).await);

    let mut reported: HashSet<_> = reports.iter().map(|report| report.key).collect();
    let absent = failed_or_known(state, mesh.lost_peers()).filter(|node| reported.insert(node.key));
    reports.extend(absent.map(|node| empty(node, NodeState::Down)));
    let share = MAX_ROWS / reports.len();
    let (mut stopped, mut forgotten) = (HashSet::new(), HashSet::new());
    for report in &mut reports {
        // Most members name the same nodes.
        report.stopped.retain(|node| stopped.insert(node.key));
        report.forgotten.retain(|key| forgotten.insert(*key));

        report.denied_evicted += report.denied.len().saturating_sub(share) as u64;
        report.denied.truncate(share);
    }
    Ok(reports)
}

/// The nodes to report even while they are down. A node may occur twice, first with its certificate.
fn failed_or_known(state: &State, lost: Vec<LostPeer>) -> impl Iterator<Item = KnownNode> {
    let mut known = state.control.nodes.known();
    known.retain(|node| lost.iter().any(|peer| peer.info.peer == node.key) || !state.control.nodes.is_transient(node));
    // Under an open list, a failed member need not have joined.
    let failed = lost.into_iter().map(|peer| KnownNode::new(peer.info.peer, peer.name.unwrap_or_default(), None));
    known.into_iter().chain(failed)
}

fn own(state: &State, detail: &Detail) -> Result<NodeReport, AccessError> {
    // Waits for a change that is being applied, so that `closed` belongs to `head`.
    let applying = state.spread.blocking_lock();
    let (access, closed) = (state.access(), state.closed.load(Relaxed));
    let confirmed = state.is_confirmed();
    drop(applying);
    let certificate = Some(state.joined()?.certificate.clone());
    let mut report = NodeReport::new(state.node, state.parts.name.clone(), certificate, NodeState::Answered);
    (report.joined, report.started_open, report.clock, report.closed) = (true, state.parts.started_open, now(), closed);
    report.head = access.signed().map(|signed| signed.head().to_string());
    report.confirmed = Some(confirmed);
    report.saved = Some(*state.saved_head.lock() == report.head);
    report.unsaved_key = state.parts.unsaved_key;
    report.hosts = hosts(state.mesh.iter().flat_map(|mesh| mesh.overlay().listen_addresses()));
    report.fields = FIELDS.iter().map(ToString::to_string).collect();
    report.problem = state.problem().or_else(|| state.control.invitation.problem().filter(|_| report.head.is_none()));
    report.denied_evicted = state.control.denials.evicted();

    let members: HashSet<_> = state.members().into_iter().collect();
    for node in state.control.nodes.known().into_iter().filter(|node| !members.contains(&node.key)) {
        if node.is_forgotten {
            report.forgotten.push(node.key);
        } else if is_expected(&node) && node.key != state.node {
            report.stopped.push(StoppedNode { key: node.key, name: node.name, certificate: node.certificate });
        }
    }

    match detail {
        Detail::None => {}
        Detail::Denied => {
            let mut retained = retained_until_closed(state, &access)?;
            report.denied_evicted += retained.len().saturating_sub(MAX_RETAINED_ROWS) as u64;
            retained.truncate(MAX_RETAINED_ROWS);
            report.denied = [retained, state.control.denials.rows()].concat();
        }
        Detail::History => report.history = state.parts.store.history(),
        Detail::DryRun(list) => {
            let preview = list.parse().and_then(|list| access.preview(&list)).map_err(failed)?;
            report.would_close = state.control.clients.refused_by(&preview);
            report.would_remove = state.parts.gateway.pubsub().retained_refused_by(&preview).len() as u64;
            if let Some(refusal) = preview.refuses_node(state.node, report.certificate.as_ref(), now()) {
                let (key, name, reason) = (Some(state.node), Some(report.name.clone()), refusal.to_string());
                let (protocol, address) = Default::default();
                report.would_close.push(Closing { key, name, protocol, address, node: true, reason });
            }
        }
    }
    Ok(report)
}

/// While the list is open, a row for each retained value that closing it would remove. Such a value may be older than
/// the list, and then no refusal was recorded for it.
fn retained_until_closed(state: &State, access: &Access) -> Result<Vec<DeniedRow>, AccessError> {
    let now = now();
    let Some(list) = access.signed().filter(|_| access.is_open(now)).map(SignedList::list) else {
        return Ok(Vec::new());
    };
    let closed = list.close().and_then(|closed| access.preview(&closed)).map_err(failed)?;
    let row = |(key, topic): (PeerId, Topic)| DeniedRow {
        key: Some(key),
        name: if let Some((_, Entry::Client(name, _))) = list.by_key(key) { Some(name.to_string()) } else { None },
        address: "a retained value".to_owned(),
        protocol: "sinew".to_owned(),
        action: Verb::Publish.as_str().to_owned(),
        subject: topic.to_string(),
        reason: "closing the list would remove this value".to_owned(),
        enforced: false,
        count: 1,
        first: now,
        last: now,
    };
    Ok(state.parts.gateway.pubsub().retained_refused_by(&closed).into_iter().map(row).collect())
}

async fn of_member(state: &State, info: &NodeInfo, request: &Request, limit: Duration) -> NodeReport {
    let mut node = describe(info);
    // The operator turns certificates into lines, so only those that this node has accepted are passed on.
    let is_listed = state.control.nodes.is_listed(node.key);
    node.certificate = node.certificate.filter(|certificate| is_listed && certificate.key == info.peer);
    if !is_listed || !Tag::Realm.is_in(info) {
        let mut report = empty(node, NodeState::Answered);
        report.clock = now();
        return report;
    }
    let Some([mut report]) = ask::<[NodeReport; 1]>(state, node.key, request, limit).await else {
        return empty(node, NodeState::Silent);
    };
    (report.key, report.name, report.certificate) = (node.key, node.name, node.certificate);
    report
}

fn empty(node: KnownNode, state: NodeState) -> NodeReport {
    let mut report = NodeReport::new(node.key, node.name, node.certificate, state);
    report.unsaved_key = node.unsaved_key;
    report.hosts = hosts(node.addresses.into_iter());
    report
}

/// The IPv4 addresses in a node's URLs or multiaddresses, without those of loopback and of relays.
fn hosts(addresses: impl Iterator<Item = String>) -> Vec<String> {
    let own = addresses.filter(|address| !address.contains("/p2p-circuit"));
    let found = own.filter_map(|address| address.split(['/', ':']).find_map(|part| part.parse::<Ipv4Addr>().ok()));
    found.filter(|ip| !ip.is_loopback()).collect::<BTreeSet<_>>().iter().map(Ipv4Addr::to_string).collect()
}

/// Finds a stored list. One that lost after a partition is stored only on the nodes of that side.
pub(super) async fn stored(state: &Arc<State>, head: String, all: bool) -> Result<Option<String>, AccessError> {
    let (store, wanted) = (Arc::clone(&state.parts.store), head.clone());
    let local = blocking(move || store.stored_list(&wanted)).await?;
    if local.is_some() || !all {
        return Ok(local);
    }
    let mut holders = collect(state, Detail::History, true).await?;
    holders.retain(|report| report.history.contains(&head));
    let request = Request::Stored { head, all: false };
    for holder in holders {
        if let Some(Some(list)) = ask(state, holder.key, &request, LONG_TIMEOUT).await {
            return Ok(Some(list));
        }
    }
    Ok(None)
}

async fn ask<T: DeserializeOwned>(state: &State, member: PeerId, request: &Request, limit: Duration) -> Option<T> {
    timeout(limit, async { state.connect(member).await?.ask(request).await }).await.ok()?.ok()
}
