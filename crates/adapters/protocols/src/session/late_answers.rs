//! Answers the JetStream requests that have crossed the goodbye of a drain.
//!
//! NATS has no way to tell a client to stop sending, so a busy one always has such requests. But it keeps its inbox when
//! it reconnects, and the answers can follow it to its next node.

use std::time::{Duration, Instant};

use sinew_access::Verb;
use sinew_jetstream::Outgoing;
use sinew_topic::Topic;
use sinew_wire::entry::Entry;
use tokio::time::{sleep, timeout};
use tracing::info;

use super::ClientSession;

/// How long the log may take to answer.
const ANSWER_TIME: Duration = Duration::from_secs(2);

/// How long the client may take to appear on another node. Most pause for 2 s at most.
const RECONNECT_TIME: Duration = Duration::from_millis(2_500);
const PAUSE: Duration = Duration::from_millis(10);

/// Further answers are dropped, and their requests time out.
const MAX_BYTES: usize = 2 << 20;

impl ClientSession {
    /// In a drain, waits until JetStream takes more input. Cancel safe.
    pub(crate) async fn room_for_late_requests(&mut self) {
        let is_draining = self.is_draining();
        while let Some(jetstream) = self.jetstream.as_mut().filter(|jetstream| is_draining && jetstream.is_full()) {
            jetstream.changed().await;
        }
    }

    /// Call it when a drain has read the last input.
    pub(crate) async fn forward_late_answers(&mut self) {
        if self.context.metrics.peers.get() == 0 {
            return;
        }
        let mut answers = Vec::new();
        let _unanswered = timeout(ANSWER_TIME, self.collect_answers(&mut answers)).await;

        let deadline = Instant::now() + RECONNECT_TIME;
        let mut lost = 0;
        for answer in answers {
            lost += usize::from(self.forward(answer, deadline).await.is_none());
        }
        if lost > 0 {
            info!(session = self.number(), lost, "answers of JetStream could not follow their client to another node");
        }
    }

    async fn collect_answers(&mut self, answers: &mut Vec<Outgoing>) {
        let Some(jetstream) = &mut self.jetstream else { return };
        let mut bytes = 0;
        while !jetstream.is_idle() && bytes < MAX_BYTES {
            match jetstream.pop() {
                Some(answer) => {
                    bytes += size_of::<Outgoing>() + answer.headers.len() + answer.payload.len();
                    answers.push(answer);
                }
                None => jetstream.changed().await,
            }
        }
    }

    /// The client publishes the answer to itself, so it gains no permission by its choice of the reply subject.
    async fn forward(&mut self, answer: Outgoing, deadline: Instant) -> Option<()> {
        let inbox = Topic::parse(&sinew_nats::escape_subject(&answer.subject, false)).ok()?;
        if answer.reply.is_some() || !self.permit().may(Verb::Publish, inbox.as_str()) {
            return None;
        }
        let headers = if answer.headers.is_empty() {
            answer.headers
        } else {
            sinew_nats::read_header_block(&answer.headers).ok()?
        };

        while self.context.pubsub.interested_nodes(&inbox).is_empty() {
            if Instant::now() >= deadline {
                return None;
            }
            sleep(PAUSE).await;
        }

        let now = Instant::now();
        let entry = Entry { id: &[], headers: &headers, payload: &answer.payload };
        self.runs.append(inbox.as_str().as_bytes(), Default::default(), entry, now).ok()?;
        self.runs.flush_all(now);
        Some(())
    }
}
