//! libp2p's ping protocol, at an interval that follows the size of the realm.
//!
//! Pings measure the round trip and find broken paths. The membership finds dead peers sooner.

use std::io;
use std::time::{Duration, Instant};

use futures::{AsyncReadExt, AsyncWriteExt};
use libp2p::swarm::{ConnectionId, Stream};
use sinew_wire::PeerId;
use tokio::time::timeout;

use super::messages::Slot;
use super::peer::Ping;
use super::{Opening, Task, TaskResult};
use crate::streams::Kind;

/// The least time between two pings. Releases up to 0.1.3 answer late if they get two between their own, which come
/// every 5 s. In a large realm the membership probes each lasting connection anyway.
const INTERVAL: Duration = Duration::from_secs(5);
const INTERVAL_IF_LARGE: Duration = Duration::from_secs(25);

/// After this time a ping's stream is replaced.
const TIMEOUT: Duration = Duration::from_secs(20);

const SIZE: usize = 32;

impl Task {
    pub(super) fn ping_interval(&self) -> Duration {
        if self.is_large() { INTERVAL_IF_LARGE } else { INTERVAL }
    }

    /// Pings the connections that are new, or whose last ping is old.
    pub(super) fn start_pings(&mut self, now: Instant) {
        let pause = self.ping_interval();
        let mut due = Vec::new();
        for peer in self.peers.values_mut() {
            for connection in peer.connections.iter_mut().filter(|one| one.admitted && !one.closing) {
                if connection.pinged.is_none_or(|at| at + pause <= now) {
                    connection.pinged = Some(now);
                    due.push((peer.id, connection.id, std::mem::replace(&mut connection.ping, Ping::Busy)));
                }
            }
        }

        for (peer, connection, ping) in due {
            match ping {
                Ping::Closed => self.open_stream_on(peer, connection, Kind::Ping, Opening::Ping(peer, connection)),
                Ping::Idle(stream) => self.ping(peer, connection, *stream),
                Ping::Busy => {}
            }
        }
    }

    pub(super) fn ping(&mut self, peer: PeerId, connection: ConnectionId, mut stream: Stream) {
        self.tasks.spawn(async move {
            let rtt = timeout(TIMEOUT, measure(&mut stream)).await.ok().and_then(Result::ok);
            TaskResult::Pinged(peer, connection, rtt.map(|rtt| (Box::new(stream), rtt)))
        });
    }

    pub(super) fn on_pinged(
        &mut self,
        id: PeerId,
        on: ConnectionId,
        answer: Option<(Box<Stream>, Duration)>,
        now: Instant,
    ) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let Some(connection) = peer.connection(on) else { return };
        let Some((stream, rtt)) = answer else {
            connection.ping = Ping::Closed;
            return;
        };

        connection.ping = Ping::Idle(stream);
        peer.rtt = Some(rtt);
        peer.last_received = now;
        self.dirty = true;
        self.on_answer(id, on, now);
    }

    pub(super) fn answer_pings(&mut self, stream: Stream, slot: Slot) {
        self.tasks.spawn(async move {
            let _closed = echo(stream).await;
            drop(slot);
            TaskResult::Read
        });
    }
}

async fn measure(stream: &mut Stream) -> io::Result<Duration> {
    let sent = Instant::now();
    stream.write_all(&[0; SIZE]).await?;
    stream.flush().await?;
    stream.read_exact(&mut [0; SIZE]).await?;
    Ok(sent.elapsed())
}

async fn echo(mut stream: Stream) -> io::Result<()> {
    let mut payload = [0; SIZE];
    loop {
        stream.read_exact(&mut payload).await?;
        stream.write_all(&payload).await?;
        stream.flush().await?;
    }
}
