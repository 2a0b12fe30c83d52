//! Asks all nodes that attend a reserved topic to bring something up to date, and waits until they have.
//!
//! The asking node publishes a token on the topic. Each attending node does its work, and answers on `TOPICed.TOKEN`.

use std::time::Duration;

use sinew_connection::clock;
use sinew_topic::{Pattern, Topic};
use sinew_wire::PeerId;
use tokio::time::timeout;

use crate::hub::PubSub;
use crate::tap::{Announcer, Tap};

/// Beyond this many waiting tokens or answers the oldest are dropped, and their roll calls time out.
const MAX_QUEUED: usize = 4_096;

/// One request that waits for its answers.
#[derive(Debug)]
pub struct RollCall {
    topic: Topic,
    announcer: Announcer,
    token: u64,
    missing: Vec<PeerId>,
    answers: Tap,
}

/// While this exists, the roll calls on its topic wait for this node.
#[derive(Debug)]
pub struct Attendance {
    topic: &'static str,
    announcer: Announcer,
    requests: Tap,
}

fn topic(name: &str) -> Topic {
    Topic::parse(name).expect("roll calls have constant, valid topics")
}

fn answers_to(name: &str, token: u64) -> Topic {
    topic(&format!("{name}ed.{token:x}"))
}

impl PubSub {
    /// `None` if no node attends. This node must settle its subscriptions before it [runs](RollCall::run) the call.
    pub fn roll_call(&self, name: &'static str) -> Option<RollCall> {
        let (topic, node) = (topic(name), self.node());
        let mut missing = self.interested_nodes(&topic);
        missing.extend((self.0.find(&topic).route.matched_here() > 0).then_some(node));
        let token = self.0.random_start();
        let answers = || self.tap(Pattern::from(answers_to(name, token)), MAX_QUEUED, clock::now());
        (!missing.is_empty()).then(|| RollCall {
            topic,
            announcer: self.announcer(node),
            token,
            missing,
            answers: answers(),
        })
    }

    /// Attends the roll calls on a topic, which the caller must then [answer](Attendance::answer).
    pub fn attend(&self, name: &'static str) -> Attendance {
        let requests = self.tap(Pattern::from(topic(name)), MAX_QUEUED, clock::now());
        Attendance { topic: name, announcer: self.announcer(self.node()), requests }
    }

    /// This node's id, or zeros without a mesh.
    pub fn node(&self) -> PeerId {
        self.0.shared.node.get().copied().unwrap_or(PeerId::from_public_key([0; PeerId::LEN]))
    }
}

impl Attendance {
    /// Answers each roll call after `work` has ended. Calls that arrive together share one. Never returns.
    pub async fn answer<F: Future<Output = ()>>(mut self, work: impl Fn() -> F) {
        loop {
            self.requests.ready().await;
            let mut tokens = Vec::new();
            self.requests.take(clock::now(), |request| {
                tokens.extend(request.payload.first_chunk().copied().map(u64::from_be_bytes));
            });
            if !tokens.is_empty() {
                work().await;
            }
            for token in tokens {
                let _the_call_times_out = self.announcer.publish(&answers_to(self.topic, token), &[], clock::now());
            }
        }
    }
}

impl RollCall {
    /// Returns how many nodes have not answered within `patience`.
    pub async fn run(mut self, patience: Duration) -> usize {
        let _times_out = self.announcer.publish(&self.topic, &self.token.to_be_bytes(), clock::now());
        let answered = async {
            while !self.missing.is_empty() {
                self.answers.ready().await;
                self.answers.take(clock::now(), |answer| self.missing.retain(|node| *node != answer.from));
            }
        };
        if timeout(patience, answered).await.is_err() {
            tracing::debug!(topic = %self.topic, nodes = self.missing.len(), "not all nodes have answered a roll call");
        }
        self.missing.len()
    }
}
