//! Waits until a node that has been closed has freed its UDP ports.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use sinew_link::Address;
use tokio::net::TcpStream;
use tokio::time::sleep;

use crate::Settings;
use crate::meeting::socket_of;
use crate::realm::Realm;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The UDP ports that the program has chosen itself and the node has got. The program may want them again at once.
pub(crate) fn fixed_udp_ports(config: &Settings, realm: &Realm) -> Vec<SocketAddr> {
    let of_clients = config.listeners().into_iter().filter_map(|address| match address {
        Address::Quic { host, port } => Some(SocketAddr::new(host.parse().ok()?, port)),
        _ => None,
    });

    let bound: Vec<_> = realm.others.iter().flat_map(|others| others.overlay.listen_addresses()).collect();
    let is_bound = |socket: &SocketAddr| bound.iter().any(|own| own.contains(&format!("/udp/{}/", socket.port())));
    let listeners = config.mesh_listeners();
    let of_mesh = listeners.iter().filter_map(|address| socket_of(address)).filter(is_bound);

    of_clients.chain(of_mesh).filter(|socket| socket.port() != 0).collect()
}

/// quinn closes its sockets in a task that cannot be awaited, so this polls by binding the ports. A port on which TCP
/// answers again has been taken by the next node.
pub(crate) async fn released(ports: &[SocketAddr]) {
    for port in ports {
        while UdpSocket::bind(port).is_err() && TcpStream::connect(port).await.is_err() {
            sleep(POLL_INTERVAL).await;
        }
    }
}
