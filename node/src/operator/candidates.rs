//! The nodes through which the operator may reach the realm: those that were named, and those that a search finds.

use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use sinew_access::{Access, Certificate, NodeAdmission, Realm, Refusal};
use sinew_client::PeerId;
use sinew_link::{Address, Identity};
use sinew_peers::{FoundMember, MemberSearch, mesh_port_of};
use tokio::time::sleep;

use super::clock;

/// The time that the named nodes have before the search begins.
const HEAD_START: Duration = Duration::from_millis(600);

/// The longest search. Multicast DNS repeats an unanswered query after one second and after three.
const SEARCH_TIME: Duration = Duration::from_secs(4);

/// One address of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Candidate {
    pub(crate) server: Address,
    /// What a node has shown to the search. `None` for an address that the operator has chosen.
    found: Option<(PeerId, Certificate)>,
}

impl Candidate {
    pub(crate) const fn named(server: Address) -> Self {
        Self { server, found: None }
    }

    /// Whether the node is worth a try. An unknown invite is no obstacle, because another operator may have made it.
    pub(crate) fn may_be_member(&self, access: &Access) -> bool {
        !matches!(self.admission(access), Some(Err(Refusal::Revoked | Refusal::InviteExpired(_))))
    }

    /// Whether the node that answers at this address may get the list. Anybody in the local network can answer a search,
    /// so a node that was found has to be admitted like a new one.
    pub(crate) fn is_trusted(&self, answering: PeerId, access: &Access) -> bool {
        let is_admitted = matches!(self.admission(access), Some(Ok(NodeAdmission::Line(_))));
        self.found.as_ref().is_none_or(|(key, _)| *key == answering && is_admitted)
    }

    fn admission(&self, access: &Access) -> Option<Result<NodeAdmission, Refusal>> {
        let (key, certificate) = self.found.as_ref()?;
        Some(access.admit_node(*key, Some(certificate), false, clock::now()))
    }
}

/// Searches at the mesh ports of `servers`, and with `nearby` also on this host and in the local network.
pub(crate) fn search<'a>(
    realm: &'a Realm,
    identity: &'a Identity,
    servers: &'a [Address],
    nearby: bool,
    timeout: Duration,
) -> impl Stream<Item = Candidate> + 'a {
    let mut at: Vec<_> = servers.iter().filter_map(mesh_port_of).flatten().collect();
    // A realm that names only loopback addresses does not reach beyond them.
    let nearby = nearby && (servers.is_empty() || !servers.iter().all(Address::is_loopback));
    if nearby {
        at.extend(sinew_node::local_mesh_addresses(realm.name()));
    }
    at.sort();
    at.dedup();

    let delay = if servers.is_empty() { Duration::ZERO } else { HEAD_START };
    let starting = async move {
        if at.is_empty() {
            return None;
        }

        sleep(delay).await;
        let started = MemberSearch::start(realm, identity, at, nearby).await;
        started.inspect_err(|error| tracing::warn!(%error, "cannot search for members")).ok()
    };

    let members_of = |search: Option<MemberSearch>| {
        stream::unfold(search, |mut search| async move { Some((search.as_mut()?.next().await?, search)) })
    };
    let candidates_of = |FoundMember { key, certificate, addresses }| {
        stream::iter(addresses).map(move |server| Candidate { server, found: Some((key, certificate.clone())) })
    };
    let limit = if servers.is_empty() { timeout } else { timeout.min(delay + SEARCH_TIME) };
    stream::once(starting).flat_map(members_of).take_until(sleep(limit)).flat_map(candidates_of)
}
