//! Keeps a leaf from having two sessions in one hub, which would deliver its messages twice.
//!
//! A session's node subscribes to `$leaf.KEY`. A new one starts when the realm knows its subscription and has no other.
//! Until then it announces its claim there. The old session gives way unless its leaf, which is another process, answers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_pubsub::Tap;
use sinew_topic::Topic;
use sinew_wire::PeerId;

use crate::context::Context;

/// Long enough for the old session to find its connection dead, and for the realm to find its node dead.
const CLAIM_TIME: Duration = Duration::from_secs(8);
const REPEAT: Duration = Duration::from_millis(100);

/// A session, and the leaf's process that has asked for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Claimant {
    pub(crate) session: u64,
    pub(crate) process: u64,
}

#[derive(Debug)]
pub(crate) struct Claim {
    own: Claimant,
    tap: Tap,
}

impl Claim {
    /// `None` if the leaf has another session.
    pub(crate) async fn new(context: &Arc<Context>, key: PeerId, own: Claimant) -> Option<Self> {
        let (pubsub, topic) = (&context.services.pubsub, Topic::parse(&format!("$leaf.{key}")).ok()?);
        let mut claim = Self { own, tap: pubsub.tap(topic.clone().into(), 16, Instant::now()) };
        let (until, mut announcer) = (Instant::now() + CLAIM_TIME, pubsub.announcer(context.node));
        context.settle().await;
        while pubsub.subscribers(&topic) > 1 {
            // Of two new sessions, the lower number goes on.
            if Instant::now() > until || claim.take().iter().any(|other| other.session < own.session) {
                return None;
            }
            let text = [own.session, own.process].map(u64::to_be_bytes).concat();
            let _is_repeated = announcer.publish(&topic, &text, Instant::now());
            tokio::time::sleep(REPEAT).await;
        }
        claim.take();
        Some(claim)
    }

    /// Waits until another session is asked for. Returns whether the same process does so. Cancel safe.
    pub(crate) async fn contested(&mut self) -> bool {
        loop {
            self.tap.ready().await;
            if let others @ [_, ..] = &self.take()[..] {
                return others.iter().any(|other| other.process == self.own.process);
            }
        }
    }

    fn take(&mut self) -> Vec<Claimant> {
        let mut others = Vec::new();
        self.tap.take(Instant::now(), |heard| {
            if let ([session, process], []) = heard.payload.as_chunks() {
                others.push(Claimant { session: u64::from_be_bytes(*session), process: u64::from_be_bytes(*process) });
            }
        });
        others.retain(|other| other.session != self.own.session);
        others
    }
}
