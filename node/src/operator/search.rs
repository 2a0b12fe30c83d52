//! Looks for a member when the nodes that the operator has named do not answer.

use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use sinew_access::{Access, Certificate, NodeAdmission, Realm, Refusal};
use sinew_client::PeerId;
use sinew_join::{FoundMember, MemberSearch, mesh_port_of};
use sinew_link::{Address, Identity};
use tokio::time::sleep;

use super::clock;

/// The longest search at named hosts alone. It delays the error when these hosts refuse the operator.
const SEARCH_TIME: Duration = Duration::from_secs(4);

/// Whether a node is worth a try. An unknown invite is no obstacle, because another operator may have made it.
pub(super) fn may_be_member(found: &FoundMember, access: &Access) -> bool {
    let admission = access.admit_node(found.link.peer(), Some(&found.certificate), false, clock::now());
    !matches!(admission, Err(Refusal::Revoked | Refusal::InviteExpired(_)))
}

/// Anybody in the local network can answer a search, so a node that was found has to be admitted like a new one.
pub(super) fn is_admitted(node: PeerId, certificate: &Certificate, access: &Access) -> bool {
    matches!(access.admit_node(node, Some(certificate), false, clock::now()), Ok(NodeAdmission::Line(_)))
}

/// Searches at the mesh ports of `servers`, and with `nearby` also on this host and in the local network.
pub(super) fn members<'a>(
    realm: &'a Realm,
    identity: &'a Identity,
    servers: &'a [Address],
    nearby: bool,
    delay: Duration,
    timeout: Duration,
) -> impl Stream<Item = FoundMember> + 'a {
    let mut at: Vec<_> = servers.iter().filter_map(mesh_port_of).flatten().collect();
    // A realm that names only loopback addresses does not reach beyond them.
    let nearby = nearby && (servers.is_empty() || !servers.iter().all(Address::is_loopback));
    if nearby {
        at.extend(sinew_node::local_mesh_addresses(realm.name()));
    }
    at.sort();
    at.dedup();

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
    let limit = if nearby { timeout } else { timeout.min(delay + SEARCH_TIME) };
    stream::once(starting).flat_map(members_of).take_until(sleep(limit))
}
