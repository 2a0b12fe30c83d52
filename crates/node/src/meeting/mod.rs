//! Lets the programs on one host find each other, in whatever order they start and stop.
//!
//! The first node takes the *meeting port*. Each later node takes a free port, leaves a note, and then dials the meeting
//! port and the ports in the other notes. Every node can be found before it starts to look, so of two nodes that start
//! together at least one finds the other.

mod notes;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_join::{LOCAL_JOIN_TIMEOUT, LocalNodes};
use sinew_link::{Identity, SharedPort};
use sinew_observe::wall_clock_ms;
use sinew_overlay::{Overlay, OverlayConfig, OverlayError, Started};
use sinew_peers::{Mesh, PeerInfo};
use sinew_wire::PeerId;
use tokio::net::TcpStream;
use tokio::time::{timeout, timeout_at};
use tracing::warn;

use self::notes::{Note, Notes, OwnNote};
use crate::Settings;

/// Nodes that are dialled at a time. One that answers usually names all the others.
const DIALS: usize = 4;

/// The pauses between checks whether the awaited nodes are still running. They grow, in case one of them hangs.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// A port on this host answers at once, unless the backlog of a stopped process is full.
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);

/// If only the UDP port is taken, its holder either listens only for QUIC and answers within this time, or has left.
const QUIC_ANSWER: Duration = Duration::from_millis(250);

/// This node's part in the meeting on its host.
#[derive(Debug)]
pub(crate) struct Meeting {
    port: SocketAddr,
    notes: Notes,
    own_note: Mutex<Option<OwnNote>>,
    /// Another node held the port when this one started.
    is_guest: bool,
    are_awaited: AtomicBool,
}

impl Meeting {
    /// The address at which the nodes of this host meet, if the settings ask for that.
    pub(crate) fn port_of(settings: &Settings) -> Option<SocketAddr> {
        let mut listeners = settings.mesh_listeners().into_iter().filter_map(|address| socket_of(&address));
        let mut port = listeners.next().filter(|first| settings.meet && first.port() != 0)?;
        match port.ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => port.set_ip(Ipv4Addr::LOCALHOST.into()),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => port.set_ip(Ipv6Addr::LOCALHOST.into()),
            _ => {}
        }
        Some(port)
    }

    /// Starts the overlay on the meeting port, or else on a free port.
    pub(crate) async fn enter(
        port: SocketAddr,
        identity: &Identity,
        mut config: OverlayConfig,
    ) -> Result<(Started, Arc<Self>), OverlayError> {
        let notes = Notes::new(port, &config.realm);
        let meeting = |own_note, is_guest| {
            let own_note = Mutex::new(own_note);
            Arc::new(Self { port, notes: notes.clone(), own_note, is_guest, are_awaited: AtomicBool::new(true) })
        };

        // libp2p shares its TCP ports, so binding one would not show that it is taken.
        if !is_listening(port).await {
            match Overlay::start(identity, config.clone()).await {
                Err(OverlayError::Listen { source, .. }) if is_in_use(&source, port) => {}
                started => return Ok((started?, meeting(None, false))),
            }
        }

        config.listen = config.listen.iter().map(|address| on_any_port(address, port.port())).collect();
        config.meeting_port = multiaddresses(port).to_vec();
        let shared: Vec<u16> = config.shared_ports.iter().map(SharedPort::number).collect();
        let started = Overlay::start(identity, config).await?;

        // A port for clients may not be open on the loopback address.
        let addresses = started.overlay.listen_addresses();
        let mut ports = addresses.iter().filter(|address| address.contains("/tcp/")).filter_map(|tcp| socket_of(tcp));
        let own_port = ports.find(|own| !shared.contains(&own.port()));
        let mut note = own_port.map(|own| notes.own(own.port(), identity.peer_id()));
        if let Some(Err(error)) = note.as_mut().map(OwnNote::write) {
            warn!(%error, "other programs on this host will find this node only while port {} is held", port.port());
        }
        Ok((started, meeting(note, true)))
    }

    /// Writes this node's note again where it is missing. Blocks.
    pub(crate) fn restore_note(&self) {
        let _tried_again_soon = self.own_note.lock().as_mut().map(OwnNote::write);
    }

    /// Dials the nodes that were there before this one, until each has become a member or has gone.
    pub(crate) async fn meet_others(self: Arc<Self>, overlay: Overlay, mesh: Mesh) {
        let begun = Instant::now();
        let mut awaited = self.notes.read();
        awaited.retain(|note| note.node != overlay.peer_id());
        let noted: Vec<PeerId> = awaited.iter().map(|note| note.node).collect();
        let mut awaits_holder = self.is_guest;
        let mut members = mesh.members_changed();

        // The holder of the port usually names the others, which saves the handshakes over TCP.
        let mut next_dials = begun + if self.is_guest { 5 * FIRST_PAUSE } else { Duration::ZERO };
        loop {
            awaits_holder &= !has_met_holder(&overlay, &mesh);
            awaited.retain(|note| !mesh.is_member(&note.node));
            if (!awaits_holder && awaited.is_empty()) || has_met_settled_node(&overlay, &mesh, &noted) {
                return self.are_awaited.store(false, Ordering::Release);
            }

            if Instant::now() < next_dials {
                let _unchanged = timeout_at(next_dials.into(), members.changed()).await;
                continue;
            }

            awaits_holder = awaits_holder && self.has_holder(begun).await;
            awaited.retain(Note::exists);
            awaited = self.dial_running(awaited, &overlay).await;
            next_dials = Instant::now() + (begun.elapsed() / 4).clamp(FIRST_PAUSE, LONGEST_PAUSE);
        }
    }

    /// Dials some of the nodes. Returns those that may still be running, with the ones not dialled first.
    async fn dial_running(&self, mut nodes: Vec<Note>, overlay: &Overlay) -> Vec<Note> {
        let mut waiting = nodes.split_off(nodes.len().min(DIALS));
        for note in nodes {
            let address = SocketAddr::new(self.port.ip(), note.port);
            if is_listening(address).await {
                let [_, tcp] = multiaddresses(address);
                overlay.dial(note.node, &[tcp]);
                waiting.push(note);
            } else {
                note.remove_unless_locked();
            }
        }
        waiting
    }

    async fn has_holder(&self, begun: Instant) -> bool {
        begun.elapsed() < QUIC_ANSWER || is_listening(self.port).await
    }

    /// The host of the meeting port, if another node held it when this one started.
    pub(crate) fn holder_host(&self) -> Option<IpAddr> {
        self.is_guest.then(|| self.port.ip())
    }

    /// From now on, no starting node waits for this one.
    pub(crate) fn leave(&self) {
        *self.own_note.lock() = None;
    }
}

impl LocalNodes for Meeting {
    fn list(&self) -> Vec<PeerId> {
        self.notes.read().into_iter().map(|note| note.node).collect()
    }

    fn are_awaited(&self) -> bool {
        self.are_awaited.load(Ordering::Acquire)
    }

    fn holder_addresses(&self) -> Vec<String> {
        multiaddresses(self.port).into_iter().filter(|_| self.is_guest).collect()
    }
}

/// The multiaddresses at which this user's programs on this host may serve a realm, if they use the usual mesh port.
pub fn local_mesh_addresses(realm: &str) -> Vec<String> {
    let usual = SocketAddr::from((Ipv4Addr::LOCALHOST, crate::MESH_PORT));
    let notes = Notes::new(usual, realm).read();

    let guests = notes.iter().take(DIALS).map(|note| format!("/ip4/{}/tcp/{}", usual.ip(), note.port));
    multiaddresses(usual).into_iter().chain(guests).collect()
}

/// A holder that serves another realm has nothing more to say.
fn has_met_holder(overlay: &Overlay, mesh: &Mesh) -> bool {
    let status = overlay.status();
    status.is_meeting_port_foreign
        || status.meeting_port.iter().filter_map(|entry| entry.peer).any(|peer| mesh.is_member(&peer))
}

/// A node of this host that has finished its own join knows all the others that answer. So a program that is stopped in
/// a debugger need not delay every script.
fn has_met_settled_node(overlay: &Overlay, mesh: &Mesh, noted: &[PeerId]) -> bool {
    let holders = overlay.status().meeting_port;
    let is_local = |peer: PeerId| noted.contains(&peer) || holders.iter().any(|entry| entry.peer == Some(peer));

    // A node's epoch is its start time, by the clock of this host.
    let age = |member: &PeerInfo| Duration::from_millis(wall_clock_ms().saturating_sub(member.info.epoch));
    mesh.peers().iter().any(|member| is_local(member.info.peer) && age(member) > LOCAL_JOIN_TIMEOUT)
}

async fn is_listening(address: SocketAddr) -> bool {
    !matches!(timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await, Ok(Err(_)))
}

/// libp2p wraps the system's error, which hides its kind.
pub(crate) fn is_in_use(error: &io::Error, port: SocketAddr) -> bool {
    let is_taken = |error: &io::Error| error.kind() == io::ErrorKind::AddrInUse;
    is_taken(error) || !UdpSocket::bind(port).is_err_and(|error| !is_taken(&error))
}

pub(crate) fn socket_of(multiaddress: &str) -> Option<SocketAddr> {
    let parts: Vec<_> = multiaddress.split('/').collect();
    let ["", "ip4" | "ip6", host, "udp" | "tcp", port, ..] = parts[..] else { return None };
    Some(SocketAddr::new(host.parse().ok()?, port.parse().ok()?))
}

fn on_any_port(multiaddress: &str, taken: u16) -> String {
    let is_taken =
        !multiaddress.contains("/p2p") && socket_of(multiaddress).is_some_and(|socket| socket.port() == taken);
    let parts =
        multiaddress.split('/').enumerate().map(|(index, part)| if is_taken && index == 4 { "0" } else { part });
    parts.collect::<Vec<_>>().join("/")
}

fn multiaddresses(socket: SocketAddr) -> [String; 2] {
    let family = if socket.is_ipv4() { "ip4" } else { "ip6" };
    let (host, port) = (socket.ip(), socket.port());
    [format!("/{family}/{host}/udp/{port}/quic-v1"), format!("/{family}/{host}/tcp/{port}")]
}
