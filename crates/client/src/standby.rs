use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_connection::clock;
use sinew_wire::PeerId;
use sinew_wire::round_trip::patience;

use crate::dial::{Connector, Established, decline};
use crate::search::{Search, Servers};

/// After this much silence the client dials the other servers and blocks publishers.
pub(crate) const SEARCH_AFTER: Duration = Duration::from_secs(1);

/// After this much silence the client switches to another link as soon as it has one.
const FAILOVER_AFTER: Duration = Duration::from_millis(2250);

/// Replaces both timeouts above while a failover loses nothing. See [`lossless_failover_after`].
const LOSSLESS_FAILOVER_AFTER: Duration = Duration::from_millis(200);

/// The silence that a client with an endless stream sits out, because a failover would end that stream.
pub(crate) const ENDLESS_PATIENCE: Duration = Duration::from_secs(10);

/// Extra time before switching to a new link to the same node. A node that was suspended may answer on the new link
/// just before the old one, and keeping the old link loses no messages.
const SAME_NODE_GRACE: Duration = Duration::from_secs(1);

/// The delay between searches. Jitter adds up to as much again, because the node's other clients are searching too.
const PAUSE: Duration = Duration::from_secs(1);

/// The silence after which a client fails over if it has only stream requests open, which the next link repeats.
///
/// The port probe does not help a busy QUIC client: hosts limit their ICMP replies, and its retransmissions use them up.
pub(crate) fn lossless_failover_after(hello_took: Duration, round_trip: Duration) -> Duration {
    (hello_took * 2).clamp(LOSSLESS_FAILOVER_AFTER, SEARCH_AFTER).max(round_trip * 3)
}

/// The part of a silence that counts towards [`SEARCH_AFTER`] and [`FAILOVER_AFTER`]: a far node gets longer to answer.
pub(crate) fn overdue(silence: Duration, round_trip: Duration) -> Duration {
    silence.saturating_sub(patience(FAILOVER_AFTER, round_trip).saturating_sub(FAILOVER_AFTER))
}

/// Dials a replacement for a silent link. The node may be only stopped or slow, so its link is kept until the
/// replacement is established.
#[derive(Debug)]
pub(crate) struct Standby<'a> {
    servers: &'a Servers,
    connector: &'a Arc<Connector>,
    search: Option<Search>,
    /// When the next search may begin.
    next: Option<Instant>,
    found: Option<Established>,
    /// How long the node had been silent when a new link to that same node was found.
    same_since: Option<Duration>,
}

impl<'a> Standby<'a> {
    pub(crate) const fn new(servers: &'a Servers, connector: &'a Arc<Connector>) -> Self {
        Self { servers, connector, search: None, next: None, found: None, same_since: None }
    }

    /// Starts a search if `silence` is long enough. Returns the replacement when it is time to switch.
    /// With `early`, the client switches to another node as soon as one answers.
    pub(crate) fn silent(&mut self, node: PeerId, silence: Duration, early: bool, now: Instant) -> Option<Established> {
        if let Some(found) = &self.found {
            let timeout = if found.welcome.node == node {
                *self.same_since.get_or_insert(silence) + SAME_NODE_GRACE
            } else if early {
                Duration::ZERO
            } else {
                FAILOVER_AFTER
            };
            return if silence >= timeout { self.found.take() } else { None };
        }
        let may_begin = self.next.is_none_or(|next| next <= now) && self.search.is_none();
        let and_same = silence >= FAILOVER_AFTER;
        if may_begin && (and_same || ((early || silence >= SEARCH_AFTER) && self.servers.others() > 0)) {
            self.search = Some(self.servers.search_others(self.connector, and_same));
        }
        None
    }

    /// Drives the current search to its end, or waits forever if there is none. Cancel safe.
    pub(crate) async fn searched(&mut self) {
        let Some(search) = &mut self.search else { return std::future::pending().await };
        let found = search.found().await;
        self.search = None;
        self.next = Some(clock::now() + PAUSE.mul_f64(1.0 + rand::random::<f64>()));
        self.found = found.ok();
        self.same_since = None;
    }

    /// Cancels the failover, because the node has answered.
    pub(crate) fn alive(&mut self) {
        self.search = None;
        if let Some(found) = self.found.take() {
            decline(found);
        }
    }
}
