//! Reaches the hosts of the invite and the known nodes that are not members, at their client listeners.
//!
//! An invite names client listeners. A node shows its certificate there, receives the list and the other node's overlay
//! addresses, and then connects.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use futures::stream::{self, StreamExt};
use hashbrown::HashSet;
use sinew_access::Refusal;
use sinew_access::report::AccessError;
use sinew_access::request::{Introduction, JoinAnswer, Request};
use sinew_admission::message::{failed, printable};
use sinew_admission::{AccessClient, InviteHosts, Joining, KnownNode};
use sinew_link::{Address, AddressError, Link, race};
use sinew_wire::PeerId;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::mesh_port::MeshPort;
use super::state::State;
use super::targets::{PER_ROUND, Target, Targets};

/// A starting node admits clients once this many nodes have answered.
pub(super) const ENOUGH_ANSWERS: usize = 3;

/// The pause between rounds for a node without a list or without members, and for any other.
const SHORT_PAUSE: Duration = Duration::from_millis(500);
const LONG_PAUSE: Duration = Duration::from_secs(5);

/// For this long, a lost member is left to the overlay's retries. After a short dropout, the contacts would only
/// compete with those for the link.
const OVERLAY_FIRST: Duration = Duration::from_secs(30);

const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The delay between the dials to one node's addresses.
const STAGGER: Duration = Duration::from_millis(100);

/// The addresses for `HOST`, `HOST:PORT` or a URL, as an invite has them. Without a scheme these are QUIC and TLS.
pub fn invite_addresses(text: &str) -> Result<Vec<Address>, AddressError> {
    if text.contains("://") {
        return Ok(vec![text.parse()?]);
    }
    let host = if text.parse::<std::net::Ipv6Addr>().is_ok() { format!("[{text}]") } else { text.to_owned() };
    ["quic", "tls"].iter().map(|scheme| format!("{scheme}://{host}").parse()).collect()
}

/// What came of contacting a target.
enum Outcome {
    /// Why each address has failed.
    Silent(String),
    Ourselves,
    Answered {
        node: PeerId,
        address: Address,
        joined: Result<(), AccessError>,
    },
}

pub(super) async fn run(state: Arc<State>) {
    let mut targets = Targets::default();
    let hosts = state.joined().map(|joined| joined.addresses.clone()).unwrap_or_default();
    *state.control.invite_hosts.lock() =
        InviteHosts { count: hosts.len(), silent: hosts.clone(), ..InviteHosts::default() };
    state.control.joining.lock().hosts = hosts;

    loop {
        let refused = round(&state, &mut targets).await;
        sleep(if is_waiting(&state) && !refused { SHORT_PAUSE } else { LONG_PAUSE }).await;
    }
}

fn is_waiting(state: &State) -> bool {
    state.access().signed().is_none() || (state.mesh.is_some() && !state.has_members())
}

/// Contacts the targets that are due. Returns whether one of them has refused this node.
async fn round(state: &Arc<State>, targets: &mut Targets) -> bool {
    let joining = &state.control.joining;
    let contacts = stream::iter(due(state, targets).await).map(|target| contact(state, target));
    let mut contacts = contacts.buffer_unordered(PER_ROUND);
    let mut answers = 0;
    let mut refused = false;

    while let Some((target, outcome)) = contacts.next().await {
        let is_refusal = matches!(outcome, Outcome::Answered { joined: Err(AccessError::Denied(_)), .. });
        let (node, problem) = match outcome {
            Outcome::Silent(problem) => (None, Some(problem)),
            Outcome::Ourselves => (Some(state.node), None),
            Outcome::Answered { node, address, joined: Ok(()) } => {
                answers += 1;
                let mut joining = joining.lock();
                joining.answering = Some(address.to_string());
                joining.tried = state.mesh.iter().flat_map(|mesh| mesh.overlay().tried(node)).collect();
                (Some(node), None)
            }
            Outcome::Answered { node, address, joined: Err(error) } => {
                if is_refusal {
                    state.note_refusal(&address.to_string(), &error.to_string());
                }
                (Some(node), Some(format!("{address}: {error}")))
            }
        };

        let problem = problem.as_deref().map(printable);
        targets.record(&target, node, problem.clone());
        if let Some(problem) = problem {
            debug!(problem, "no contact with another node");

            // The host that fails last need not be the one that this node could reach.
            let all = if target.key.is_some() { problem } else { targets.problems().join("; ") };
            state.problems.lock().contact = Some(all);
        }
        refused |= is_refusal;
        note_hosts(state, targets);

        if answers >= ENOUGH_ANSWERS {
            state.control.started.cancel();
        }
    }

    // Without a list the node would refuse even its own program, while the overlay may be about to get one.
    if state.access().signed().is_some() || !state.parts.searches || refused {
        state.control.started.cancel();
    }

    if state.has_members() {
        *joining.lock() = Joining::default();
    } else if answers == 0 {
        // A host of the invite may be all there is of its realm.
        let is_host = state.control.invite_hosts.lock().includes_own;
        let mut joining = joining.lock();
        joining.answering = None;
        joining.tried = if is_host { Vec::new() } else { targets.problems() };
    }
    refused
}

fn note_hosts(state: &State, targets: &Targets) {
    let includes_own = targets.has_found(state.node) || is_mapped_to_invite(state);
    if includes_own {
        state.control.joining.lock().hosts.clear();
    }

    let mut hosts = state.control.invite_hosts.lock();
    hosts.includes_own = includes_own;
    hosts.silent = targets.silent();
    hosts.answered = targets.answered();
}

/// Whether others reach this node at a host of the invite. Many NATs don't let it reach itself there.
fn is_mapped_to_invite(state: &State) -> bool {
    let own: Vec<_> = state.mesh.iter().flat_map(|mesh| mesh.overlay().listen_addresses()).collect();
    let is_own =
        |host: &String| own.iter().any(|at| !at.contains("/p2p-circuit") && at.split('/').nth(2) == Some(host));
    state.joined().is_ok_and(|joined| joined.addresses.iter().any(is_own))
}

/// The hosts of the invite and the known nodes whose turn it is, without those that are members.
async fn due(state: &State, targets: &mut Targets) -> Vec<Target> {
    let Ok(joined) = state.joined() else { return Vec::new() };
    let hosts = join_all(joined.addresses.iter().chain(&state.parts.contacts).map(|host| resolve(host))).await;
    let hosts = hosts.into_iter().flatten().map(|addresses| Target { addresses, key: None });

    let members: HashSet<_> = state.members().into_iter().collect();
    let lost: Vec<_> = state.mesh.iter().flat_map(|mesh| mesh.lost_peers()).collect();
    let down: HashSet<_> = lost.iter().map(|peer| peer.info.peer).collect();
    state.control.nodes.forget_absent(|key| members.contains(&key) || down.contains(&key));

    let has_list = state.access().signed().is_some();
    let is_needed = |key: &PeerId| *key != state.node && !(has_list && members.contains(key));
    let known = state.control.nodes.known();
    let is_just_lost = |key: PeerId| lost.iter().any(|one| one.info.peer == key && one.since.elapsed() < OVERLAY_FIRST);
    let absent = known.iter().filter(|node| is_needed(&node.key) && !is_just_lost(node.key)).map(target_of);

    let now = Instant::now();
    targets.set(hosts.chain(absent), now);
    targets.round(is_needed, is_waiting(state), now)
}

/// One target per IP address, because the name of a headless service stands for several nodes.
async fn resolve(text: &str) -> Vec<Vec<Address>> {
    let addresses = invite_addresses(text).unwrap_or_default();
    let Some(Address::Quic { host, port } | Address::Tls { host, port }) =
        addresses.first().filter(|first| first.web().is_none())
    else {
        return vec![addresses];
    };
    let Ok(Ok(resolved)) = timeout(DIAL_TIMEOUT, tokio::net::lookup_host((host.clone(), *port))).await else {
        return vec![addresses];
    };
    let scheme = text.find("://").map_or("", |at| &text[..at + 3]);
    resolved.filter_map(|socket| invite_addresses(&format!("{scheme}{socket}")).ok()).collect()
}

fn target_of(node: &KnownNode) -> Target {
    Target { addresses: crate::pool::dial::addresses(&node.addresses), key: Some(node.key) }
}

async fn contact(state: &Arc<State>, target: Target) -> (Target, Outcome) {
    let mesh_port = MeshPort::of(state, &target);
    let dialled = match &mesh_port {
        Some(port) => port.dial_beside(dial(state, &target)).await,
        None => dial(state, &target).await,
    };

    let outcome = match dialled {
        Ok((address, link)) => {
            let node = link.peer();
            // A WebSocket serves both planes at one address, and its other end may be a proxy.
            let url = address.to_string();
            let at = if url.starts_with("wss://") { url } else { link.remote().to_owned() };

            // On a slow link the rest takes seconds, in which this node must not pass for one that is alone.
            let _running = (node != state.node).then(|| Arc::clone(&state.control.introducing.lock().running));

            match open(state, link).await {
                Ok(_) if node == state.node => Outcome::Ourselves,
                Ok(client) => Outcome::Answered { node, address, joined: join(state, client, &at).await },
                Err(error) => Outcome::Silent(format!("{address}: {error}")),
            }
        }
        Err(problem) => match mesh_port.and_then(|port| port.node()).zip(target.addresses.first().cloned()) {
            Some((node, address)) => Outcome::Answered { node, address, joined: Ok(()) },
            None => Outcome::Silent(problem),
        },
    };
    (target, outcome)
}

/// The first link and its address, or why each address has failed.
async fn dial(state: &State, target: &Target) -> Result<(Address, Link), String> {
    let mut dials = Vec::new();
    for address in &target.addresses {
        dials.push(async move {
            match timeout(DIAL_TIMEOUT, state.parts.dialer.dial(address)).await {
                // The address of a known node's container bridge leads to this host.
                Ok(Ok(link)) if target.key.is_some() && link.peer() == state.node => {
                    Err(format!("{address}: this node answers there"))
                }
                Ok(Ok(link)) => Ok((address.clone(), link)),
                Ok(Err(error)) => Err(error.to_string()),
                Err(_) => Err(format!("{address}: no answer")),
            }
        });
    }

    race(dials, STAGGER).await.map_err(|mut problems| {
        problems.sort();
        problems.dedup();
        problems.join("; ")
    })
}

async fn open(state: &State, link: Link) -> Result<AccessClient, AccessError> {
    AccessClient::open(link, &state.parts.gateway.config().realm).await
}

async fn join(state: &Arc<State>, mut client: AccessClient, at: &str) -> Result<(), AccessError> {
    let peer = client.node();
    let Introduction { certificate, mesh: addresses, sync } =
        match client.ask(&Request::Join(state.introduction(state.request().await?)?)).await? {
            JoinAnswer::Admitted(theirs) => *theirs,
            JoinAnswer::Revoked(proof) => return Err(state.take_revocation(proof).await),
        };
    state.take_update(peer, sync).await?;
    state.admit_node(peer, certificate).map_err(|refusal| match refusal {
        Refusal::NoList => failed("its list is older than this node's invite or last list"),
        refusal => failed(refusal),
    })?;
    if let Some(mesh) = &state.mesh {
        mesh.overlay().add_addresses(peer, &addresses);
        mesh.overlay().add_answered(peer, at);
        mesh.introduce(peer).await;
    }
    Ok(())
}

/// After each change, removes the members that are no longer admitted.
pub(super) async fn expel(state: Arc<State>) {
    let (mut applied, mut notices) = (state.applied.subscribe(), tokio::task::JoinSet::new());
    loop {
        let expelled = std::mem::take(&mut *state.expelled.lock());
        if let Some(mesh) = &state.mesh {
            mesh.apply_filters(expelled.iter().map(|node| node.key).collect()).await;
        }
        while notices.try_join_next().is_some() {}
        for node in expelled {
            notices.spawn(notify_revoked(Arc::clone(&state), node));
        }
        let _never_closed = applied.changed().await;
    }
}

/// A revoked node gets no more lists. With the proof of its revocation, it sends its clients to other nodes.
async fn notify_revoked(state: Arc<State>, node: KnownNode) -> Result<(), AccessError> {
    let Some(proof) = state.prove_revoked(node.key, node.certificate.as_ref()) else { return Ok(()) };
    let (_, link) = dial(&state, &target_of(&node)).await.map_err(failed)?;
    open(&state, link).await?.ask(&Request::Revoked(proof)).await
}
