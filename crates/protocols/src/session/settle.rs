//! Keeps a client's messages from overtaking its own new subscriptions.
//!
//! A client may ask by subscribing to a topic and then publishing. A responder on another node answers sooner
//! than its node learns of the subscription. So the messages that follow a subscription wait until all nodes know it,
//! and so does the answer to a NATS `flush`.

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

#[derive(Debug)]
pub(super) enum Held {
    Run(Submission),
    Barrier(u64),
}

/// The client's input is not read while it holds too much.
#[derive(Debug, Default)]
pub(super) struct Settling {
    /// The time of the newest subscription that no batch waits for.
    pub(super) subscribed: Option<Instant>,
    batches: VecDeque<(AbortOnDropHandle<()>, Vec<Held>)>,
}

impl Settling {
    /// Whether the next run or barrier must be [held](Self::hold).
    #[inline]
    pub(super) fn must_wait(&mut self, context: &Arc<Context>, now: Instant) -> bool {
        if let Some(until) = self.subscribed.take().map(|at| at + MAX_WAIT)
            && until > now
            && context.metrics.peers.get() > 0
            && self.batches.len() < MAX_BATCHES
        {
            let task = tokio::spawn(settle(Arc::clone(context), until));
            self.batches.push_back((AbortOnDropHandle::new(task), Vec::new()));
        }
        self.is_holding()
    }

    pub(super) fn hold(&mut self, one: Held) {
        self.batches.back_mut().expect("must_wait has found a batch").1.push(one);
    }

    /// The number of runs and barriers that wait.
    pub(super) fn held(&self) -> usize {
        self.batches.iter().map(|(_, held)| held.len()).sum()
    }

    pub(super) fn is_holding(&self) -> bool {
        !self.batches.is_empty()
    }

    pub(super) fn holds_match(&self, pattern: &Pattern) -> bool {
        self.batches
            .iter()
            .flat_map(|(_, held)| held)
            .any(|held| matches!(held, Held::Run(held) if pattern.matches(held.run.topic.as_str())))
    }

    /// Waits for the oldest batch. Cancel safe.
    pub(super) async fn next(&mut self) -> Vec<Held> {
        if let Some((task, _)) = self.batches.front_mut() {
            let _finished = task.await;
        }
        self.batches.pop_front().map(|(_, held)| held).unwrap_or_default()
    }

    pub(super) fn take_all(&mut self) -> Vec<Held> {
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
