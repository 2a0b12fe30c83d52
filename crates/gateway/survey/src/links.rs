//! Carries questions to a node, and its answers back. A channel stays open while it is in use.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hashbrown::HashMap;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use sinew_peers::{AskError, Effort, Exchange, Mesh, Subject};
use sinew_wire::PeerId;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::answer::Answerer;
use crate::question::Question;

const SUBJECT: Subject = Subject { channel: "survey", step: IDLE.saturating_mul(3), max_answering: 256 };

/// The first attempt may use an idle channel that the other node has closed.
const ATTEMPTS: u32 = 2;

/// Idle channels that are kept for each member.
const MAX_IDLE: usize = 4;

/// The asking node closes an idle channel after this time, and the other one after three times as long.
const IDLE: Duration = Duration::from_secs(10);

const MAX_QUESTION_BYTES: usize = 1 << 20;
const MAX_ANSWER_BYTES: usize = 160 << 20;

#[derive(Debug, Clone)]
pub struct Member {
    pub id: PeerId,
    pub name: String,
}

#[derive(Debug)]
pub(crate) struct Links {
    own: Member,
    mesh: Option<Mesh>,
    answerer: Arc<Answerer>,
    idle: Mutex<HashMap<PeerId, Vec<(Exchange, Instant)>>>,
}

impl Links {
    pub(crate) fn new(own: Member, mesh: Option<Mesh>, answerer: Arc<Answerer>) -> Self {
        Self { own, mesh, answerer, idle: Mutex::default() }
    }

    pub(crate) fn members(&self) -> Vec<Member> {
        let others = self.mesh.iter().flat_map(Mesh::peers);
        let others = others.map(|peer| Member {
            id: peer.info.peer,
            name: peer.name.unwrap_or_else(|| peer.info.peer.short().to_string()),
        });
        [self.own.clone()].into_iter().chain(others).collect()
    }

    /// `None` if the node gives no usable answer. The log says why.
    pub(crate) async fn ask<T: DeserializeOwned + Send + 'static>(
        &self,
        node: PeerId,
        question: &Question,
        patience: Duration,
    ) -> Option<T> {
        if node == self.own.id {
            let answer = decode(self.answerer.answer(question.clone()).await?.into()).await;
            return answer.inspect_err(|error| debug!(%error, "this node's part of a survey is unusable")).ok();
        }

        let mesh = self.mesh.as_ref()?;
        let effort = Effort { attempts: ATTEMPTS, deadline: patience };
        mesh.ask(node, SUBJECT, effort, || self.attempt(mesh, node, question)).await.ok()
    }

    async fn attempt<T: DeserializeOwned + Send + 'static>(
        &self,
        mesh: &Mesh,
        node: PeerId,
        question: &Question,
    ) -> Result<T, AskError> {
        let question = serde_json::to_vec(question).map_err(AskError::unusable)?;
        let kept = self.idle.lock().get_mut(&node).and_then(Vec::pop);
        let mut exchange = match kept {
            Some((exchange, _)) => exchange,
            None => mesh.exchange(node, SUBJECT).await?,
        };

        // If one channel has ended, the others to that node probably have too.
        let close_idle = |_: &AskError| drop(self.idle.lock().remove(&node));
        exchange.send(question.into()).await.inspect_err(close_idle)?;
        let answer = exchange.receive(MAX_ANSWER_BYTES).await.inspect_err(close_idle)?;

        self.keep(exchange);
        decode(answer).await
    }

    fn keep(&self, exchange: Exchange) {
        let mut idle = self.idle.lock();
        let kept = idle.entry(exchange.peer()).or_default();
        if kept.len() < MAX_IDLE {
            kept.push((exchange, Instant::now()));
        }
    }

    pub(crate) fn tidy(&self) {
        self.idle.lock().retain(|_, kept| {
            kept.retain(|(_, used)| used.elapsed() < IDLE);
            !kept.is_empty()
        });
    }

    /// Answers the other nodes, until this one drains.
    pub(crate) fn serve(&self, draining: CancellationToken) {
        let Some(mesh) = &self.mesh else { return };
        let answerer = Arc::clone(&self.answerer);
        mesh.answer(SUBJECT, move |exchange| {
            let serving = draining.clone().run_until_cancelled_owned(serve(Arc::clone(&answerer), exchange));
            async move { serving.await.unwrap_or(Ok(())) }
        });
    }
}

async fn decode<T: DeserializeOwned + Send + 'static>(answer: Bytes) -> Result<T, AskError> {
    let decoded = tokio::task::spawn_blocking(move || serde_json::from_slice(&answer)).await;
    decoded.map_err(AskError::unusable)?.map_err(AskError::unusable)
}

async fn serve(answerer: Arc<Answerer>, mut exchange: Exchange) -> Result<(), AskError> {
    loop {
        let question = exchange.receive(MAX_QUESTION_BYTES).await?;
        let question = serde_json::from_slice(&question).map_err(AskError::unusable)?;

        let answer = answerer.answer(question).await.ok_or_else(|| AskError::unusable("no answer could be made"))?;
        exchange.send(answer.into()).await?;
    }
}
