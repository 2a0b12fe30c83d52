//! The libp2p protocols of a node, and their settings.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use libp2p::identity::Keypair;
use libp2p::swarm::behaviour::toggle::Toggle;
use libp2p::swarm::{NetworkBehaviour, StreamProtocol};
use libp2p::{PeerId, autonat, dcutr, identify, kad, mdns, ping, relay, request_response};

use crate::codec::Codec;
use crate::kademlia::Kademlia;
use crate::nat_tests::NatTests;
use crate::shared::Shared;
use crate::shortlist::{Addresses, Shortlisted};
use crate::status::AtomicCounters;
use crate::store::{Quotas, Store};
use crate::{OverlayConfig, OverlayError, Purpose, agent, gate, introductions, limits, streams};

/// Concurrent requests per connection and purpose, in both directions together. libp2p silently drops any excess, so
/// this must cover [`REQUESTS_PER_PEER`] plus the peer's own requests.
const REQUESTS_PER_CONNECTION: usize = 128;

/// Maximum outgoing requests in flight to one peer.
pub(crate) const REQUESTS_PER_PEER: usize = 64;

/// Callers have their own timeouts. This one cleans up the requests that they abandon.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Upper bound for the duration of a DHT query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// Peers whose addresses identify keeps. It never forgets a peer that has left, and the addresses of members are in the
/// address book anyway.
const IDENTIFIED: usize = 256;

/// How often identify repeats its exchange of about 3 kB. A node pushes new addresses at once.
const IDENTIFY_INTERVAL: Duration = Duration::from_secs(3_600);

/// Makes reservations and circuits last as long as their connection. The relay sends the expiry as wall-clock time, so
/// a short duration would fail when the clocks of relay and client differ.
const UNLIMITED: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// The names of our protocols. The realm is part of each.
#[derive(Debug, Clone)]
pub(crate) struct ProtocolNames {
    /// The protocol version that identify reports.
    pub(crate) version: String,
    pub(crate) kad: StreamProtocol,
    streams: streams::Names,
    membership: StreamProtocol,
    discovery: StreamProtocol,
}

impl ProtocolNames {
    /// Fails with [`OverlayError::Realm`] if the realm is not a valid name.
    pub(crate) fn new(realm: &str) -> Result<Self, OverlayError> {
        let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
        if realm.is_empty() || realm.len() > 64 || !realm.bytes().all(fits) {
            return Err(OverlayError::Realm(realm.chars().take(80).collect()));
        }
        let name = |purpose: &str| {
            StreamProtocol::try_from_owned(format!("/sinew/{realm}/{purpose}/1")).expect("it begins with a slash")
        };
        Ok(Self {
            version: format!("/sinew/{realm}/1"),
            kad: name("kad"),
            streams: [
                name("message"),
                name("link"),
                name("detour"),
                name("cloned"),
                name("punch"),
                ping::PROTOCOL_NAME,
                introductions::PROTOCOL,
            ],
            membership: name("membership"),
            discovery: name("discovery"),
        })
    }
}

/// All protocols together. The gate and the limits come first, so that a connection they refuse is seen by none of the others.
#[derive(NetworkBehaviour)]
#[behaviour(prelude = "libp2p::swarm::derive_prelude")]
pub(crate) struct Behaviour {
    pub(crate) gate: gate::Behaviour,
    pub(crate) limits: limits::Behaviour,
    pub(crate) identify: Shortlisted<identify::Behaviour>,
    pub(crate) streams: streams::Behaviour,
    pub(crate) membership: request_response::Behaviour<Codec>,
    pub(crate) discovery: request_response::Behaviour<Codec>,
    pub(crate) kad: Shortlisted<Kademlia>,
    pub(crate) relay_client: relay::client::Behaviour,
    pub(crate) relay_server: Shortlisted<Toggle<relay::Behaviour>>,
    pub(crate) dcutr: dcutr::Behaviour,
    pub(crate) autonat_client: NatTests,
    pub(crate) autonat_server: autonat::v2::server::Behaviour,
    /// The task starts it.
    pub(crate) mdns: Toggle<mdns::tokio::Behaviour>,
}

impl Behaviour {
    pub(crate) fn new(
        keypair: &Keypair,
        names: &ProtocolNames,
        config: &OverlayConfig,
        relay_client: relay::client::Behaviour,
        shared: &Arc<Shared>,
    ) -> Self {
        let (public, counters) = (keypair.public(), &shared.counters);
        let peer = public.to_peer_id();
        Self {
            gate: gate::Behaviour::new(Arc::clone(shared), config.filter.clone()),
            limits: limits::Behaviour::new(config.max_connections as usize),
            identify: Shortlisted::new(identify::Behaviour::new(
                identify::Config::new(names.version.clone(), public)
                    .with_agent_version(agent::join(&config.agent, rand::random()))
                    .with_interval(IDENTIFY_INTERVAL)
                    .with_push_listen_addr_updates(true)
                    .with_cache_size(IDENTIFIED),
            )),
            streams: streams::Behaviour::new(names.streams.clone()),
            membership: requests(names, Purpose::Membership, counters),
            discovery: requests(names, Purpose::Discovery, counters),
            kad: Shortlisted::new(Kademlia::new(kademlia(peer, names, config))),
            relay_client,
            relay_server: Shortlisted::new(config.relay_server.then(|| relay_server(peer)).into()),
            dcutr: dcutr::Behaviour::new(peer),
            autonat_client: NatTests::new(&config.shared_ports),
            autonat_server: autonat::v2::server::Behaviour::default(),
            mdns: None.into(),
        }
    }

    /// Sets the addresses of this node in all protocols that tell them to peers.
    pub(crate) fn advertise(&mut self, addresses: &Addresses) {
        self.identify.show(addresses);
        self.kad.show(addresses);
        self.relay_server.show(addresses);
    }

    /// The protocol of requests for this purpose.
    pub(crate) const fn requests(&mut self, purpose: Purpose) -> &mut request_response::Behaviour<Codec> {
        match purpose {
            Purpose::Membership => &mut self.membership,
            Purpose::Discovery => &mut self.discovery,
        }
    }
}

fn requests(
    names: &ProtocolNames,
    purpose: Purpose,
    counters: &Arc<AtomicCounters>,
) -> request_response::Behaviour<Codec> {
    let name = match purpose {
        Purpose::Membership => &names.membership,
        Purpose::Discovery => &names.discovery,
    };
    let config = request_response::Config::default()
        .with_request_timeout(REQUEST_TIMEOUT)
        .with_max_concurrent_streams(REQUESTS_PER_CONNECTION);
    let protocols = [(name.clone(), request_response::ProtocolSupport::Full)];
    request_response::Behaviour::with_codec(Codec::new(Arc::clone(counters)), protocols, config)
}

fn kademlia(peer: PeerId, names: &ProtocolNames, config: &OverlayConfig) -> kad::Behaviour<Store> {
    let mut settings = kad::Config::new(names.kad.clone());
    settings
        // The defaults would store every record and add every connected peer to the routing table.
        .set_record_filtering(kad::StoreInserts::FilterBoth)
        .set_kbucket_inserts(kad::BucketInserts::Manual)
        .set_caching(kad::Caching::Disabled)
        .set_record_ttl(Some(Duration::from_secs(1)))
        .set_replication_interval(None)
        .set_publication_interval(None)
        // The task republishes provider records itself, so that it can pace them and react to joining nodes.
        .set_provider_publication_interval(None)
        .set_provider_record_ttl(Some(config.provider_ttl))
        .set_periodic_bootstrap_interval(None)
        .set_query_timeout(QUERY_TIMEOUT)
        // The default of 16 KiB is too small for an answer with 64 providers and their addresses.
        .set_max_packet_size(64 << 10)
        .set_substreams_timeout(Duration::from_secs(5))
        .set_parallelism(const { NonZeroUsize::new(5).unwrap() });
    let mut kad = kad::Behaviour::with_config(peer, Store::new(peer, Quotas::default()), settings);
    kad.set_mode(Some(kad::Mode::Server));
    kad
}

/// The relay serves only its realm. Circuits carry the data plane of nodes without another path, so their number is
/// limited, but not their bytes or duration.
fn relay_config() -> relay::Config {
    relay::Config {
        max_reservations: 1024,
        max_reservations_per_peer: 4,
        reservation_duration: UNLIMITED,
        reservation_rate_limiters: Vec::new(),
        max_circuits: 1024,
        max_circuits_per_peer: 128,
        max_circuit_duration: UNLIMITED,
        max_circuit_bytes: 0,
        circuit_src_rate_limiters: Vec::new(),
    }
    .reservation_rate_per_peer(const { std::num::NonZeroU32::new(30).unwrap() }, Duration::from_secs(10))
    .circuit_src_per_peer(const { std::num::NonZeroU32::new(60).unwrap() }, Duration::from_secs(1))
}

fn relay_server(peer: PeerId) -> relay::Behaviour {
    let mut relay = relay::Behaviour::new(peer, relay_config());
    relay.set_status(Some(relay::Status::Enable));
    relay
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn realms_are_parts_of_names() {
        let names = ProtocolNames::new("blue-7_a.b").unwrap();
        assert_eq!(names.kad.as_ref(), "/sinew/blue-7_a.b/kad/1");
        assert_eq!(names.version, "/sinew/blue-7_a.b/1");
        for bad in ["", "a/b", "a b", "ä", &"a".repeat(65)] {
            assert!(matches!(ProtocolNames::new(bad), Err(OverlayError::Realm(_))), "{bad}");
        }
    }

    #[test]
    fn circuits_have_no_practical_limit_on_time_or_bytes() {
        let config = relay_config();
        let seconds = u32::try_from(config.max_circuit_duration.as_secs()).expect("libp2p panics above 32 bits");
        assert!(seconds > 50 * 365 * 24 * 60 * 60 && config.max_circuit_bytes == 0);
    }
}
