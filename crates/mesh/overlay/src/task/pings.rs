//! libp2p's ping protocol, on the connections about which the messages say too little.
//!
//! A message of the peer shows that its connection works, and keeps the way through a NAT open. So pings are left to
//! find a broken path after a silence, and to measure the round trip now and then.

use std::io;
use std::time::{Duration, Instant};

use futures::{AsyncReadExt, AsyncWriteExt};
use libp2p::swarm::{ConnectionId, Stream};
use sinew_wire::PeerId;
use tokio::time::timeout;

use super::messages::{MessageStream, Slot};
use super::peer::{Connection, Peer, Ping};
use super::{Opening, Task, TaskResult};
use crate::link_tests::{LONGEST_PAUSE, SHORTEST_PAUSE};
use crate::setup::Setup;
use crate::streams::Kind;

/// The silence after which a connection is pinged. Some NATs forget after 30 s.
const SILENCE: Duration = Duration::from_secs(24);

/// The same, from a message of this node that was no reply.
const SILENCE_AFTER_MESSAGE: Duration = Duration::from_secs(4);

/// A message that follows one of the peer within this time is taken for its reply.
const REPLY_TIME: Duration = Duration::from_millis(200);

/// After this time a ping's stream is replaced.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) const SIZE: usize = 32;

/// Notes that a message is queued for a peer.
pub(super) fn sent(peer: &mut Peer, now: Instant) {
    if peer.last_received + REPLY_TIME < now {
        peer.messages.unanswered.get_or_insert(now);
    }
}

/// Notes that a message of a peer has just arrived on a connection.
pub(super) fn received(peer: &mut Peer, on: ConnectionId) {
    let now = peer.last_received;
    answered(peer, on);

    // The message may be old, and says nothing of the way there. So only an answer ends a doubt.
    if let Some(connection) = peer.connection(on).filter(|one| one.asked.is_none()) {
        connection.heard = now;
    }
}

fn answered(peer: &mut Peer, on: ConnectionId) {
    if peer.messages.connection().is_none_or(|used| used == on) {
        peer.messages.unanswered = None;
    }
}

/// When a connection has been silent for so long that it is pinged.
pub(super) fn silent_at(connection: &Connection, messages: &MessageStream) -> Instant {
    let is_used = messages.connection() == Some(connection.id);
    let unanswered = messages.unanswered.filter(|_| is_used);
    let latest = connection.heard + SILENCE;

    unanswered.map_or(latest, |sent| latest.min(sent.max(connection.heard) + SILENCE_AFTER_MESSAGE))
}

fn is_due(connection: &Connection, messages: &MessageStream, now: Instant) -> bool {
    let Some(pinged) = connection.pinged else { return true };
    let age = pinged.saturating_duration_since(connection.opened);
    let next = silent_at(connection, messages).min(pinged + age.min(LONGEST_PAUSE));

    next.max(pinged + SHORTEST_PAUSE) <= now
}

impl Task {
    /// Pings the connections that are new or silent, or whose last ping is old.
    pub(super) fn start_pings(&mut self, now: Instant) {
        let mut due = Vec::new();
        for peer in self.peers.values_mut() {
            for connection in peer.connections.iter_mut().filter(|one| one.admitted && !one.closing) {
                if is_due(connection, &peer.messages, now) {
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
            let rtt = timeout(TIMEOUT, measure(&mut stream, SIZE)).await.ok().and_then(Result::ok);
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
        connection.rtts = [Some(rtt), connection.rtts[0], connection.rtts[1]];
        let setup = connection.setup.take();
        peer.rtt = Some(rtt);
        peer.last_received = now;
        answered(peer, on);
        self.dirty = true;
        self.on_answer(id, on, now);
        if let Some(setup) = setup {
            self.judge_link(id, &Setup { ping: Some(rtt), ..setup });
        }
    }

    pub(super) fn answer_pings(&mut self, stream: Stream, slot: Slot) {
        self.tasks.spawn(async move {
            let _closed = echo(stream).await;
            drop(slot);
            TaskResult::Read
        });
    }
}

/// The time for the echo of so many bytes, which must be a multiple of [`SIZE`].
pub(super) async fn measure(stream: &mut Stream, bytes: usize) -> io::Result<Duration> {
    let (mut payload, sent) = (vec![0; bytes], Instant::now());
    stream.write_all(&payload).await?;
    stream.flush().await?;
    stream.read_exact(&mut payload).await?;
    Ok(sent.elapsed())
}

async fn echo(mut stream: Stream) -> io::Result<()> {
    // Over TCP each write is a packet, so the pings of a burst are answered together.
    let mut payload = [0; 32 * SIZE];
    loop {
        let length = stream.read(&mut payload).await?;
        if length == 0 {
            return Ok(());
        }
        stream.write_all(&payload[..length]).await?;
        stream.flush().await?;
    }
}
