//! Tests whether this node's link is thin, with a burst of pings.
//!
//! Small messages pass a thin link without delay, so neither they nor a time without trouble show that it is fast.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use libp2p::swarm::Stream;
use sinew_wire::PeerId;
use tokio::time::timeout;

use super::peer::{Connection, Ping};
use super::pings::{SIZE, TIMEOUT, measure};
use super::{Task, TaskResult};
use crate::address;
use crate::setup::DELAY;

/// More than the few kilobytes that a shaped link lets through at full speed, and less than QUIC's first window.
const BURST: usize = 192 * SIZE;

impl Task {
    pub(super) fn on_late_answer(&mut self, peer: PeerId, now: Instant) {
        if let Some(entry) = self.peers.get_mut(&peer) {
            entry.answered_late = Some(now);
        }
        self.doubt_link(peer);
        self.test_link(now);
    }

    /// Notes trouble with a peer, whose cause may be this node's own link.
    pub(super) fn doubt_link(&mut self, peer: PeerId) {
        if !self.is_public && !self.shared.remote(&peer).approach().is_thin {
            self.link_tests.note_trouble(peer);
        }
    }

    pub(super) fn test_link(&mut self, now: Instant) {
        let was_thin = self.shared.is_link_thin();
        self.swarm.behaviour_mut().autonat_client.is_thin = was_thin;
        if !self.link_tests.is_due(was_thin, now) || (was_thin && self.is_link_busy()) {
            return;
        }

        // A peer on a thin link would fail the test for this node, and a silent one may have failed.
        let has_fast_peer = self.peers.keys().any(|peer| !self.shared.remote(peer).approach().is_thin);
        let peers =
            self.peers.values_mut().filter(|peer| !has_fast_peer || !self.shared.remote(&peer.id).approach().is_thin);
        let usable = peers.filter_map(|peer| {
            Some((peer.last_received, peer.id, peer.connections.iter_mut().find(|one| can_test(one))?))
        });
        let Some((_, peer, connection)) = usable.max_by_key(|(heard, ..)| *heard) else { return };
        let Ping::Idle(mut stream) = std::mem::replace(&mut connection.ping, Ping::Busy) else { return };

        self.link_tests.begin(now);
        let (id, shared) = (connection.id, Arc::clone(&self.shared));
        self.tasks.spawn(async move {
            let outcome = timeout(TIMEOUT, test(&mut stream, was_thin)).await.ok().and_then(Result::ok);
            tracing::debug!(%peer, ?outcome, "tested this node's link");

            if let Some((_, is_thin)) = outcome.filter(|(_, is_thin)| *is_thin != was_thin) {
                shared.dials.budget.tested(is_thin);
            }
            TaskResult::Pinged(peer, id, outcome.map(|(round_trip, _)| (stream, round_trip)))
        });
    }

    fn is_link_busy(&self) -> bool {
        self.handshakes() > 0
            || self.shared.dials.budget.has_just_had_slow_answer()
            || self.peers.values().any(|peer| peer.asked > 0)
    }
}

fn can_test(connection: &Connection) -> bool {
    connection.works()
        && connection.asked.is_none()
        && !connection.relayed
        && !address::is_loopback(&connection.remote)
        && matches!(connection.ping, Ping::Idle(_))
}

/// Returns the round trip, and whether the link is thin.
async fn test(stream: &mut Stream, was_thin: bool) -> io::Result<(Duration, bool)> {
    let before = measure(stream, SIZE).await?;
    let mut burst = measure(stream, BURST).await?;

    // One ping alone might meet a queue, and so excuse the burst.
    let single = before.min(measure(stream, SIZE).await?);

    // After any loss, the transport's window may be so small that the burst takes a second round trip.
    let limit = single * 5 / 2 + DELAY * 3 / 4;

    // The burst may only have lost a packet, or met a busy CPU.
    if burst >= limit && (!was_thin || burst < 2 * limit) {
        burst = measure(stream, BURST).await?;
    }
    Ok((single, burst >= limit))
}
