//! Shutdown of the overlay task.

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use futures::StreamExt;
use libp2p::PeerId as Libp2pId;
use tokio::time::{self, timeout};

use super::Task;
use super::peer::Peer;
use crate::address;

/// How long waiting messages may still be written when the overlay shuts down.
const FLUSH: Duration = Duration::from_millis(500);

/// How long connections may take to close.
const CLOSE: Duration = Duration::from_secs(1);

impl Task {
    /// Closes all connections and listeners, and waits until their ports are free.
    pub(super) async fn end(mut self) {
        self.close().await;
        let mut sockets: Vec<SocketAddr> = self.swarm.listeners().filter_map(address::quic_socket).collect();
        sockets.retain(|socket| self.config.shared_ports.iter().all(|shared| shared.number() != socket.port()));
        drop(self);
        wait_until_free(&sockets).await;
    }

    /// Flushes the messages queued for connected peers, then closes the connections.
    async fn close(&mut self) {
        let flushed = async {
            let mut poll = time::interval(Duration::from_millis(5));
            while self.peers.values().any(|peer| peer.is_member() && !peer.messages.is_empty()) {
                tokio::select! {
                    event = self.swarm.select_next_some() => self.on_swarm(event),
                    Some(Ok(result)) = self.tasks.join_next() => self.on_task_result(result),
                    _ = poll.tick() => {}
                }
            }
        };
        let _in_time = timeout(FLUSH, flushed).await;
        self.stop_writers();
        let stopped = async {
            while !self.tasks.is_empty() && self.peers.values().any(Peer::is_writing) {
                tokio::select! {
                    event = self.swarm.select_next_some() => self.on_swarm(event),
                    Some(Ok(result)) = self.tasks.join_next() => self.on_task_result(result),
                }
            }
        };
        let _in_time = timeout(FLUSH, stopped).await;
        let connected: Vec<Libp2pId> = self.swarm.connected_peers().copied().collect();
        for peer in connected {
            let _was_connected = self.swarm.disconnect_peer_id(peer);
        }
        let closed = async {
            while self.swarm.connected_peers().next().is_some() {
                let _ends = self.swarm.select_next_some().await;
            }
        };
        let _in_time = timeout(CLOSE, closed).await;
        self.tasks.shutdown().await;
    }
}

/// Waits up to a second for the QUIC sockets to close. quinn closes them in a task that cannot be awaited, so this
/// polls by binding the ports.
async fn wait_until_free(sockets: &[SocketAddr]) {
    // Other errors would never end. A link-local IPv6 address cannot be bound, because libp2p omits its interface.
    let is_taken =
        |socket: SocketAddr| UdpSocket::bind(socket).is_err_and(|error| error.kind() == ErrorKind::AddrInUse);

    let free = async {
        let mut poll = time::interval(Duration::from_millis(10));
        while sockets.iter().copied().any(is_taken) {
            poll.tick().await;
        }
    };
    let _in_time = timeout(CLOSE, free).await;
}
