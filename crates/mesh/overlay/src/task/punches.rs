//! Punches holes again and again for links that are relayed and in use.
//!
//! libp2p's DCUtR tries only when a relayed connection opens, with the addresses of that moment, and can't be restarted.
//! Here each end writes the addresses at which others see it, one per line, and then both dial.

use std::io;
use std::time::{Duration, Instant};

use futures::{AsyncReadExt, AsyncWriteExt};
use libp2p::Multiaddr;
use libp2p::swarm::Stream;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use sinew_wire::PeerId;
use tokio::time::timeout;

use super::observed::HOLES;
use super::{Opening, Task, TaskResult, count};
use crate::address;
use crate::streams::Kind;

/// The time for the exchange. A peer gets one exchange in this time.
const EXCHANGE: Duration = Duration::from_secs(4);

/// Room for [`HOLES`] addresses. The rest is not read.
const MAX_BYTES: u64 = 512;

impl Task {
    /// Starts the attempt to punch a hole that has been due longest.
    pub(super) fn punch_again(&mut self, now: Instant) {
        let due = self.peers.values().filter(|peer| peer.is_member()).filter_map(|peer| {
            let is_in_use = self.is_in_use(peer);
            Some((self.shared.remote_mut(peer.id).next_punch(is_in_use, self.holes_changed, now)?, peer.id))
        });
        let Some((_, peer)) = due.min().filter(|(due, _)| *due <= now) else { return };

        self.shared.remote_mut(peer).punch_asked(now);
        if !self.holes().is_empty() {
            self.open_stream(peer, Kind::Punch, Opening::Punch(peer));
        }
    }

    pub(super) fn on_punch_stream(&mut self, id: PeerId, stream: Stream, now: Instant) {
        if !self.shared.remote_mut(id).answer_punch(EXCHANGE, now) {
            tracing::debug!(peer = %id, "refused to punch a hole again so soon");
            return count!(self, refused_streams);
        }
        self.exchange_holes(id, stream);
    }

    pub(super) fn exchange_holes(&mut self, peer: PeerId, stream: Stream) {
        let ours = self.holes();
        if ours.is_empty() {
            tracing::debug!(%peer, "cannot punch a hole: no peer is connected over UDP");
            return;
        }

        self.tasks.spawn(async move {
            let theirs = timeout(EXCHANGE, exchange(stream, ours)).await;
            TaskResult::Holes(peer, theirs.unwrap_or_else(|late| Err(late.into())))
        });
    }

    /// Our packets open our router for those of the peer, which is dialling too.
    pub(super) fn punch(&mut self, id: PeerId, holes: io::Result<Vec<Multiaddr>>) {
        let Some(peer) = self.peers.get(&id) else { return };

        match holes {
            Ok(holes) if holes.is_empty() => {}
            Ok(holes) => {
                count!(self, holes_retried);
                let options = DialOpts::peer_id(peer.libp2p_id).condition(PeerCondition::Always).addresses(holes);
                let _tried_again = self.dial(options.build());
            }
            Err(error) => tracing::debug!(peer = %id, %error, "got no addresses to punch a hole at"),
        }
    }
}

async fn exchange(mut stream: Stream, ours: Vec<Multiaddr>) -> io::Result<Vec<Multiaddr>> {
    let lines: Vec<String> = ours.iter().map(Multiaddr::to_string).collect();
    stream.write_all(lines.join("\n").as_bytes()).await?;
    stream.close().await?;

    let mut theirs = String::new();
    stream.take(MAX_BYTES).read_to_string(&mut theirs).await?;

    let addresses = theirs.lines().filter_map(|line| address::parse(line).ok());
    let is_hole = |one: &Multiaddr| address::quic_socket(one).is_some() && !address::is_relayed(one);
    Ok(addresses.filter(is_hole).take(HOLES).collect())
}
