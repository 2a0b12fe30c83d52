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

/// About this many members contact an absent node in each round.
const LOOKING: usize = 4;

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
pub(super) struct MeshPort<'a> {
    state: &'a State,
    overlay: &'a Overlay,
    /// All addresses at which the target may answer, on both planes.
    addresses: Vec<Address>,
    /// The port for QUIC and for TCP. `None` for a known node, which the overlay dials by itself.
    port: Option<[String; 2]>,
    /// `None` for a host of the invite.
    known: Option<PeerId>,
}

impl<'a> MeshPort<'a> {
    /// `None` on a node without a mesh.
    pub(super) fn of(state: &'a State, target: &Target) -> Option<Self> {
        let port = target.addresses.first().filter(|_| target.key.is_none()).and_then(mesh_port_of);

        let mut addresses = target.addresses.clone();
        if port.is_some() {
            addresses.extend(at_mesh_port(&target.addresses));
        }
        Some(Self { state, overlay: state.mesh.as_ref()?.overlay(), addresses, port, known: target.key })
    }

    /// Runs the dial of the client port within the node's budgets of handshakes and retries. Dials the mesh port over QUIC
    /// if that takes long, and over TCP if it fails.
    pub(super) async fn dial_beside<T>(
        &self,
        client_port: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        // Each member misses the same node, which must not get a handshake from all of them when it returns.
        let is_optional = || self.known.is_some() && self.state.control.started.is_cancelled();
        let looking = if self.known.is_some_and(|node| self.overlay.is_path_thin(node)) { 1 } else { LOOKING };
        if is_optional() && rand::random_range(0..=self.state.members().len()) >= looking {
            return Err("other members are looking for it".to_owned());
        }

        let dialling = async {
            // A node that is connected is about to name the members. On a slow link, a dial would only delay that.
            let is_connected = is_optional() && !self.overlay.peers().is_empty();
            let is_connecting = self.known.is_some() && self.overlay.handshake_budget().has_just_had_slow_answer();
            if (is_connected || is_connecting) && !self.state.has_members() {
                return Err("another node has answered first".to_owned());
            }

            let Some([quic, tcp]) = &self.port else { return client_port.await };

            let mut client_port = pin!(client_port);
            let early = timeout(HEAD_START, &mut client_port).await;
            if !matches!(early, Ok(Ok(_))) {
                self.dial(quic);
            }

            let result = match early {
                Ok(result) => result,
                Err(_) => client_port.await,
            };
            result.inspect_err(|_| self.dial(tcp))
        };
        self.overlay.within_budgets(self.known, &self.addresses, dialling).await
    }

    fn dial(&self, address: &str) {
        if self.node().is_none() {
            self.overlay.dial_address(address);
        }
    }

    /// The admitted node that is connected at this port.
    pub(super) fn node(&self) -> Option<PeerId> {
        let port = self.port.as_ref()?;
        let is_here =
            |address: &String| address.split("/p2p/").next().is_some_and(|at| port.iter().any(|one| one == at));

        let peers = self.overlay.peers();
        let found =
            peers.iter().find(|peer| peer.addresses.iter().any(|at| is_here(at) && !at.contains("/p2p-circuit")))?;
        Some(found.peer).filter(|node| self.state.control.nodes.is_listed(*node))
    }
}
