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
use libp2p::identity::Keypair;
use libp2p::{PeerId, Swarm, noise, quic, relay, swarm, tcp, yamux};

use crate::behaviour::{Behaviour, ProtocolNames};
use crate::detour::DetourTransport;
use crate::handshakes::circuits::Circuits;
use crate::handshakes::{self, Handshakes};
use crate::introductions::Introductions;
use crate::names::DnsTransport;
use crate::quic_first::QuicFirst;
use crate::shared::Shared;
use crate::web::WebTransport;
use crate::{OverlayConfig, OverlayError, address, ended_streams};

/// Timeout of a whole connection. Over TCP it takes four round trips, and through a relay twice as many.
const CONNECT: Duration = Duration::from_secs(20);

/// QUIC's idle timeout. The membership detects a killed peer sooner.
const QUIC_IDLE: Duration = Duration::from_secs(30);

/// Only a last resort: the membership's probes and the pings come sooner.
const QUIC_KEEP_ALIVE: Duration = Duration::from_secs(27);

/// Receive window of a stream, in bytes.
const STREAM_WINDOW: u32 = 1 << 20;

/// Receive window of a connection, in bytes.
const CONNECTION_WINDOW: u32 = 4 << 20;

/// Streams a peer may have open on one connection.
const STREAMS: u32 = 256;

pub(crate) fn build(
    keypair: &Keypair,
    names: &ProtocolNames,
    config: &OverlayConfig,
    shared: &Arc<Shared>,
    detours: DetourTransport,
    web: WebTransport,
) -> Result<Swarm<Behaviour>, OverlayError> {
    let peer = keypair.public().to_peer_id();
    let (relay_transport, relay_client) = relay::client::new(peer);
    let introductions = Introductions::new(config.filter.clone(), Arc::clone(shared));
    let transport = transport(keypair, shared, &introductions, relay_transport, detours, web)?;
    let behaviour = Behaviour::new(keypair, names, config, relay_client, Arc::clone(&shared.book), &shared.counters)?;
    let settings = swarm::Config::with_tokio_executor()
        .with_smart_dial()
        .with_max_negotiating_inbound_streams(64)
        .with_idle_connection_timeout(Duration::from_secs(60));
    Ok(Swarm::new(transport, behaviour, peer, settings))
}

fn transport(
    keypair: &Keypair,
    shared: &Arc<Shared>,
    introductions: &Arc<Introductions>,
    relay: relay::client::Transport,
    detours: DetourTransport,
    web: WebTransport,
) -> Result<Boxed<(PeerId, StreamMuxerBox)>, OverlayError> {
    let noise = noise::Config::new(keypair)
        .map_err(|error| OverlayError::Setup { what: "noise", source: io::Error::other(error) })?;
    let mut muxer = yamux::Config::default();
    muxer.set_max_num_streams(STREAMS as usize);

    // The probes for a larger packet size would cost twice as much as the handshake.
    let mut settings = quic::Config::new(keypair).disable_path_mtu_discovery();
    settings.handshake_timeout = handshakes::PATIENT_TIMEOUT;
    settings.max_idle_timeout = u32::try_from(QUIC_IDLE.as_millis()).expect("seconds fit in 32 bits of milliseconds");
    settings.keep_alive_interval = QUIC_KEEP_ALIVE;
    settings.max_concurrent_stream_limit = STREAMS;
    settings.max_stream_data = STREAM_WINDOW;
    settings.max_connection_data = CONNECTION_WINDOW;
    let quic = quic::tokio::Transport::new(settings).map(|(peer, muxer), _| (peer, ended_streams::boxed(muxer)));

    let tcp = TransportTimeout::new(tcp::tokio::Transport::new(tcp::Config::new().nodelay(true)), handshakes::TIMEOUT)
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
