//! The task's reaction to swarm events that are hard to provoke with real peers.

use libp2p::core::ConnectedPoint;
use libp2p::swarm::{ConnectionId, SwarmEvent};
use libp2p::{mdns, relay};

use super::*;
use crate::behaviour::BehaviourEvent;

/// A task that is not running, and the id of some peer.
fn task() -> (Task, Libp2pId) {
    let identity = Identity::generate();
    let (commands, events, asks) = (mpsc::channel(1).1, mpsc::channel(1).0, mpsc::channel(1).0);
    let (config, shared) = (OverlayConfig::default(), Shared::new(identity.peer_id()));
    let quic = Arc::new(MeshQuic::new(&identity, &config.link).unwrap().0);
    let task = Task::new(&identity, config, shared, quic, (commands, events, asks));
    (task.unwrap(), Identity::generate().keypair().public().to_peer_id())
}

fn address(port: u16) -> Multiaddr {
    format!("/ip4/127.0.0.1/tcp/{port}").parse().unwrap()
}

#[tokio::test]
async fn a_reservation_survives_the_close_of_another_connection() {
    let (mut task, peer_id) = task();
    let endpoint = || ConnectedPoint::Listener { local_addr: address(1), send_back_addr: address(2) };
    let relay = |event| SwarmEvent::Behaviour(BehaviourEvent::RelayServer(event));
    let connections = [1, 2].map(ConnectionId::new_unchecked);
    for (connection_id, open) in connections.into_iter().zip([1_u32, 2]) {
        task.on_swarm(SwarmEvent::ConnectionEstablished {
            peer_id,
            connection_id,
            endpoint: endpoint(),
            num_established: open.try_into().unwrap(),
            concurrent_dial_errors: None,
            established_in: Default::default(),
        });
    }
    task.on_swarm(relay(relay::Event::ReservationReqAccepted { src_peer_id: peer_id, renewed: false }));
    for (connection_id, num_established) in connections.into_iter().zip([1, 0]) {
        task.on_swarm(SwarmEvent::ConnectionClosed {
            peer_id,
            connection_id,
            endpoint: endpoint(),
            num_established,
            cause: None,
        });
        task.on_swarm(relay(relay::Event::ReservationClosed { src_peer_id: peer_id }));
        assert_eq!(task.reserved.contains(&peer_id), num_established > 0);
    }
}

#[tokio::test]
async fn an_mdns_peer_is_remembered_until_its_last_address_expires() {
    let (mut task, peer) = task();
    let mdns = |event| SwarmEvent::Behaviour(BehaviourEvent::Mdns(event));
    task.on_swarm(mdns(mdns::Event::Discovered(vec![(peer, address(1)), (peer, address(2))])));
    for (port, remembered) in [(1, true), (2, false)] {
        task.on_swarm(mdns(mdns::Event::Expired(vec![(peer, address(port))])));
        assert_eq!(task.nearby.contains_key(&peer), remembered);
    }
}

#[tokio::test]
async fn an_mdns_peer_is_dialled_again_if_it_has_failed_but_not_if_it_has_left() {
    let (mut task, libp2p_id) = task();
    task.on_swarm(SwarmEvent::Behaviour(BehaviourEvent::Mdns(mdns::Event::Discovered(vec![(libp2p_id, address(1))]))));
    let peer = task.nearby_nodes().next().unwrap();

    task.shared.remotes.lock().set_member(peer, None);
    assert_eq!(task.nearby_nodes().count(), 0);

    task.shared.remote_mut(peer).set_gone();
    assert_eq!(task.nearby_nodes().count(), 1);
}
