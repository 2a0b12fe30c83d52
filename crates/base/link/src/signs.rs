use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quinn::Connection;

use crate::{Losses, probe, quic, socket};

/// Signs of life of a peer other than complete frames. Cheap to clone and to poll.
///
/// A stopped or dead process advances none of these counters, so any increase means that the peer is running.
#[derive(Clone)]
pub struct Signs {
    quic: Option<Connection>,
    /// How long the handshake of a TLS link took.
    handshake: Duration,
    counts: Arc<Counts>,
}

/// Counters that the reader and the writer of a link update.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    read: AtomicU64,
    room: AtomicU64,
    /// Reads that have brought only a part of a TLS record.
    parts: AtomicU64,
    /// See [`Signs::arriving`]; 0 for none.
    arriving: AtomicU64,
}

impl Counts {
    pub(crate) fn read(&self, bytes: usize) {
        self.read.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn read_part_of_record(&self) {
        self.parts.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn set_arriving(&self, id: Option<u64>) {
        self.arriving.store(id.unwrap_or(0), Ordering::Relaxed);
    }

    pub(crate) fn made_room(&self) {
        self.room.fetch_add(1, Ordering::Relaxed);
    }
}

impl Signs {
    pub(crate) const fn new(quic: Option<Connection>, handshake: Duration, counts: Arc<Counts>) -> Self {
        Self { quic, handshake, counts }
    }

    /// The sum of all counters: it changes with each sign of life.
    pub fn total(&self) -> u64 {
        self.bytes() + self.received().unwrap_or(0) + self.made_room() + self.counts.parts.load(Ordering::Relaxed)
    }

    /// The round trip: over QUIC the current one, including queues on the path, and over TLS that of the handshake.
    /// Zero on this host, where it would measure load rather than distance, and for other transports.
    pub fn round_trip(&self) -> Duration {
        self.quic.as_ref().map_or(self.handshake, quic::rtt)
    }

    /// Bytes read so far, including those of an incomplete frame.
    pub fn bytes(&self) -> u64 {
        self.counts.read.load(Ordering::Relaxed)
    }

    /// The id of the stream frame whose rest the reader waits for. On a slow link, a page takes many seconds.
    pub fn arriving(&self) -> Option<u64> {
        Some(self.counts.arriving.load(Ordering::Relaxed)).filter(|id| *id != 0)
    }

    /// QUIC datagrams received so far, including acknowledgements. `None` for other transports, where the kernel
    /// acknowledges data even for a stopped process.
    pub fn received(&self) -> Option<u64> {
        self.quic.as_ref().map(|connection| connection.stats().udp_rx.datagrams)
    }

    /// What QUIC has sent and lost so far. Nothing for other transports.
    pub fn losses(&self) -> Losses {
        let stats = self.quic.as_ref().map(Connection::stats).unwrap_or_default();
        Losses { sent: stats.udp_tx.bytes, lost: stats.path.lost_bytes }
    }

    /// Probes whether a QUIC peer's port is closed, which means that its process has died. Always false for other
    /// transports. A NAT may report an open port as closed, so the result is certain only [on this
    /// host](Signs::is_local). Takes several round trips. Must be called in a tokio runtime.
    pub async fn is_port_closed(&self) -> bool {
        let Some(connection) = &self.quic else { return false };
        socket::is_port_closed(connection.remote_address(), probe::answer_time(quic::rtt(connection))).await
    }

    /// Whether a peer over QUIC is on this host.
    pub fn is_local(&self) -> bool {
        self.quic.as_ref().is_some_and(|connection| socket::is_local(connection.remote_address()))
    }

    /// How often a blocked write resumed because the peer had read (not counted over QUIC). On a slow network this
    /// shows that the peer is alive long before it can answer a ping that is queued behind other data.
    pub fn made_room(&self) -> u64 {
        self.counts.room.load(Ordering::Relaxed)
    }
}

impl fmt::Debug for Signs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signs").field("received", &self.received()).field("counts", &self.counts).finish()
    }
}
