//! Finds an embedded node on a host of the invite. Such a node has the usual mesh port, but no known client port.

use std::net::IpAddr;
use std::pin::pin;
use std::time::Duration;

use sinew_link::Address;
use sinew_overlay::{DEFAULT_PORT, Overlay};
use sinew_wire::PeerId;
use tokio::time::timeout;

use crate::targets::Target;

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

/// The same hosts and transports, with the usual mesh port.
fn at_mesh_port(servers: &[Address]) -> Vec<Address> {
    let mut addresses = servers.to_vec();
    for address in &mut addresses {
        if let Address::Quic { port, .. } | Address::Tls { port, .. } = address {
            *port = DEFAULT_PORT;
        }
    }
    addresses
}

/// The overlay's part in the contact of a target.
pub(crate) struct MeshPort<'a> {
    pub(crate) overlay: &'a Overlay,
    /// All addresses at which the target may answer, on both planes.
    pub(crate) addresses: Vec<Address>,
    /// The port for QUIC and for TCP. `None` for a known node, which the overlay dials by itself.
    port: Option<[String; 2]>,
}

impl<'a> MeshPort<'a> {
    pub(crate) fn of(overlay: &'a Overlay, target: &Target) -> Self {
        let port = target.addresses.first().filter(|_| target.key.is_none()).and_then(mesh_port_of);

        let mut addresses = target.addresses.clone();
        if port.is_some() {
            addresses.extend(at_mesh_port(&target.addresses));
        }
        Self { overlay, addresses, port }
    }

    /// Runs the dial of the client port. Dials the mesh port over QUIC if that takes long, and over TCP if it fails.
    pub(crate) async fn dial_beside<T>(
        &self,
        client_port: impl Future<Output = Result<T, String>>,
        is_connected: impl Fn() -> bool,
    ) -> Result<T, String> {
        let Some([quic, tcp]) = &self.port else { return client_port.await };
        let dial = |address: &str| {
            if !is_connected() {
                self.overlay.dial_address(address);
            }
        };

        let mut client_port = pin!(client_port);
        let early = timeout(HEAD_START, &mut client_port).await;
        if !matches!(early, Ok(Ok(_))) {
            dial(quic);
        }

        let result = match early {
            Ok(result) => result,
            Err(_) => client_port.await,
        };
        result.inspect_err(|_| dial(tcp))
    }

    /// The node that is connected at this port.
    pub(crate) fn node(&self) -> Option<PeerId> {
        let port = self.port.as_ref()?;
        let is_here =
            |address: &String| address.split("/p2p/").next().is_some_and(|at| port.iter().any(|one| one == at));

        let peers = self.overlay.peers();
        let found =
            peers.iter().find(|peer| peer.addresses.iter().any(|at| is_here(at) && !at.contains("/p2p-circuit")))?;
        Some(found.peer)
    }
}
