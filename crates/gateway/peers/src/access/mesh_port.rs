//! Finds an embedded node on a host of the invite. Such a node has the usual mesh port, but no known client port.

use std::net::IpAddr;
use std::pin::pin;
use std::time::Duration;

use sinew_link::Address;
use sinew_overlay::{DEFAULT_PORT, Overlay};
use sinew_wire::PeerId;
use tokio::time::timeout;

use super::state::State;
use super::targets::Target;

/// A host that has a client listener usually answers there within this time.
const HEAD_START: Duration = Duration::from_millis(300);

/// The multiaddresses of the usual mesh port, for QUIC and TCP, on a host that is named with the usual client port.
pub fn mesh_port_of(server: &Address) -> Option<[String; 2]> {
    let (Address::Quic { host, port } | Address::Tls { host, port }) = server else { return None };
    if *port != sinew_link::DEFAULT_PORT || server.web().is_some() {
        return None;
    }

    let kind = host.parse::<IpAddr>().map_or("dns", |ip| if ip.is_ipv4() { "ip4" } else { "ip6" });
    Some([format!("/{kind}/{host}/udp/{DEFAULT_PORT}/quic-v1"), format!("/{kind}/{host}/tcp/{DEFAULT_PORT}")])
}

pub(super) struct MeshPort<'a> {
    state: &'a State,
    overlay: &'a Overlay,
    quic: String,
    tcp: String,
}

impl<'a> MeshPort<'a> {
    /// `None` for a known node, which the overlay dials by itself.
    pub(super) fn of(state: &'a State, target: &Target) -> Option<Self> {
        let [quic, tcp] = mesh_port_of(target.addresses.first().filter(|_| target.key.is_none())?)?;
        Some(Self { state, overlay: state.mesh.as_ref()?.overlay(), quic, tcp })
    }

    /// Awaits the dial of the client port. Dials the mesh port over QUIC if that takes long, and over TCP if it fails.
    pub(super) async fn dial_beside<T, E>(&self, client_port: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let mut client_port = pin!(client_port);
        let early = timeout(HEAD_START, &mut client_port).await;
        if !matches!(early, Ok(Ok(_))) {
            self.dial(&self.quic);
        }

        let result = match early {
            Ok(result) => result,
            Err(_) => client_port.await,
        };
        result.inspect_err(|_| self.dial(&self.tcp))
    }

    fn dial(&self, address: &str) {
        if self.node().is_none() {
            self.overlay.dial_address(address);
        }
    }

    /// The admitted node that is connected at this port.
    pub(super) fn node(&self) -> Option<PeerId> {
        let is_here =
            |address: &String| address.split("/p2p/").next().is_some_and(|at| at == self.quic || at == self.tcp);

        let peers = self.overlay.peers();
        let found =
            peers.iter().find(|peer| peer.addresses.iter().any(|at| is_here(at) && !at.contains("/p2p-circuit")))?;
        Some(found.peer).filter(|node| self.state.control.nodes.is_listed(*node))
    }
}
