use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use sinew_observe::{Health, Scope};
use tracing::{info, warn};

use crate::realm::Others;

/// How long a node with bootstrap addresses but no peers stays unready. After that it serves alone: other nodes may be
/// waiting for it to be ready before they start, and a partial realm is better for clients than none.
const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Name of the check.
pub(super) const CHECK: &str = "overlay";

/// Checks that the node is connected to at least one other node.
#[derive(Debug)]
pub(super) struct PeerCheck {
    others: Others,
    health: Health,
    isolation: Isolation,
    /// The node has had a peer at some point.
    had_peers: bool,
    /// The grace period is over and the node serves alone.
    alone: Arc<AtomicBool>,
}

impl PeerCheck {
    /// The check fails while there are no peers, until the grace period is over.
    pub(super) fn new(health: &Health, others: Others) -> Self {
        let overlay = &others.overlay;
        let alone = Arc::new(AtomicBool::new(false));
        let (accepted, asked) = (Arc::clone(&alone), overlay.clone());
        health.probe(CHECK, Scope::Ready, move || match asked.status().alone() {
            Some(why) if !accepted.load(Ordering::Relaxed) => Err(why),
            _ => Ok(()),
        });
        let asked = overlay.clone();
        health.probe("identity", Scope::Ready, move || asked.status().refusal().map_or(Ok(()), Err));
        health.state_facts(|facts| facts.alone = Some(false));
        Self { others, health: health.clone(), isolation: Isolation::default(), had_peers: false, alone }
    }

    pub(super) fn evaluate(&mut self, now: Instant) {
        let status = self.others.overlay.status();
        let not_joined = self.others.joining().problem();
        let why = status.alone().or_else(|| not_joined.clone());
        self.had_peers |= status.peers > 0;
        let alone = self.isolation.lasts(why.is_some(), now);
        self.health.state_facts(|facts| facts.not_joined = Some(not_joined.filter(|_| alone)));
        self.health.state_facts(|facts| facts.alone_because = Some(why.clone().filter(|_| alone)));
        if alone == self.alone.load(Ordering::Relaxed) {
            return;
        }
        // Set the report's `alone` field first, so that a passing report never lacks it.
        self.health.state_facts(|facts| facts.alone = Some(alone));
        self.alone.store(alone, Ordering::Relaxed);
        match why {
            Some(_) if self.had_peers => {
                warn!("all other nodes are lost: this one serves alone and keeps retrying")
            }
            Some(reason) => warn!(%reason, "no other node is reachable: this one serves alone and keeps retrying"),
            None => info!("connected to another node"),
        }
    }
}

/// Tracks how long the node has had no peers.
#[derive(Debug, Default)]
struct Isolation {
    since: Option<Instant>,
}

impl Isolation {
    /// Whether the node has had no peers for the whole grace period.
    fn lasts(&mut self, alone: bool, now: Instant) -> bool {
        self.since = alone.then(|| self.since.unwrap_or(now));
        self.since.is_some_and(|since| now.saturating_duration_since(since) >= GRACE_PERIOD)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_grace_period_restarts_whenever_the_last_peer_is_lost() {
        let (mut isolation, begin) = (Isolation::default(), Instant::now());
        let mut lasts = |alone, seconds| isolation.lasts(alone, begin + Duration::from_secs(seconds));
        assert!(!lasts(true, 0) && !lasts(true, 9) && lasts(true, 10) && lasts(true, 1_000));
        assert!(!lasts(false, 1_001));
        assert!(!lasts(true, 1_002) && !lasts(true, 1_011) && lasts(true, 1_012));
    }
}
