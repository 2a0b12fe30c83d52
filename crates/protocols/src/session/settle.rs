//! Keeps a client's messages from overtaking its own new subscriptions.
//!
//! An MQTT 3.1.1 client asks by subscribing to a topic and then publishing. A responder on another node answers sooner
//! than its node learns of the subscription. So the messages that follow a subscription wait until all nodes know it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_pubsub::Submission;
use sinew_topic::Pattern;
use tokio_util::task::AbortOnDropHandle;

use crate::context::Context;

/// Messages wait at most this long after the subscription, for example while a node is failing.
const MAX_WAIT: Duration = Duration::from_millis(250);

/// Beyond this many batches, messages join the last one.
const MAX_BATCHES: usize = 64;

/// The publish window bounds the bytes that it holds.
#[derive(Debug, Default)]
pub(super) struct Settling {
    /// The time of the newest subscription that no batch waits for.
    pub(super) subscribed: Option<Instant>,
    batches: VecDeque<(AbortOnDropHandle<()>, Vec<Submission>)>,
}

impl Settling {
    /// Returns the submission unless it has to wait.
    #[inline]
    pub(super) fn hold(&mut self, submission: Submission, context: &Arc<Context>, now: Instant) -> Option<Submission> {
        if let Some(until) = self.subscribed.take().map(|at| at + MAX_WAIT)
            && until > now
            && context.metrics.peers.get() > 0
            && self.batches.len() < MAX_BATCHES
        {
            let task = tokio::spawn(settle(Arc::clone(context), until));
            self.batches.push_back((AbortOnDropHandle::new(task), Vec::new()));
        }
        let Some((_, held)) = self.batches.back_mut() else { return Some(submission) };
        held.push(submission);
        None
    }

    pub(super) fn is_holding(&self) -> bool {
        !self.batches.is_empty()
    }

    pub(super) fn holds_match(&self, pattern: &Pattern) -> bool {
        self.batches.iter().flat_map(|(_, held)| held).any(|held| pattern.matches(held.run.topic.as_str()))
    }

    /// Waits for the oldest batch. Cancel safe.
    pub(super) async fn next(&mut self) -> Vec<Submission> {
        if let Some((task, _)) = self.batches.front_mut() {
            let _finished = task.await;
        }
        self.batches.pop_front().map(|(_, held)| held).unwrap_or_default()
    }

    pub(super) fn take_all(&mut self) -> Vec<Submission> {
        self.subscribed = None;
        self.batches.drain(..).flat_map(|(_, held)| held).collect()
    }
}

async fn settle(context: Arc<Context>, until: Instant) {
    let Some(mesh) = context.gateway.services().mesh else { return };
    let settled = async {
        let _turn = context.settles.acquire().await;
        mesh.settle(MAX_WAIT).await;
    };
    let _timed_out = tokio::time::timeout_at(until.into(), settled).await;
}
