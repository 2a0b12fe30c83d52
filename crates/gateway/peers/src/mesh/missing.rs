//! The nodes that this node misses, and how the operator says that one is gone for good.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt, stream};
use sinew_membership::Trait;
use sinew_membership::knowledge::{Knowledge, Memory, MissingMember};
use sinew_wire::PeerId;
use tokio::sync::watch;
use tracing::info;

use super::Mesh;
use crate::ask::{AskError, Effort, Exchange, Subject};
use crate::realm::driver::{Command, request};

/// The question is a series of public keys. The answer is empty, or [`STILL_UP`].
const SUBJECT: Subject = Subject { channel: "forget", step: Duration::from_secs(5), max_answering: 8 };
const EFFORT: Effort = Effort { attempts: 3, deadline: Duration::from_secs(10) };

/// One of the nodes is a member there, and so the others may learn of it again.
const STILL_UP: &[u8] = &[1];

/// The most nodes in one question, and the members that are asked at the same time.
const MAX_NODES: usize = 4_096;
const AT_ONCE: usize = 64;

impl Mesh {
    /// The members that have failed, or that this node remembers and has not reached, sorted by id.
    pub fn missing(&self) -> Vec<MissingMember> {
        self.context.knowledge().missing().collect()
    }

    /// Whether this node has lost contact with half of its realm.
    pub fn is_cut_off(&self) -> bool {
        self.context.knowledge().is_cut_off()
    }

    /// See [`Knowledge::reaches_half_since`].
    pub fn reaches_half_since(&self, event: Instant, period: Duration) -> bool {
        self.context.knowledge().reaches_half_since(event, period)
    }

    /// What this node knows of its realm. Release a borrowed value at once, because it blocks the membership.
    pub(crate) fn watch_knowledge(&self) -> watch::Receiver<Knowledge> {
        self.context.knowledge.subscribe()
    }

    /// What the next run has to know of a member. `None` if it is neither up nor missing.
    pub fn memory_of(&self, peer: &PeerId) -> Option<Memory> {
        self.context.knowledge().memory_of(peer)
    }

    /// Signals when [`Self::memory_of`] may have changed although no member has come or gone.
    pub fn conclusions_changed(&self) -> watch::Receiver<()> {
        self.context.conclusions.subscribe()
    }

    /// Tells the members that another program uses this node, which may so have any name if it is cut off.
    pub(crate) fn note_outside_client(&self) {
        self.context.set_trait(Trait::OwnClients, false);
    }

    /// Tells the members that this node will not return after its drain.
    pub fn retire(&self) {
        self.context.set_trait(Trait::Retired, true);
    }

    /// The nodes that are not up and that something waits for, with their names: the [missing](Self::missing) ones, and
    /// those that a change of the access list expects. A node may occur with several names.
    pub fn forgettable(&self) -> Vec<(PeerId, String)> {
        let missing = self.missing().into_iter().map(|member| (member.node, member.name));
        let all = missing.chain(self.context.config.access.nodes.forgettable());
        all.filter(|(node, _)| *node != self.context.peer && !self.is_member(node)).collect()
    }

    /// Makes this node and all members stop waiting for these nodes, until they return. Returns the members that have not
    /// confirmed. Cancel safe.
    pub async fn forget(&self, nodes: &[PeerId]) -> Vec<PeerId> {
        self.forget_here(nodes.to_vec()).await;

        let question: Bytes = nodes.iter().take(MAX_NODES).flat_map(|node| *node.public_key()).collect();
        let members: Vec<_> = self.context.members.list().iter().map(|member| member.peer).collect();

        let ask = |member| {
            let question = &question;
            async move {
                let outcome = self.ask(member, SUBJECT, EFFORT, || self.tell(member, question.clone())).await;
                outcome.is_err().then_some(member)
            }
        };
        let silent: Vec<_> = stream::iter(members).map(ask).buffer_unordered(AT_ONCE).collect().await;
        silent.into_iter().flatten().collect()
    }

    async fn tell(&self, member: PeerId, question: Bytes) -> Result<(), AskError> {
        let mut exchange = self.exchange(member, SUBJECT).await?;
        exchange.send(question).await?;
        if !exchange.receive(STILL_UP.len()).await?.is_empty() {
            return Err(AskError::unusable("it has not declared that node down yet"));
        }
        Ok(())
    }

    pub(super) fn answer_requests_to_forget(&self) {
        let mesh = self.clone();
        self.answer(SUBJECT, move |exchange| mesh.clone().answer_request_to_forget(exchange));
    }

    async fn answer_request_to_forget(self, mut exchange: Exchange) -> Result<(), AskError> {
        let question = exchange.receive(MAX_NODES * 32).await?;
        let nodes: Vec<_> = question.as_chunks().0.iter().copied().map(PeerId::from_public_key).collect();
        let is_any_up = nodes.iter().any(|node| *node == self.context.peer || self.is_member(node));
        self.forget_here(nodes).await;

        exchange.send(Bytes::from_static(if is_any_up { STILL_UP } else { &[] })).await?;
        exchange.finish().await;
        Ok(())
    }

    async fn forget_here(&self, mut nodes: Vec<PeerId>) {
        nodes.retain(|node| *node != self.context.peer && !self.is_member(node));

        request(&self.commands, |done| Command::Forget { nodes: nodes.clone(), done }).await;

        for node in nodes {
            info!(peer = %node.short(), "a node is forgotten, as an operator has asked");
            self.context.config.access.nodes.forget(node);
        }
    }
}
