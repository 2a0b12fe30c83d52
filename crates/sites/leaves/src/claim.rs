//! A session's hold on its leaf: the subscription to `$leaf.KEY`, by the rules of [`Claimant`].

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_pubsub::Tap;
use sinew_topic::Topic;
use sinew_uplink::{Bid, Claimant};
use sinew_wire::PeerId;

use crate::context::Context;

/// Long enough for the old session to find its connection dead, and for the realm to find its node dead.
const CLAIM_TIME: Duration = Duration::from_secs(8);
const REPEAT: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct Claim {
    pub(crate) own: Claimant,
    tap: Tap,
}

impl Claim {
    /// `None` if the leaf has another session. One that `succeeds` may start beside the one that it replaces.
    pub(crate) async fn new(context: &Arc<Context>, key: PeerId, own: Claimant, succeeds: bool) -> Option<Self> {
        let (pubsub, topic) = (&context.services.pubsub, Topic::parse(&format!("$leaf.{key}")).ok()?);
        let mut claim = Self { own, tap: pubsub.tap(topic.clone().into(), 16, Instant::now()) };
        let (until, mut announcer) = (Instant::now() + CLAIM_TIME, pubsub.announcer(context.node));
        context.settle().await;
        loop {
            match own.bid(pubsub.subscribers(&topic).saturating_sub(1 + u64::from(succeeds)), &claim.take()) {
                Bid::Start => return Some(claim),
                Bid::Announce if Instant::now() <= until => {}
                Bid::Announce | Bid::GiveUp => return None,
            }
            let text = [own.session, own.process].map(u64::to_be_bytes).concat();
            let _is_repeated = announcer.publish(&topic, &text, Instant::now());
            tokio::time::sleep(REPEAT).await;
        }
    }

    /// Waits until another session is asked for. Cancel safe.
    pub(crate) async fn contested(&mut self) -> Vec<Claimant> {
        loop {
            self.tap.ready().await;
            let others = self.take();
            if !others.is_empty() {
                return others;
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
