//! Builds the swarm and its transports.

use std::future::ready;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use libp2p::core::ConnectedPoint;
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::timeout::TransportTimeout;
use libp2p::core::transport::{Boxed, Transport};
use libp2p::core::upgrade::Version;
use libp2p::{PeerId, Swarm, noise, relay, swarm, yamux};
use sinew_link::{Identity, MESH_STREAMS, MeshQuic};

use crate::behaviour::{Behaviour, ProtocolNames};
use crate::detour::DetourTransport;
use crate::handshakes::circuits::Circuits;
use crate::handshakes::{self, Handshakes};
use crate::introductions::Introductions;
use crate::names::DnsTransport;
use crate::quic::Quic;
use crate::quic_first::QuicFirst;
use crate::shared::Shared;
use crate::tcp::Tcp;
use crate::web::WebTransport;
use crate::{OverlayConfig, OverlayError, address, ended_streams};

/// Timeout of a whole connection. Over TCP it takes four round trips, and through a relay twice as many.
const CONNECT: Duration = Duration::from_secs(20);

pub(crate) fn build(
    identity: &Identity,
    names: &ProtocolNames,
    config: &OverlayConfig,
    shared: &Arc<Shared>,
    (quic, detours, web): (Arc<MeshQuic>, DetourTransport, WebTransport),
) -> Result<Swarm<Behaviour>, OverlayError> {
    let keypair = identity.keypair();
    let peer = keypair.public().to_peer_id();
    let (relay_transport, relay_client) = relay::client::new(peer);
    let introductions = Introductions::new(config.filter.clone(), Arc::clone(shared));
    let own = (Quic::new(quic, config.shared_ports.clone()), Tcp::new(config.shared_ports.clone()));
    let transport = transport(identity, shared, &introductions, own, relay_transport, detours, web)?;
    let behaviour = Behaviour::new(keypair, names, config, relay_client, shared);
    let settings = swarm::Config::with_tokio_executor()
        .with_smart_dial()
        .with_max_negotiating_inbound_streams(64)
        .with_idle_connection_timeout(Duration::from_secs(60));
    Ok(Swarm::new(transport, behaviour, peer, settings))
}

fn transport(
    identity: &Identity,
    shared: &Arc<Shared>,
    introductions: &Arc<Introductions>,
    (quic, tcp): (Quic, Tcp),
    relay: relay::client::Transport,
    detours: DetourTransport,
    web: WebTransport,
) -> Result<Boxed<(PeerId, StreamMuxerBox)>, OverlayError> {
    let noise = noise::Config::new(identity.keypair())
        .map_err(|error| OverlayError::Setup { what: "noise", source: io::Error::other(error) })?;
    let mut muxer = yamux::Config::default();
    muxer.set_max_num_streams(MESH_STREAMS as usize);

    let quic = quic.map(|(peer, muxer), _| (peer, ended_streams::boxed(muxer)));

    let tcp = TransportTimeout::new(tcp, handshakes::TIMEOUT)
        .upgrade(Version::V1Lazy)
        .authenticate(noise.clone())
        .multiplex(muxer.clone())
        .timeout(CONNECT / 2)
        .map(|(peer, muxer), _| (peer, ended_streams::boxed(muxer)));

    let direct = quic.or_transport(tcp).map(|either, _| either.into_inner());
    let direct = direct.and_then(|(peer, muxer), point| ready(check_peer(peer, point).map(|()| (peer, muxer)))).boxed();
    // A TCP dial also waits for the introduction over QUIC, because only then does the swarm cancel it.
    let direct = introductions.after(Handshakes::new(direct, Arc::clone(shared)).boxed());
    let direct = DnsTransport::new(QuicFirst::new(direct, Arc::clone(shared)));
    // They share one upgrade, because each adds its own copy of noise and yamux to the program.
    let carried = detours
        .or_transport(Circuits::new(relay))
        .or_transport(web)
        .upgrade(Version::V1Lazy)
        .authenticate(noise)
        .multiplex(muxer)
        .map(|(peer, muxer), _| (peer, ended_streams::boxed(muxer)));
    let all = introductions.after(carried.boxed()).or_transport(direct).map(|either, _| either.into_inner());
    Ok(TransportTimeout::new(all, CONNECT).boxed())
}

/// Fails a single address of a dial if the wrong node answers there. The swarm would instead fail the whole dial on the
/// first answer. That answer often comes from this node itself, when the peer also lists a loopback or bridge address.
fn check_peer(found: PeerId, point: ConnectedPoint) -> io::Result<()> {
    let ConnectedPoint::Dialer { address, .. } = point else { return Ok(()) };
    match address::split_peer(address).1 {
        Some(expected) if expected != found => Err(io::Error::other(format!("another node answers there: {found}"))),
        _ => Ok(()),
    }
}
