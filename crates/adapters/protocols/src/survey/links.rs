//! Carries questions to a node, and its answers back. A channel stays open while it is in use.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hashbrown::HashMap;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use sinew_connection::{Channel, End};
use sinew_peers::{ChannelError, Mesh};
use sinew_wire::PeerId;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::answer::Answerer;
use super::question::Question;

const CHANNEL: &str = "survey";

/// Channels that a node answers at once. Further ones are closed, and their nodes report this one as missing.
const MAX_SERVED: usize = 256;

/// Idle channels that are kept for each member.
const MAX_IDLE: usize = 4;

/// The asking node closes an idle channel after this time, and the other one after three times as long.
const IDLE: Duration = Duration::from_secs(10);

const MAX_QUESTION_BYTES: usize = 1 << 20;
const MAX_ANSWER_BYTES: usize = 160 << 20;

#[derive(Debug, Clone)]
pub(crate) struct Member {
    pub(crate) id: PeerId,
    pub(crate) name: String,
}

#[derive(Debug)]
pub(super) struct Links {
    own: Member,
    mesh: Option<Mesh>,
    answerer: Arc<Answerer>,
    idle: Mutex<HashMap<PeerId, Vec<(Channel, Instant)>>>,
    /// The members of a release before 0.1.2, and when they said so.
    outdated: Mutex<HashMap<PeerId, Instant>>,
}

impl Links {
    pub(super) fn new(own: Member, mesh: Option<Mesh>, answerer: Arc<Answerer>) -> Self {
        Self { own, mesh, answerer, idle: Mutex::default(), outdated: Mutex::default() }
    }

    pub(super) fn members(&self) -> Vec<Member> {
        let others = self.mesh.iter().flat_map(Mesh::peers);
        let others = others.map(|peer| Member {
            id: peer.info.peer,
            name: peer.name.unwrap_or_else(|| peer.info.peer.short().to_string()),
        });
        [self.own.clone()].into_iter().chain(others).collect()
    }

    pub(super) async fn ask<T: DeserializeOwned + Send + 'static>(
        &self,
        node: PeerId,
        question: &Question,
        patience: Duration,
    ) -> Option<T> {
        let answer = match node == self.own.id {
            true => self.answerer.answer(question.clone()).await?.into(),
            false => timeout(patience, self.exchange(node, serde_json::to_vec(question).ok()?.into())).await.ok()??,
        };
        tokio::task::spawn_blocking(move || serde_json::from_slice(&answer).ok()).await.ok()?
    }

    async fn exchange(&self, node: PeerId, question: Bytes) -> Option<Bytes> {
        let kept = self.idle.lock().get_mut(&node).and_then(Vec::pop);
        if let Some((channel, _)) = kept
            && let Ok(answer) = self.exchange_on(channel, question.clone()).await
        {
            return Some(answer);
        }
        if self.outdated.lock().contains_key(&node) {
            return None;
        }
        let opened = self.mesh.as_ref()?.open_channel(node, CHANNEL).await;
        if matches!(opened, Err(ChannelError::Unsupported)) {
            self.outdated.lock().insert(node, Instant::now());
        }
        self.exchange_on(opened.ok()?, question).await.ok()
    }

    async fn exchange_on(&self, mut channel: Channel, question: Bytes) -> Result<Bytes, End> {
        channel.sender.send(question).await?;
        let answer = channel.receiver.recv(MAX_ANSWER_BYTES).await?;
        let mut idle = self.idle.lock();
        let kept = idle.entry(channel.peer).or_default();
        if kept.len() < MAX_IDLE {
            kept.push((channel, Instant::now()));
        }
        Ok(answer)
    }

    pub(super) fn tidy(&self) {
        self.outdated.lock().retain(|_, since| since.elapsed() < IDLE);
        self.idle.lock().retain(|_, kept| {
            kept.retain(|(_, used)| used.elapsed() < IDLE);
            !kept.is_empty()
        });
    }

    /// Answers the other nodes.
    pub(super) async fn serve(&self) {
        let Some(mesh) = &self.mesh else { return };
        let ((opened, mut waiting), mut served) = (mpsc::channel(MAX_SERVED), JoinSet::new());
        mesh.on_channel(CHANNEL, move |channel| _ = opened.try_send(channel));
        loop {
            tokio::select! {
                Some(_) = served.join_next() => {}
                channel = waiting.recv() => match channel {
                    Some(channel) if served.len() < MAX_SERVED => _ = served.spawn(serve(Arc::clone(&self.answerer), channel)),
                    Some(_) => {}
                    None => return,
                },
            }
        }
    }
}

async fn serve(answerer: Arc<Answerer>, mut channel: Channel) -> Option<()> {
    loop {
        let question = timeout(3 * IDLE, channel.receiver.recv(MAX_QUESTION_BYTES)).await.ok()?.ok()?;
        let answer = answerer.answer(serde_json::from_slice(&question).ok()?).await?;
        timeout(3 * IDLE, channel.sender.send(answer.into())).await.ok()?.ok()?;
    }
}
