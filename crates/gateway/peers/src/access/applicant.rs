//! This node's side of its contacts with other nodes' client listeners. [`sinew_join::Contacts`] says whom to ask when.

use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashSet;
use sinew_access::Refusal;
use sinew_access::report::AccessError;
use sinew_access::request::{Introduction, JoinAnswer, Request};
use sinew_admission::message::failed;
use sinew_admission::{AccessClient, KnownNode};
use sinew_join::{Applicant, Contacts, Target};
use sinew_link::Link;
use sinew_membership::Tag;
use sinew_wire::PeerId;

use super::state::State;

/// For this long, a lost member is left to the overlay's retries. After a short dropout, the contacts would only
/// compete with those for the link.
const OVERLAY_FIRST: Duration = Duration::from_secs(30);

pub(super) async fn run(state: Arc<State>) {
    let contacts = Contacts {
        invitation: Arc::clone(&state.control.invitation),
        dialer: state.parts.dialer.clone(),
        overlay: state.mesh.as_ref().map(|mesh| mesh.overlay().clone()),
        further_hosts: state.parts.contacts.clone(),
        overlay_searches: state.parts.searches,
        applicant: state,
    };
    contacts.run().await;
}

impl Applicant for State {
    type Channel = AccessClient;

    fn hosts(&self) -> Vec<String> {
        self.joined().map(|joined| joined.addresses.clone()).unwrap_or_default()
    }

    fn has_list(&self) -> bool {
        self.access().signed().is_some()
    }

    fn is_listed(&self, node: PeerId) -> bool {
        self.control.nodes.is_listed(node)
    }

    fn members(&self) -> Vec<PeerId> {
        self.mesh.as_ref().map(|mesh| mesh.live_with(Tag::Realm)).unwrap_or_default()
    }

    fn has_members(&self) -> bool {
        self.mesh.as_ref().is_some_and(|mesh| mesh.has_live_with(Tag::Realm))
    }

    fn absent(&self, is_needed: impl Fn(&PeerId) -> bool) -> Vec<Target> {
        let members = self.members();
        let lost: Vec<_> = self.mesh.iter().flat_map(|mesh| mesh.lost_peers()).collect();
        let present: HashSet<_> = members.into_iter().chain(lost.iter().map(|peer| peer.info.peer)).collect();
        self.control.nodes.forget_absent(|key| present.contains(&key));

        let is_just_lost = |key| lost.iter().any(|one| one.info.peer == key && one.since.elapsed() < OVERLAY_FIRST);
        let known = self.control.nodes.known();
        known.iter().filter(|node| is_needed(&node.key) && !is_just_lost(node.key)).map(target_of).collect()
    }

    async fn open(&self, link: Link) -> Result<AccessClient, AccessError> {
        AccessClient::open(link, &self.parts.gateway.config().realm).await
    }

    async fn join(self: &Arc<Self>, mut client: AccessClient, at: &str) -> Result<(), AccessError> {
        let peer = client.node();
        let Introduction { certificate, mesh: addresses, sync } =
            match client.ask(&Request::Join(self.introduction(self.request().await?)?)).await? {
                JoinAnswer::Admitted(theirs) => *theirs,
                JoinAnswer::Revoked(proof) => return Err(self.take_revocation(proof).await),
            };
        self.take_update(peer, sync).await?;
        self.admit_node(peer, certificate).map_err(|refusal| match refusal {
            Refusal::NoList => failed("its list is older than this node's invite or last list"),
            refusal => failed(refusal),
        })?;
        if let Some(mesh) = &self.mesh {
            mesh.overlay().add_addresses(peer, &addresses);
            mesh.overlay().add_answered(peer, at);
            mesh.introduce(peer).await;
        }
        Ok(())
    }
}

fn target_of(node: &KnownNode) -> Target {
    Target { addresses: sinew_overlay::client_addresses(&node.addresses), key: Some(node.key) }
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
    let (_, link) = target_of(&node).dial(&state.parts.dialer).await.map_err(failed)?;
    state.open(link).await?.ask(&Request::Revoked(proof)).await
}
