//! Derives each component's configuration from the node's.

use std::net::SocketAddr;
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use sinew_admission::AccessControl;
use sinew_link::{Address, LinkConfig};
use sinew_overlay::{OverlayConfig, Reserve};
use sinew_peers::MeshConfig;
use sinew_peers::pool::PoolConfig;
use sinew_peers::{GatewayConfig, most_pending};
use sinew_pubsub::{ForwardConfig, PubSubConfig, RunLimits};
use sinew_services::calls::{CacheConfig, CallsConfig};
use sinew_services::find::{DiscoveryConfig, Limits};
use sinew_wire::entry::EntryLimits;
use sinew_wire::{FrameLimits, PeerId};

use crate::{Mesh, Settings, UseRelays};

/// Extra connections a listener accepts beyond the gateway's limit on pending ones.
const BEYOND_PENDING: usize = 64;

/// Minimum total flow-control window of a listener's QUIC links, per direction. With less they slow each other down.
const LEAST_WINDOWS: u64 = 2 << 20;

/// The memory of an announced pattern or service with a name of 128 bytes.
const KEY_BYTES: usize = 256;

pub(crate) fn link(config: &Settings) -> LinkConfig {
    let defaults = LinkConfig::default();
    LinkConfig {
        frame_limits: FrameLimits::for_payload(bytes(config.limits.max_message_bytes)),
        handshake_timeout: config.limits.handshake_timeout,
        // Above the gateway's limit, so that the gateway is the one to refuse, count and log excess connections.
        max_pending_handshakes: most_pending(config.limits.max_pending_handshakes).saturating_add(BEYOND_PENDING),
        // The session closes a silent link first, and with a reason. QUIC takes the shorter timeout of the two ends, so
        // a shorter one than the default would cut off the leaves and nodes that do not know this node's.
        idle_timeout: defaults.idle_timeout.max(config.limits.idle_timeout + config.limits.idle_timeout / 4),
        segmentation_offload: config.link.segmentation_offload,
        // Transport buffers for slow peers use memory just as queues do, so they scale with the queue budget.
        shared_windows: (config.limits.queue_memory / 2).clamp(LEAST_WINDOWS, defaults.shared_windows),
        ..defaults
    }
}

pub(crate) fn pubsub(config: &Settings) -> PubSubConfig {
    let cores = available_parallelism().map_or(1, usize::from);
    let or_cores = |n: usize| if n == 0 { cores } else { n };
    let limits = &config.limits;
    PubSubConfig {
        shards: or_cores(config.shards),
        workers: or_cores(config.workers),
        max_subscriptions: limits.max_subscriptions,
        max_queue_messages: limits.max_queue_messages,
        max_queue_bytes: bytes(limits.max_queue_bytes),
        max_window: limits.deliver_window,
        plan_cache: limits.plan_cache,
        retained_values: limits.retained_values,
        retained_bytes: bytes(limits.retained_bytes),
        dedup_ids: limits.dedup_ids,
        dedup_window: limits.dedup_window,
        block_timeout: limits.block_timeout,
        max_open_acks: limits.max_open_acks,
        prefer_local_members: config.prefer_local_members,
    }
}

/// A node forwards whatever it accepts from its clients, so all nodes of a realm need the same limit on headers.
pub(crate) fn forward(config: &Settings) -> ForwardConfig {
    let defaults = ForwardConfig::default();
    ForwardConfig {
        limits: RunLimits::for_message(message(config)),
        max_patterns: defaults.max_patterns.max(config.limits.max_subscriptions),
        ..defaults
    }
}

fn message(config: &Settings) -> EntryLimits {
    EntryLimits { payload: bytes(config.limits.max_message_bytes), headers: bytes(config.limits.max_header_bytes) }
}

pub(crate) fn gateway(
    config: &Settings,
    node: PeerId,
    admin: Option<SocketAddr>,
    access: &AccessControl,
) -> GatewayConfig {
    let limits = &config.limits;
    GatewayConfig {
        node,
        access: access.clone(),
        realm: config.realm.clone(),
        max_clients: limits.max_clients,
        max_subscriptions_per_client: limits.max_subscriptions_per_client,
        message: message(config),
        max_pending_handshakes: limits.max_pending_handshakes,
        handshake_timeout: limits.handshake_timeout,
        keep_alive: limits.keep_alive,
        idle_timeout: limits.idle_timeout,
        publish_window: limits.publish_window,
        max_open_acks: limits.max_open_acks,
        max_deadline: limits.max_ack_deadline,
        provider_silence: limits.provider_silence,
        call_queue: bytes(limits.call_queue),
        admin,
    }
}

pub(crate) fn calls(config: &Settings) -> CallsConfig {
    let limits = &config.limits;
    let defaults = CallsConfig::default();
    let or_most = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
    CallsConfig {
        max_calls: limits.max_calls,
        max_calls_per_client: limits.max_calls_per_client,
        default_deadline: limits.call_deadline,
        max_deadline: limits.max_call_deadline,
        default_concurrency: or_most(limits.provider_concurrency),
        queue: limits.provider_queue,
        overflow: limits.provider_overflow,
        max_window: or_most(bytes(limits.call_window)),
        cache: CacheConfig { max_bytes: limits.call_cache, ..defaults.cache },
        ..defaults
    }
}

pub(crate) fn overlay(config: &Settings) -> OverlayConfig {
    let mesh = &config.mesh;
    let listen = config.mesh_listeners();
    OverlayConfig {
        realm: config.realm.clone(),
        mdns: mesh.mdns && !listen.iter().all(|address| Mesh::is_loopback(address)),
        listen,
        bootstrap: mesh.bootstrap.clone(),
        relay_server: mesh.relay_server,
        reserve: match mesh.use_relays {
            UseRelays::WhenPrivate => Reserve::WhenPrivate,
            UseRelays::Always => Reserve::Always,
            UseRelays::Never => Reserve::Never,
        },
        external: mesh.external.clone(),
        link: link(config),
        tick_origin: Some(sinew_observe::next_tick(Duration::from_secs(1), Instant::now())),
        ..OverlayConfig::default()
    }
}

pub(crate) fn discovery(config: &Settings) -> DiscoveryConfig {
    let overlay = overlay(config);
    DiscoveryConfig {
        realm: config.realm.clone(),
        region: config.mesh.region.clone(),
        expects_peers: overlay.mdns || !overlay.bootstrap.is_empty(),
        limits: Limits {
            services: config.limits.max_services,
            per_publisher: config.limits.max_services_per_client,
            min_ttl: config.limits.lease_min,
            max_ttl: config.limits.lease_max,
            default_ttl: config.limits.lease_default,
            ..Limits::default()
        },
        directory_entries: config.directory_entries,
        fetches: config.limits.max_lookups,
        ..DiscoveryConfig::default()
    }
}

pub(crate) fn mesh(config: &Settings) -> MeshConfig {
    let mesh = &config.mesh;
    let pool = PoolConfig { max: mesh.pool_max, min: config.pool_min, idle: mesh.pool_idle, sweep: mesh.pool_sweep };
    // Nobody can know a port that the system chooses. An embedded node opens such ports for the other nodes.
    let is_public = |address: &Address| {
        !matches!(address, Address::Memory(_) | Address::Quic { port: 0, .. } | Address::Tls { port: 0, .. })
    };
    let listeners = config.listeners();
    let is_embedded = listeners.iter().any(|address| matches!(address, Address::Memory(_)));

    let mut made = MeshConfig {
        has_saved_key: config.identity_file().is_some(),
        is_embedded,
        expects_clients: !is_embedded || listeners.iter().any(is_public),
        name: config.node_name(),
        pool,
        seed: rand::random(),
        call_dead_after: config.limits.provider_silence,
        call_queue: bytes(config.limits.call_queue.saturating_mul(4)),
        ..MeshConfig::new(config.realm.clone())
    };
    // The membership record must have room for every local subscription and service.
    let membership = &mut made.membership;
    membership.max_keys = membership.max_keys.max(config.limits.max_subscriptions).max(config.limits.max_services);
    membership.max_node_bytes = membership.max_node_bytes.max(membership.max_keys.saturating_mul(KEY_BYTES));
    membership.max_bytes = membership.max_bytes.max(membership.max_node_bytes.saturating_mul(2));
    made
}

/// Converts a size to `usize`, saturating.
pub(crate) fn bytes(size: u64) -> usize {
    usize::try_from(size).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_has_room_for_all_subscriptions_and_services() {
        let mut config = Settings::default();
        config.limits.max_subscriptions = 300_000;
        config.limits.max_services = 200_000;
        assert_eq!((mesh(&config).membership.max_keys, forward(&config).max_patterns), (300_000, 300_000));
        config.limits.max_subscriptions = 4_000_000;
        let membership = mesh(&config).membership;
        assert_eq!((membership.max_node_bytes, membership.max_bytes), (1_024_000_000, 2_048_000_000));
    }
}
