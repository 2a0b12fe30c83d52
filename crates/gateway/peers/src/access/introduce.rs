//! Admits the nodes that meet this one on the overlay, in whichever way. [`sinew_access::introduction`] has the steps.

use std::sync::Arc;

use hashbrown::HashSet;
use sinew_access::introduction::{Hello, Verdict};
use sinew_access::report::AccessError;
use sinew_access::{Certificate, Refusal};
use sinew_admission::denials::now;
use sinew_admission::message::{TRANSFER_TIMEOUT, failed};
use sinew_connection::Greeting;
use sinew_join::{ENOUGH_ANSWERS, dialogue};
use sinew_link::Address;
use sinew_overlay::Introduction;
use sinew_wire::PeerId;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::debug;

use super::state::State;

/// Introductions at once. Further ones are dropped and counted, and their dialers try again.
const MAX_RUNNING: usize = 256;

/// Large lists that are read at once. Their senders may not have been checked yet.
const MAX_LARGE: usize = 2;

pub(super) async fn run(state: Arc<State>) {
    let Some(mut arrivals) = state.control.nodes.take_introductions() else { return };
    let large = Arc::new(Semaphore::new(MAX_LARGE));
    let mut running = JoinSet::new();

    // A starting node need not wait for hosts that are off, once other members have given it their lists.
    let enough = state.control.nodes.known().len().clamp(1, ENOUGH_ANSWERS);
    let mut answered = HashSet::new();

    loop {
        tokio::select! {
            Some(ended) = running.join_next() => {
                answered.extend(ended.ok().flatten().filter(|_| !state.control.invitation.started.is_cancelled()));
                if answered.len() >= enough {
                    state.control.invitation.started.cancel();
                }
            }
            Some(with) = arrivals.recv() => {
                if running.len() < MAX_RUNNING {
                    running.spawn(Session { state: Arc::clone(&state), large: Arc::clone(&large), with }.serve());
                } else {
                    state.control.dropped.inc();
                }
            }
            else => return,
        }
    }
}

struct Session {
    state: Arc<State>,
    large: Arc<Semaphore>,
    with: Introduction,
}

impl Session {
    /// Returns the peer if it is a node, and both have admitted each other.
    async fn serve(self) -> Option<PeerId> {
        let peer = self.with.peer;
        let result = timeout(dialogue::TIMEOUT, self.talk()).await.unwrap_or_else(|elapsed| Err(failed(elapsed)));
        let is_mutual = result.inspect_err(|error| debug!(peer = %peer.short(), %error, "no introduction")).ok()?;
        is_mutual.then_some(peer)
    }

    async fn talk(mut self) -> Result<bool, AccessError> {
        let joined = self.state.joined()?;
        let ours = Hello::Node { certificate: Box::new(joined.certificate.clone()), sync: self.state.request().await? };
        let theirs = dialogue::open(&mut self.with, &joined.realm, self.state.node, &ours).await.map_err(failed)?;
        let Hello::Node { certificate, sync } = theirs else { return self.serve_operator().await.map(|()| false) };

        let _running = self.state.control.invitation.begin_introduction();
        let is_mutual = self.meet(&certificate, &sync).await?;
        dialogue::close(&mut self.with).await;

        if is_mutual {
            self.state.control.invitation.note_introduced();
        }
        Ok(is_mutual)
    }

    /// Carries the access channel on the stream, because a firewall may hide the client listeners.
    async fn serve_operator(mut self) -> Result<(), AccessError> {
        // A node without a list does not know the realm key yet, and gets its first list from the operator.
        if self.state.access().signed().is_some() && !self.state.is_operator(self.with.peer) {
            return Err(failed("this is not the current realm key"));
        }

        // A node that is still joining would report a change as complete on the few members that it knows.
        if let Some(mesh) = &self.state.mesh {
            mesh.finish_joining().await;
        }

        let is_on_network = |address: &&Address| matches!(address, Address::Quic { .. } | Address::Tls { .. });
        let urls: Vec<_> = self.state.parts.listeners.iter().filter(is_on_network).map(Address::to_string).collect();
        dialogue::send(&mut self.with.stream, &urls).await.map_err(failed)?;

        let mut greeting = Greeting::new(self.with.into_link(), TRANSFER_TIMEOUT);
        let hello = greeting.read_hello().await.map_err(failed)?;
        self.state.control.accept(Box::new(greeting), hello.features);
        Ok(())
    }

    async fn meet(&mut self, certificate: &Certificate, request: &str) -> Result<bool, AccessError> {
        let state = Arc::clone(&self.state);
        let (has_admitted, mut theirs) = self.exchange_verdicts(certificate, request).await?;
        if has_admitted != theirs.is_ok() {
            // Whoever was admitted has the other end's list already.
            let request = if has_admitted { state.request().await? } else { request.to_owned() };
            theirs = self.exchange_verdicts(certificate, &request).await?.1;
        }

        // What the peer has just sent may include its own revocation.
        let ours = state.admit_node(self.with.peer, certificate.clone());
        let place = self.with.host.map_or_else(|| "a relayed node".to_owned(), |host| host.to_string());
        if let Some(refusal) = ours.err().filter(|refusal| *refusal != Refusal::NoList) {
            let is_enforced = refusal == Refusal::Revoked || !state.access().is_open(now());
            state.control.nodes.record(self.with.peer, place.clone(), refusal, is_enforced);
        }

        match &theirs {
            Ok(true) if ours.is_ok() => state.confirm().await,
            // The opinion of a revoked node is no reason for a warning.
            Err(AccessError::Denied(reason)) if ours != Err(Refusal::Revoked) => {
                state.control.invitation.note_refusal(&place, reason);
            }
            _ => {}
        }
        Ok(ours.is_ok() && theirs.is_ok())
    }

    /// Returns whether this node admits the peer, and the peer's refusal or else whether its list is confirmed.
    async fn exchange_verdicts(
        &mut self,
        certificate: &Certificate,
        request: &str,
    ) -> Result<(bool, Result<bool, AccessError>), AccessError> {
        let peer = self.with.peer;
        let ours = judge(&self.state, peer, certificate, request).await?;

        let theirs = match dialogue::exchange(&mut self.with, &ours, Some(&self.large)).await.map_err(failed)? {
            Verdict::Admitted { sync, confirmed } => {
                self.state.take_update(peer, sync).await?;
                Ok(confirmed)
            }
            Verdict::Revoked(proof) => Err(self.state.take_revocation(proof).await),
            Verdict::Refused(reason) => Err(AccessError::Denied(reason)),
            Verdict::NoList => Err(AccessError::NoList),
        };
        Ok((matches!(ours, Verdict::Admitted { .. }), theirs))
    }
}

async fn judge(
    state: &Arc<State>,
    peer: PeerId,
    certificate: &Certificate,
    request: &str,
) -> Result<Verdict, AccessError> {
    // Read first, so that the update is at least as new as the list that was confirmed.
    let confirmed = state.is_confirmed();

    Ok(match state.admit_node(peer, certificate.clone()) {
        Ok(()) => Verdict::Admitted { sync: state.answer_request(peer, request.to_owned()).await?, confirmed },
        Err(Refusal::NoList) => Verdict::NoList,
        Err(refusal) => match state.prove_revoked(peer, Some(certificate)).filter(|_| refusal == Refusal::Revoked) {
            Some(proof) => Verdict::Revoked(proof),
            None => Verdict::Refused(refusal.to_string()),
        },
    })
}
