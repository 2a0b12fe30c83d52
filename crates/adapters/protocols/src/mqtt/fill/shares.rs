//! Tells the other nodes which session fills the gap of a shared subscription. If a claim is lost, two sessions do.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_mqtt::fill::{Share, ShareClaim, ShareClaims};
use sinew_pubsub::{Announcer, PubSub};
use sinew_topic::{Pattern, Topic};
use sinew_wire::PeerId;
use tokio::time::sleep;
use tracing::debug;

const TOPIC: &str = "$mqtt.fill";
/// Claims that may wait for this node. Beyond that the oldest are dropped.
const MAX_QUEUED: usize = 4_096;
/// How long a claim waits for earlier ones that are on their way.
const CROSSING: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct Shares {
    pubsub: PubSub,
    topic: Topic,
    announcer: Mutex<Announcer>,
    claims: Mutex<ShareClaims>,
}

impl Shares {
    pub(super) fn new(pubsub: &PubSub, node: PeerId) -> Self {
        Self {
            pubsub: pubsub.clone(),
            topic: Topic::parse(TOPIC).expect("a valid topic"),
            announcer: Mutex::new(pubsub.announcer(node)),
            claims: Mutex::default(),
        }
    }

    /// Never returns.
    pub(super) async fn listen(&self) {
        let mut tap = self.pubsub.tap(Pattern::parse(TOPIC).expect("a valid topic"), MAX_QUEUED, Instant::now());
        loop {
            tap.ready().await;
            tap.take(Instant::now(), |heard| {
                if let Some(claim) = ShareClaim::decode(&heard.payload) {
                    self.claims.lock().insert(claim);
                }
            });
            tokio::task::yield_now().await;
        }
    }

    /// Narrows the shares to the dates that this session fills.
    pub(super) async fn claim(&self, session: u64, shares: &mut [Share], made_ms: u64) {
        let mut has_claimed = false;
        for share in shares.iter_mut() {
            let group = self.narrow(session, share);
            for dates in &share.dates {
                self.announce(ShareClaim { made_ms, session, group, from_ms: dates.start, until_ms: dates.end });
                has_claimed = true;
            }
        }

        if has_claimed {
            sleep(CROSSING).await;
            shares.iter_mut().for_each(|share| _ = self.narrow(session, share));
        }
    }

    /// Returns the id of the group.
    fn narrow(&self, session: u64, share: &mut Share) -> u64 {
        let group = ShareClaim::id_of(share.filter.as_bytes());
        share.dates = self.claims.lock().left_to(session, group, std::mem::take(&mut share.dates));
        group
    }

    fn announce(&self, claim: ShareClaim) {
        self.claims.lock().insert(claim);
        if let Err(reason) = self.announcer.lock().publish(&self.topic, &claim.encode(), Instant::now()) {
            debug!(%reason, "could not announce who fills a shared MQTT subscription");
        }
    }
}
