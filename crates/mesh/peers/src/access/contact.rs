//! Reaches the nodes that are not members, at their client listeners.
//!
//! The overlay refuses a node whose certificate it has not seen. So a node first shows its certificate here, receives
//! the list and the other node's overlay addresses, and only then connects.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, select_ok};
use futures::stream::{self, StreamExt};
use hashbrown::{HashMap, HashSet};
use rand::seq::SliceRandom;
use sinew_access::Refusal;
use sinew_access::report::AccessError;
use sinew_access::request::{Introduction, JoinAnswer, Request};
use sinew_link::{Address, AddressError};
use sinew_wire::PeerId;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::client::AccessClient;
use super::joining::Joining;
use super::message::failed;
use super::state::{State, expulsion};
use super::store::KnownNode;

/// Nodes contacted per round, all at once.
const PER_ROUND: usize = 8;

/// A starting node admits clients once this many nodes have answered.
const ENOUGH_ANSWERS: usize = 3;

/// The pause between rounds for a node without a list or without members, and for any other.
const SHORT_PAUSE: Duration = Duration::from_millis(500);
const LONG_PAUSE: Duration = Duration::from_secs(5);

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

/// The addresses of one node.
type Target = Vec<Address>;

pub(super) async fn run(state: Arc<State>) {
    // The node that last answered at each target.
    let mut found = HashMap::new();
    let joining = &state.control.joining;
    joining.lock().hosts = state.joined().map(|joined| joined.addresses.clone()).unwrap_or_default();

    loop {
        let targets = targets(&state, &mut found).await;
        let contacts = stream::iter(targets).map(|target| contact(&state, target));
        let (mut contacts, mut answers, mut refused) = (contacts.buffer_unordered(PER_ROUND), 0, false);
        while let Some((target, node, result)) = contacts.next().await {
            match result {
                Ok(()) if node == Some(state.node) => joining.lock().hosts.clear(),
                Ok(()) => {
                    answers += 1;
                    joining.lock().answering = target.first().map(ToString::to_string);
                }
                Err(_) if refused => {}
                Err(error) => {
                    refused = matches!(error, AccessError::Denied(_));
                    note_failure(&state, &target, &error);
                }
            }
            found.extend(node.map(|node| (target, node)));
            if answers >= ENOUGH_ANSWERS {
                state.control.started.cancel();
            }
        }
        state.control.started.cancel();

        if !state.members().is_empty() {
            *joining.lock() = Joining::default();
        } else if answers == 0 {
            joining.lock().answering = None;
        }

        let is_waiting = state.access().signed().is_none() || (state.mesh.is_some() && state.members().is_empty());
        sleep(if is_waiting && !refused { SHORT_PAUSE } else { LONG_PAUSE }).await;
    }
}

fn note_failure(state: &State, target: &Target, error: &AccessError) {
    let address = target.first().map(ToString::to_string).unwrap_or_default();
    // Whoever listens at that address has chosen the text.
    let problem: String = format!("{address}: {error}").chars().filter(|c| !c.is_control()).take(512).collect();
    let is_new = state.problems.lock().contact.replace(problem.clone()).as_ref() != Some(&problem);
    if is_new && matches!(error, AccessError::Denied(_)) {
        warn!(problem, "another node refuses this one");
    } else {
        debug!(problem, "no contact with another node");
    }
}

/// A random choice among the hosts of the invite and the known nodes, without those that are members.
async fn targets(state: &State, found: &mut HashMap<Target, PeerId>) -> Vec<Target> {
    let Ok(joined) = state.joined() else { return Vec::new() };
    let members: HashSet<_> = state.members().into_iter().collect();
    state.control.nodes.forget_absent(|key| members.contains(&key));
    let has_list = state.access().signed().is_some();
    let is_needed = |key: &PeerId| *key != state.node && !(has_list && members.contains(key));

    let hosts = join_all(joined.addresses.iter().chain(&state.parts.contacts).map(|host| resolve(host))).await;
    let mut targets: HashSet<Target> = hosts.into_iter().flatten().collect();
    found.retain(|target, _| targets.contains(target));
    targets.retain(|target| found.get(target).is_none_or(is_needed));
    targets.extend(state.control.nodes.known().iter().filter(|node| is_needed(&node.key)).map(target_of));
    let mut targets: Vec<_> = targets.into_iter().filter(|target| !target.is_empty()).collect();
    targets.shuffle(&mut rand::rng());
    targets.truncate(PER_ROUND);
    targets
}

/// One target per IP address, because the name of a headless service stands for several nodes.
async fn resolve(text: &str) -> Vec<Target> {
    let addresses = invite_addresses(text).unwrap_or_default();
    let Some(Address::Quic { host, port } | Address::Tls { host, port }) = addresses.first() else {
        return vec![addresses];
    };
    let Ok(Ok(resolved)) = timeout(DIAL_TIMEOUT, tokio::net::lookup_host((host.clone(), *port))).await else {
        return vec![addresses];
    };
    let scheme = text.find("://").map_or("", |at| &text[..at + 3]);
    resolved.filter_map(|socket| invite_addresses(&format!("{scheme}{socket}")).ok()).collect()
}

fn target_of(node: &KnownNode) -> Target {
    crate::pool::dial::addresses(&node.addresses)
}

async fn contact(state: &Arc<State>, target: Target) -> (Target, Option<PeerId>, Result<(), AccessError>) {
    match dial(state, &target).await {
        Ok(client) if client.node() == state.node => (target, Some(state.node), Ok(())),
        Ok(client) => (target, Some(client.node()), join(state, client).await),
        Err(error) => (target, None, Err(error)),
    }
}

async fn dial(state: &State, target: &[Address]) -> Result<AccessClient, AccessError> {
    let mut dials = Vec::new();
    for (index, address) in (0..).zip(target) {
        dials.push(Box::pin(async move {
            sleep(STAGGER * index).await;
            state.parts.dialer.dial(address).await
        }));
    }
    if dials.is_empty() {
        return Err(failed("the node has no address"));
    }
    let (link, _) = timeout(DIAL_TIMEOUT, select_ok(dials)).await.map_err(|_| failed("no answer"))?.map_err(failed)?;
    AccessClient::open(link, &state.parts.gateway.config().realm).await
}

async fn join(state: &Arc<State>, mut client: AccessClient) -> Result<(), AccessError> {
    let peer = client.node();
    let Introduction { certificate, mesh, sync } =
        match client.ask(&Request::Join(state.introduction(state.request().await?)?)).await? {
            JoinAnswer::Admitted(theirs) => *theirs,
            JoinAnswer::Revoked(proof) => {
                let node = state.node;
                let restored = state.update(move |spread| spread.restore(&[&proof]).map(|()| spread.access().clone()));
                return Err(AccessError::Denied(expulsion(&restored.await?, node).to_owned()));
            }
        };
    state.update(move |spread| spread.receive(peer, &sync)).await?;
    state.admit_node(peer, certificate, &mesh).map_err(|refusal| match refusal {
        Refusal::NoList => failed("its list is older than this node's invite or last list"),
        refusal => failed(refusal),
    })?;
    if let Some(mesh) = &state.mesh {
        mesh.introduce(peer).await;
    }
    Ok(())
}

/// After each change, removes the members that are no longer admitted.
pub(super) async fn expel(state: Arc<State>) {
    let (mut applied, mut notices) = (state.applied.subscribe(), tokio::task::JoinSet::new());
    loop {
        if let Some(mesh) = &state.mesh {
            mesh.apply_filters().await;
        }
        while notices.try_join_next().is_some() {}
        for node in std::mem::take(&mut *state.expelled.lock()) {
            notices.spawn(notify_revoked(Arc::clone(&state), node));
        }
        let _never_closed = applied.changed().await;
    }
}

/// A revoked node gets no more lists. With the proof of its revocation, it sends its clients to other nodes.
async fn notify_revoked(state: Arc<State>, node: KnownNode) -> Result<(), AccessError> {
    let Some(proof) = state.prove_revoked(node.key, node.certificate.as_ref()) else { return Ok(()) };
    dial(&state, &target_of(&node)).await?.ask(&Request::Revoked(proof)).await
}
