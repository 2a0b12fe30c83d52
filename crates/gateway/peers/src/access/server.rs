//! Answers requests on the access channel.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use sinew_access::report::AccessError;
use sinew_access::request::{Introduction, JoinAnswer, Request};
use sinew_access::{Head, MAX_LIST_BYTES, Origin, Refusal, Version};
use sinew_admission::message::{TRANSFER_TIMEOUT, encode, failed};
use sinew_admission::origin_of_link;
use sinew_connection::{Channel, Greeting};
use sinew_wire::{Features, PeerId, TooOld};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::report;
use super::state::{State, blocking};

/// Open channels of trusted peers, and as many of others. Further ones are closed and counted.
const MAX_CHANNELS: usize = 256;

/// What a peer gets that is neither the operator nor a node: the size of a request, the time for it, and their number.
const UNTRUSTED_BYTES: usize = 16 << 10;
const UNTRUSTED_TIMEOUT: Duration = Duration::from_secs(5);
const UNTRUSTED_REQUESTS: usize = 16;

/// Lists that such peers may upload at once. Signatures are public, so anybody can offer one to a node that is behind.
const UNTRUSTED_UPLOADS: usize = 2;

/// Room for a full list with its revocations, and for JSON's escapes.
const TRUSTED_BYTES: usize = 3 * MAX_LIST_BYTES;

/// How long the answer to an offer waits for the disk.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn run(state: Arc<State>, mut links: mpsc::Receiver<(Box<Greeting>, Features)>) {
    let mut channels = [JoinSet::new(), JoinSet::new()];
    let uploads = Arc::new(Semaphore::new(UNTRUSTED_UPLOADS));
    while let Some((greeting, features)) = links.recv().await {
        let (peer, origin, address) = (greeting.peer, origin_of_link(&greeting), greeting.remote.clone());
        let session =
            Session { state: Arc::clone(&state), uploads: Arc::clone(&uploads), peer, features, origin, address };
        let channels = &mut channels[usize::from(session.is_trusted())];
        while channels.try_join_next().is_some() {}
        if channels.len() < MAX_CHANNELS {
            channels.spawn(session.serve(greeting));
        } else {
            state.control.dropped.inc();
        }
    }
}

struct Session {
    state: Arc<State>,
    uploads: Arc<Semaphore>,
    peer: PeerId,
    features: Features,
    origin: Origin,
    address: String,
}

impl Session {
    async fn serve(self, greeting: Box<Greeting>) -> Option<()> {
        let mut channel = Channel::accept(*greeting, CancellationToken::new()).await.ok()?;
        let mut untrusted_requests = 0..UNTRUSTED_REQUESTS;
        loop {
            let (bytes, limit) = if self.is_trusted() {
                (TRUSTED_BYTES, TRANSFER_TIMEOUT)
            } else {
                untrusted_requests.next().map(|_| (UNTRUSTED_BYTES, UNTRUSTED_TIMEOUT))?
            };
            let request = timeout(limit, channel.receiver.recv(bytes)).await.ok()?.ok()?;
            let answer = self.answer(&request, &mut channel).await.unwrap_or_else(|error| encode(&Err::<(), _>(error)));
            timeout(TRANSFER_TIMEOUT, channel.sender.send(answer)).await.ok()?.ok()?;
        }
    }

    /// Checked for each request, since the realm key may be replaced or the node expelled while the channel is open.
    fn is_trusted(&self) -> bool {
        self.origin == Origin::Owner
            || self.state.is_operator(self.peer)
            || self.state.control.nodes.is_listed(self.peer)
    }

    async fn answer(&self, request: &[u8], channel: &mut Channel) -> Result<Bytes, AccessError> {
        let state = &self.state;
        state.joined()?;
        match serde_json::from_slice(request).map_err(|_| failed("the node does not know this request: upgrade it"))? {
            // A signature authorizes these three.
            Request::Join(introduction) => reply(self.join(introduction).await),
            Request::Offer(head) => reply(self.offer(head, channel).await),
            Request::Revoked(proof) => reply(state.update(move |spread| spread.restore(&[&proof])).await),
            _ if !self.is_trusted() => {
                self.require_list()?;
                let text = "this is not the current realm key; if that is lost: sinew realm recover";
                Err(AccessError::Denied(text.to_owned()))
            }
            Request::Sync(request) => reply(self.sync(request).await),
            Request::Report { detail, all } => reply(report::collect(state, detail, all).await),
            Request::Stored { head, all } => reply(report::stored(state, head, all).await),
            Request::Log => {
                let store = Arc::clone(&state.parts.store);
                reply(blocking(move || store.log()).await?.map_err(failed))
            }
        }
    }

    fn require_list(&self) -> Result<(), AccessError> {
        self.state.access().signed().map(drop).ok_or(AccessError::NoList)
    }

    async fn sync(&self, request: String) -> Result<String, AccessError> {
        self.require_list()?;

        // An operator who has a newer list offers it, and then asks again.
        let is_as_new = self.state.spread.lock().await.as_ref().is_some_and(|spread| spread.is_as_new_as(&request));
        if is_as_new && self.state.is_operator(self.peer) {
            self.state.confirm().await;
        }
        self.state.answer_request(self.peer, request).await
    }

    async fn join(&self, Introduction { certificate, mesh, sync }: Introduction) -> Result<JoinAnswer, AccessError> {
        // Only this request shows that the peer is a node. An operator's command may be of any release.
        if TooOld::check(self.features).is_err() {
            let name = certificate.name.to_string();
            return Err(AccessError::Denied(self.state.control.nodes.refuse_outdated(self.peer, Some(&name))));
        }

        self.require_list()?;
        if let Err(refusal) = self.state.admit_node(self.peer, certificate.clone()) {
            self.state.control.nodes.record(self.peer, self.address.clone(), refusal, true);
            let proof = self.state.prove_revoked(self.peer, Some(&certificate)).filter(|_| refusal == Refusal::Revoked);
            return proof.map(JoinAnswer::Revoked).ok_or_else(|| AccessError::Denied(refusal.to_string()));
        }
        self.state.mesh.iter().for_each(|own| own.overlay().add_addresses(self.peer, &mesh));
        Ok(JoinAnswer::Admitted(Box::new(self.state.introduction(self.sync(sync).await?)?)))
    }

    /// Checks the signature before it reads the list.
    async fn offer(&self, head: String, channel: &mut Channel) -> Result<bool, AccessError> {
        let verified = Head::verify(&self.state.joined()?.realm, &head).map_err(failed)?;
        let is_newer = self.state.access().signed().is_none_or(|current| verified.version() > current.head().version());
        if !is_newer && !self.is_trusted() {
            return Ok(false);
        }
        let is_limited = !self.is_trusted() && self.peer != verified.signer();
        let _upload = is_limited.then(|| self.uploads.try_acquire()).transpose().map_err(|_| {
            self.state.control.dropped.inc();
            failed("the node is busy with other lists: try again")
        })?;
        let transfer = async {
            channel.sender.send(encode(&Ok::<_, AccessError>(true))).await?;
            channel.receiver.recv(2 * MAX_LIST_BYTES).await
        };
        let list = timeout(TRANSFER_TIMEOUT, transfer).await.map_err(failed)?.map_err(failed)?;
        if self.state.access().signed().is_none()
            && self.peer == verified.signer()
            && verified.version() == Version::FIRST
        {
            self.state.control.invitation.note_founding();
        }
        let is_current = self.state.update(move |spread| spread.offer(&head, &String::from_utf8_lossy(&list))).await?;
        let (generation, mut saved) = (self.state.control.shared().generation(), self.state.saved.subscribe());
        let _slow_disk = timeout(SAVE_TIMEOUT, saved.wait_for(|saved| *saved >= generation)).await;
        Ok(is_current)
    }
}

fn reply(result: Result<impl Serialize, AccessError>) -> Result<Bytes, AccessError> {
    result.map(|value| encode(&Ok::<_, AccessError>(value)))
}
