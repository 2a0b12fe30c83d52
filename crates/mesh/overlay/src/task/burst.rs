//! Tests whether a link that was thin has become fast, with a burst of pings.
//!
//! Small messages pass a thin link without delay, so neither they nor a time without trouble show that.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use libp2p::swarm::Stream;
use rand::seq::IteratorRandom;
use tokio::time::timeout;

use super::peer::{Connection, Ping};
use super::pings::{LONGEST_PAUSE, SHORTEST_PAUSE, SIZE, TIMEOUT, measure};
use super::{Task, TaskResult};
use crate::setup::DELAY;

/// More than the few kilobytes that a shaped link lets through at full speed, and less than QUIC's first window.
const BURST: usize = 192 * SIZE;

/// The pause between two tests is this multiple of the time for which the link was thin at the first of them.
const BACKOFF: u32 = 3;

impl Task {
    pub(super) fn test_link(&mut self, now: Instant) {
        let since = self.shared.dials.budget.narrow_since().map(tokio::time::Instant::into_std);
        self.swarm.behaviour_mut().autonat_client.is_thin = since.is_some();
        let Some(since) = since else { return };

        let last = self.link_tested.max(since);
        let pause = (last.duration_since(since) * BACKOFF).clamp(SHORTEST_PAUSE, LONGEST_PAUSE);
        let is_busy = self.handshakes() > 0
            || self.shared.dials.budget.has_just_had_slow_answer()
            || self.peers.values().any(|peer| peer.asked > 0);
        if now < last + pause || is_busy {
            return;
        }

        // A peer on a thin link would fail the test for this node.
        let has_fast_peer = self.peers.keys().any(|peer| !self.shared.remote(peer).approach().is_thin);
        let peers =
            self.peers.values_mut().filter(|peer| !has_fast_peer || !self.shared.remote(&peer.id).approach().is_thin);
        let connections = peers.flat_map(|peer| std::iter::repeat(peer.id).zip(&mut peer.connections));
        let is_usable = |one: &Connection| one.works() && !one.relayed && matches!(one.ping, Ping::Idle(_));
        let Some((peer, connection)) = connections.filter(|(_, one)| is_usable(one)).choose(&mut rand::rng()) else {
            return;
        };
        let Ping::Idle(mut stream) = std::mem::replace(&mut connection.ping, Ping::Busy) else { return };

        self.link_tested = now;
        let (id, shared) = (connection.id, Arc::clone(&self.shared));
        self.tasks.spawn(async move {
            let times = timeout(TIMEOUT, measure_burst(&mut stream)).await.ok().and_then(Result::ok);
            tracing::debug!(%peer, ?times, "tested this node's link");

            if times.is_some_and(|(single, burst)| burst < single + (single / 2).max(DELAY * 3 / 4)) {
                shared.dials.budget.widen();
            }
            TaskResult::Pinged(peer, id, times.map(|(single, _)| (stream, single)))
        });
    }
}

/// The times of a single ping and of the burst. One ping alone might meet a queue, and so excuse the burst.
async fn measure_burst(stream: &mut Stream) -> io::Result<(Duration, Duration)> {
    let before = measure(stream, SIZE).await?;
    let burst = measure(stream, BURST).await?;
    Ok((before.min(measure(stream, SIZE).await?), burst))
}
