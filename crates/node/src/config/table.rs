//! The table of configuration keys. To add a key, add a row to `Settings` or one of its sections:
//!
//! ```text
//! /// Description, for the field's documentation and the reference page.
//! field as "section.key": Type = default, KIND in BOUNDS, alias "flag", effective FUNCTION;
//! ```
//!
//! `KIND`, from `kinds.rs`, parses, checks and formats the value. The parts after it are optional. `alias` is a short
//! name for the flag and the environment variable. `effective` computes the value to show, if that depends on other
//! keys. A key that sets two fields ends with `set FUNCTION, get FUNCTION`, and has its second field after `and`.
//! Rules that involve several keys are in `validate.rs`.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;
use sinew_link::{Address, ListenAddress};
use sinew_observe::TrustLoopback;
use sinew_replica::Offer;
use sinew_wire::{MAX_HEADERS, MAX_LARGE_PAYLOAD, MAX_PAYLOAD};

use super::declare::declare;
use super::kinds::{self, LogFormat, UseRelays};
use super::{ADMIN_PORT, Secret};
use crate::memory::{scaled, scaled_retained, scarce};

const MIB: u64 = 1 << 20;
const HOUR: Duration = secs(3_600);
const DAY: Duration = secs(86_400);
const TIMEOUTS: RangeInclusive<Duration> = millis(1)..=DAY;

/// The allowed window sizes. Below the minimum, a sender would wait for credit after each run. Above the maximum, a
/// client could exhaust the memory of both ends.
const WINDOWS: RangeInclusive<u64> = 64 << 10..=1 << 30;

/// Far more shards or workers than any machine has cores.
const MAX_TASKS: usize = 1_024;

/// The largest size of a cache, such as that of routes. Caches are allocated at startup, and one of this size takes
/// hundreds of megabytes even when empty.
const MAX_TABLE: usize = 10_000_000;

/// More links or handshakes than a node could ever serve.
const MAX_LINKS: usize = 1_000_000;

const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

const fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// `store_expected` had its type before the key had the value `restore`, which therefore has a field of its own.
fn set_expected(settings: &mut Settings, texts: &[String]) -> Result<(), String> {
    settings.store_expected = kinds::EXPECTED.parse(texts)?;
    settings.store_restore = texts.iter().any(|text| text.trim().eq_ignore_ascii_case(kinds::RESTORE));
    Ok(())
}

fn get_expected(settings: &Settings) -> Value {
    if settings.store_restore { kinds::RESTORE.into() } else { (kinds::EXPECTED.show)(&settings.store_expected) }
}

/// A configuration key: its names, its description and its text form.
pub struct Key {
    /// Its path in the configuration file: `limits.max_clients`. Files may write `-` for `_`.
    pub name: &'static str,
    /// Its description.
    pub help: &'static str,
    pub(super) alias: Option<&'static str>,
    pub(super) is_list: bool,
    pub(super) scales_with_memory: bool,
    pub(super) set: fn(&mut Settings, &[String]) -> Result<(), String>,
    pub(super) get: fn(&Settings) -> Value,
    pub(super) check: fn(&Settings) -> Result<(), String>,
    pub(super) accepts: fn() -> String,
}

declare! {
    /// The settings of a node. [`KEYS`] lists each field's name in files, flags and the environment.
    ///
    /// Releases add fields, also to the sections, so end a struct literal with `..Settings::default()`.
    ///
    /// ```
    /// use sinew_node::{Node, Settings};
    ///
    /// # async fn run() -> Result<(), sinew_node::StartError> {
    /// let mut settings = Settings::embedded("my-app");
    /// settings.name = Some("kitchen".to_owned());
    /// settings.limits.max_clients = 500;
    /// let node = Node::start_with(settings).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub struct Settings {
        /// Where clients connect: `quic://HOST:PORT`, `tls://HOST:PORT`, `unix:///PATH`. If unset, QUIC and TLS on
        /// loopback, and a Unix socket in the data directory.
        listen: Option<Vec<Address>> = None, LISTENERS, effective |c: &Settings| Some(c.with_joined_defaults().listeners());
        /// Directory for the identity and the client socket, created with mode 0700. An embedded node without one
        /// stores nothing and gets a new identity at every start.
        data_dir: Option<PathBuf> = None, PATH;
        /// File of the identity key, created if missing. If unset, `identity` in the data directory.
        identity: Option<PathBuf> = None, PATH, effective Settings::identity_file;
        /// Address of the admin server (health, metrics, console). `off`, or `None` in Rust, disables it.
        admin: Option<SocketAddr> = Some(SocketAddr::from(([127, 0, 0, 1], ADMIN_PORT))), ADMIN;
        /// Token that other hosts need for the admin server, except for health and metrics. With an access list, the
        /// host's other users need it too. If unset, one is generated and stored in the data directory.
        admin_token: Option<Secret> = None, TOKEN;
        /// The realm that the node serves.
        realm: String = "default".to_owned(), REALM;
        /// Admit anyone who names the realm. Required for listeners that other hosts can reach, unless the node has
        /// joined a realm with an access list. A list takes precedence.
        open: bool = false, SWITCH;
        /// Shards of the pub/sub state; 0 for one per core.
        shards: usize = 0, COUNT in ..=MAX_TASKS;
        /// Delivery workers for topics with many subscribers; 0 for one per core.
        workers: usize = 0, COUNT in ..=MAX_TASKS;
        /// Maximum duration of a drain. Calls, clients and links that remain after it are closed. If it is not changed,
        /// an embedded node keeps going for up to 30 s while its last messages are on their way.
        drain_timeout: Duration = secs(8), TIME in ..=HOUR;
        /// Name of the node in the console, command output, logs and metrics. If unset, the host name.
        name: Option<String> = None, NAME;
        /// File with an invite to a realm, as `sinew realm new --dir` writes it. If unset, the invite that `sinew realm
        /// join` has stored in the data directory. A node with an invite listens on all interfaces by default.
        join_file: Option<PathBuf> = None, PATH;
        /// The secret with which the node joins a realm: the path of a join file, or its text. It takes the place of
        /// `join_file`.
        invite: Option<Secret> = None, INVITE, alias "node_invite";
        /// Let a node whose access list nobody has confirmed admit logins at once, by the list in its join file. That
        /// list lacks all later revocations.
        trust_join_file: bool = false, SWITCH;
        /// Save and replicate the retained values of SDK clients. A node with an MQTT listener always does so.
        persist_retained: bool = true, SWITCH;
        /// Meet the other programs on this host that use the same mesh port. If that port is taken, the node listens on
        /// a free one and joins them. This is meant for embedded nodes.
        meet as "mesh.meet": bool = false, SWITCH;
        /// Link to the other nodes of this user on this host through a Unix socket instead of QUIC. No effect on a node
        /// with `mesh.advertise` or without a QUIC listener.
        unix_links as "mesh.unix_links": bool = true, SWITCH, alias "unix_links";
        /// Give the messages of a queue group to its members on the publisher's node for as long as they have room.
        /// Otherwise the members on all nodes take turns.
        prefer_local_members as "mesh.prefer_local_members": bool = false, SWITCH;
        /// Number of most recently used links that this node keeps open when idle. The other end may still close them.
        pool_min as "mesh.pool_min": usize = 5, COUNT in ..=MAX_LINKS;
        /// Services of other nodes that this node lists, counted once per node. Lookups and calls find the rest through
        /// the DHT.
        directory_entries as "mesh.directory_entries": usize = 200_000, COUNT in 1..=MAX_TABLE;
        /// When this node takes a replica of the store. `sinew up` defaults to `auto`: whenever the store needs one.
        /// With `on-request` it takes one only for `--replicas` or `sinew store`, or as the best place for a new store.
        store_replica as "store.replica": Offer = Offer::OnRequest, OFFER;
        /// A replica that is down for this long is replaced. A node must have been up for as long before a store with
        /// one replica spreads to it. The leader's value counts.
        store_heal_after as "store.heal_after": Duration = secs(600), TIME in secs(1)..=secs(365 * 86_400);
        /// Whether the realm has streams. With `true`, a node that knows none holds its acknowledgements until a member
        /// names them, and a new node is not ready until it has reached its realm. `restore` also keeps the realm from
        /// creating a store while it waits for a backup. With `false`, a new node does not wait for its addresses to join.
        store_expected as "store.expected": Option<bool> = None, EXPECTED, set set_expected, get get_expected;
        /// Where NATS, MQTT and HTTP clients connect. The schemes are `nats`, `nats+tls`, `mqtt`, `mqtts`, `http` and
        /// `https`; the last two include WebSocket. You can also put these URLs in the top-level `listen`.
        protocol_listeners as "protocols.listen": Vec<ListenAddress> = Vec::new(), PROTOCOL_ADDRESSES;
        /// An MQTT or NATS connection is closed when it has waited this long for the store, on a node that may be cut off
        /// from the other replicas. With 0 it stays open.
        protocol_store_timeout as "protocols.store_timeout": Duration = secs(30), TIME in ..=DAY;
        /// This node's URLs for NATS clients that fail over from other nodes, one per scheme. If empty, the node
        /// advertises its listeners, except those on a wildcard address such as `0.0.0.0`.
        protocol_advertise as "protocols.advertise": Vec<ListenAddress> = Vec::new(), PROTOCOL_ADDRESSES;
        /// PEM file with the certificate chain for `nats+tls`, `mqtts` and `https`. A renewed file needs no restart.
        tls_certificate as "tls.certificate": Option<PathBuf> = None, PATH;
        /// PEM file with the private key of `tls.certificate`.
        tls_key as "tls.key": Option<PathBuf> = None, PATH;
        /// PEM file with certificate authorities. If set, clients of `nats+tls`, `mqtts` and `https` need a certificate
        /// from one of these authorities.
        tls_client_ca as "tls.client_ca": Option<PathBuf> = None, PATH;
        /// Ports of the listeners that `tls.client_ca` applies to. If empty, all with TLS.
        tls_client_ca_ports as "tls.client_ca_ports": Vec<u16> = Vec::new(), PORTS;
        /// Makes a client's certificate its login, by these fields: `common_name`, `subject`, `email`, `dns` or `uri`.
        tls_login as "tls.login": Vec<String> = Vec::new(), CERTIFICATE_FIELDS;
        /// Ports of the listeners that `tls.login` applies to. If empty, all that need a certificate.
        tls_login_ports as "tls.login_ports": Vec<u16> = Vec::new(), PORTS;
        /// Addresses and networks of load balancers. Their TCP connections must start with a PROXY header, version 1
        /// or 2, which names the client. Nobody else may send one.
        proxy_from as "proxy.from": Vec<String> = Vec::new(), NETWORKS;
        /// Ports of the listeners that `proxy.from` applies to. If empty, all but that of `http.local_port`.
        proxy_ports as "proxy.ports": Vec<u16> = Vec::new(), PORTS;
        /// Which connections from the node's own host are local. By default, an HTTP request with `Forwarded`,
        /// `X-Forwarded-For`, `X-Real-IP` or `Sinew-Client-Address` is not. Use `always` if the proxy checks logins
        /// itself, and `never` if it adds none of these headers. A `unix://` listener is always local.
        trust_loopback as "proxy.trust_loopback": TrustLoopback = TrustLoopback::UnlessForwarded, TRUST;
        /// Port of an HTTP listener on 127.0.0.1. This listener is skipped if the port is taken or another HTTP
        /// listener is configured. `sinew up` defaults to 4700, or to `off` if you configure your own `quic`, `tls` or
        /// `unix` listeners.
        http_local_port as "http.local_port": Option<u16> = None, PORT;
        /// Web origins and host names that HTTP and WebSocket accept, besides `localhost` and the node's IP addresses.
        http_origins as "http.origins": Vec<String> = Vec::new(), ORIGINS;
        /// Answer `/varz`, `/connz` and `/jsz` without the admin token, which KEDA and the NATS exporter cannot send.
        open_monitoring as "protocols.open_monitoring": bool = false, SWITCH;
        /// Messages that an MQTT session stores while its client is offline. The oldest are dropped. By default, the
        /// limit on bytes comes first.
        mqtt_offline_messages as "mqtt.offline_messages": usize = MAX_TABLE, COUNT in 1..=MAX_TABLE;
        /// Bytes of the messages that one offline MQTT session stores. `limits.queue_memory` bounds them too.
        mqtt_offline_bytes as "mqtt.offline_bytes": u64 = 1_024 * MIB, SIZE;
        /// Offline MQTT sessions also store messages of QoS 0, within the same limits.
        mqtt_offline_qos0 as "mqtt.offline_qos0": bool = false, SWITCH;
        /// Payload bytes per message of an MQTT client. With 0 it is `limits.max_message_bytes` if that is set, and
        /// otherwise 16 MiB, but at most a quarter of `limits.queue_memory`.
        mqtt_max_message_bytes as "mqtt.max_message_bytes": u64 = 0, WIRE_SIZE in ..=MAX_LARGE_PAYLOAD as u64;
        /// Tell MQTT 5 clients why a subscription is refused. Otherwise the code is always 0x80, as in MQTT 3.1.1.
        mqtt_suback_reasons as "mqtt.suback_reasons": bool = true, SWITCH;
        /// Identity file with which this realm logs in at its hub, as a leaf. Give the same one to each node that may
        /// dial.
        uplink_identity as "uplink.identity": Option<PathBuf> = None, PATH, alias "uplink";
        /// The hub's nodes, with `quic`, `tls` or `wss`. If empty, those that the identity file names.
        uplink_hub as "uplink.hub": Vec<Address> = Vec::new(), NETWORK_ADDRESSES;
        /// The hub's realm, if the identity file does not name it.
        uplink_realm as "uplink.realm": String = "default".to_owned(), REALM;
        /// Topics that may go to the hub, and its services that may be called. `$every.10s.` in front of a pattern sets
        /// the least time between two messages of a topic.
        uplink_send as "uplink.send": Vec<String> = Vec::new(), FILTERS;
        /// Topics that may come from the hub, and services of this realm that it may call.
        uplink_receive as "uplink.receive": Vec<String> = Vec::new(), FILTERS;
        /// Copies that the node creates or updates at its start, each in the words of its command, such as
        /// `stream log --keep 90d --to-hub` or `kv config --from-hub`.
        uplink_copies as "uplink.copies": Vec<String> = Vec::new(), COPIES;
    } and {
        /// Whether `store.expected` is `restore`. That value also sets `store_expected` to true.
        store_restore: bool
    }

    /// How the node finds and links to the other nodes of its realm.
    mesh: pub struct Mesh {
        /// Where other nodes find this one. If unset, QUIC and TCP on port 4500 of the loopback address. A node that
        /// has joined a realm then uses all interfaces, and also its ports for clients. An address that is in `listen`
        /// too is one socket. `off`, or an empty list, makes a standalone node.
        listen: Option<Vec<String>> = None, MESH_LISTENERS, alias "mesh",
            effective |c: &Settings| Some(c.with_joined_defaults().mesh.listeners());
        /// Nodes to contact first, retried indefinitely. `HOST:PORT` stands for QUIC and TCP, and `HOST` for port 4500.
        /// A name is resolved at each attempt. `wss://HOST/PATH` leads to the HTTP listener of a node.
        bootstrap: Vec<String> = Vec::new(), BOOTSTRAP, alias "bootstrap";
        /// Find nodes on the local network by multicast DNS. No effect if all mesh listeners are on loopback.
        mdns: bool = true, SWITCH;
        /// Act as a relay for nodes that can't be reached directly. Other nodes must be able to dial this one, at its
        /// listeners or at `mesh.external`.
        relay_server: bool = false, SWITCH;
        /// When this node reserves an address on a relay. With `never` it also takes no detours through other members,
        /// and carries none.
        use_relays: UseRelays = UseRelays::WhenPrivate, USE_RELAYS;
        /// Additional mesh addresses at which this node is reachable: a forwarded port, a public name, or
        /// `wss://HOST/PATH` for its HTTP listener.
        external: Vec<String> = Vec::new(), MULTIADDRESSES;
        /// Where other nodes send messages for this one. If empty, the client listeners, with `0.0.0.0` replaced by the
        /// interface addresses.
        advertise: Vec<Address> = Vec::new(), NETWORK_ADDRESSES;
        /// A label shown next to the node, such as its site or zone.
        region: String = String::new(), LABEL;
        /// Maximum open links to other nodes. At the limit the least recently used one is closed.
        pool_max: usize = 1_000, COUNT in 1..=MAX_LINKS;
        /// A link that has carried no message for this long is closed.
        pool_idle: Duration = secs(300), TIME in millis(10)..=DAY;
        /// Interval between checks for idle links.
        pool_sweep: Duration = secs(60), TIME in millis(10)..=DAY;
    }

    /// Transport settings for links to clients and nodes.
    #[derive(Copy)]
    link: pub struct Link {
        /// Let the kernel split large UDP writes into packets. Turn it off for network drivers that mishandle this.
        segmentation_offload: bool = true, SWITCH;
    }

    /// Log settings of the `sinew` program. An embedded [`Node`](crate::Node) leaves logging to its application.
    log: pub struct Log {
        /// `error`, `warn`, `info`, `debug` or `trace`; per module as in `warn,sinew_peers=debug`.
        level: String = "info".to_owned(), LOG_LEVEL;
        /// Format of log lines.
        format: LogFormat = LogFormat::Text, LOG_FORMAT;
    }

    /// Trace export.
    trace: pub struct Trace {
        /// OTLP collector for the spans of messages and calls with a sampled `traceparent` header. `off`, or `None` in
        /// Rust, exports nothing. An embedded node needs the feature `otlp`.
        otlp: Option<String> = None, COLLECTOR;
    }

    /// Resource limits. An error caused by a limit names it. With less than 1 GiB of memory, the defaults of
    /// `queue_memory`, `call_cache` and the numbers of subscriptions are scaled down. With less than 4 GiB, so are
    /// those of `retained_values` and `retained_bytes`.
    limits: pub struct Limits {
        /// Connected clients.
        max_clients: usize = 10_000, COUNT in 1..;
        /// Subscriptions per client.
        max_subscriptions_per_client: usize = if scarce().is_some() { 50_000 } else { 100_000 }, COUNT in 1..;
        /// Subscriptions on the node.
        max_subscriptions: usize = if scarce().is_some() { 100_000 } else { 1_000_000 }, COUNT in 1..;
        /// Payload bytes per message. For MQTT, see `mqtt.max_message_bytes`. A stream holds no message above 16 MiB.
        max_message_bytes: u64 = MAX_PAYLOAD as u64, WIRE_SIZE in 1..=MAX_LARGE_PAYLOAD as u64;
        /// Header bytes per message.
        max_header_bytes: u64 = MAX_HEADERS as u64, WIRE_SIZE in 1..=MAX_HEADERS as u64;
        /// Concurrent handshakes.
        max_pending_handshakes: usize = 256, COUNT in 1..=MAX_LINKS;
        /// Time to finish a handshake, including the hello. NATS, MQTT and HTTP clients get ten times as long while few
        /// others are slow.
        handshake_timeout: Duration = secs(3), TIME in TIMEOUTS;
        /// A link that has received nothing for this long is closed.
        idle_timeout: Duration = secs(60), TIME in TIMEOUTS;
        /// A ping is sent on a link that has been idle for this long. At most half of `idle_timeout`.
        keep_alive: Duration = secs(15), TIME in TIMEOUTS;
        /// Queued messages per subscription.
        max_queue_messages: usize = 65_536, COUNT in 1..;
        /// Queued bytes per subscription. At least `max_message_bytes` plus 4 KiB, but messages above 1 MiB need no
        /// more: a queue always holds four of them.
        max_queue_bytes: u64 = 4 * MIB, SIZE;
        /// Bytes in all queues together. At least `max_message_bytes` plus 4 KiB, and four times a limit above 1 MiB.
        queue_memory: u64 = scaled(256 * MIB, 2 * MIB), SCALED_SIZE;
        /// How long a full queue with policy `block` blocks its publishers while its subscriber reads nothing.
        block_timeout: Duration = secs(5), TIME in TIMEOUTS;
        /// Bytes that a client may publish before the node has processed them.
        publish_window: u64 = MIB, SIZE in WINDOWS;
        /// Bytes in flight to a client, per subscription.
        deliver_window: u64 = 8 * MIB, SIZE in WINDOWS;
        /// Publishes awaiting acknowledgement, per client.
        max_open_acks: usize = 8_192, COUNT in 1..;
        /// Longest deadline of an acknowledged publish.
        max_ack_deadline: Duration = secs(300), TIME in TIMEOUTS;
        /// Message ids remembered to suppress duplicates.
        dedup_ids: usize = 100_000, COUNT;
        /// How long a message id is remembered.
        dedup_window: Duration = secs(120), TIME in TIMEOUTS;
        /// Topics whose last value is retained. The limit applies separately to persistent values (saved and
        /// replicated) and local ones (only in this node's memory).
        retained_values: usize = scaled_retained(2_000_000, 10_000) as usize, COUNT in ..=MAX_TABLE;
        /// Bytes of retained values. Like `retained_values`, the limit applies to each kind separately.
        retained_bytes: u64 = scaled_retained(512 * MIB, MIB), SCALED_SIZE;
        /// Topics whose route (the list of matching subscribers) is cached.
        plan_cache: usize = 16_384, COUNT in 1..=MAX_TABLE;
        /// Services and procedures announced on the node.
        max_services: usize = 100_000, COUNT in 1..;
        /// Services and procedures per client.
        max_services_per_client: usize = 64, COUNT in 1..;
        /// Shortest service lease. It must leave time for a renewal.
        lease_min: Duration = secs(10), TIME in secs(1)..=DAY;
        /// Longest service lease.
        lease_max: Duration = HOUR, TIME in TIMEOUTS;
        /// Lease of a service that specifies none. Between `lease_min` and `lease_max`. The `sinew` command always
        /// specifies one, by default 60 s.
        lease_default: Duration = secs(60), TIME in TIMEOUTS;
        /// Concurrent service lookups at other nodes.
        max_lookups: usize = 1_024, COUNT in 1..;
        /// Open calls on the node: from its clients, and from other nodes to its providers.
        max_calls: usize = 100_000, COUNT in 1..;
        /// Open calls per client. Streaming calls are counted apart, and 16 times as many may be open.
        max_calls_per_client: usize = 256, COUNT in 1..;
        /// Deadline of a call that specifies none. At most `max_call_deadline`. The SDK and `sinew call` always
        /// specify one, by default 10 s.
        call_deadline: Duration = secs(10), TIME in TIMEOUTS;
        /// Longest deadline that a caller may set.
        max_call_deadline: Duration = secs(300), TIME in TIMEOUTS;
        /// Bytes in flight per call and direction.
        call_window: u64 = MIB, SIZE in WINDOWS;
        /// Bytes of calls queued for one client. The queue to another node is four times as large.
        call_queue: u64 = 4 * MIB, SIZE in WINDOWS;
        /// Bytes of cached results, for procedures that allow caching.
        call_cache: u64 = scaled(64 * MIB, MIB), SCALED_SIZE;
        /// Concurrent calls to a provider that sets no limit of its own.
        provider_concurrency: usize = 64, COUNT in 1..=1_024;
        /// Calls queued in arrival order per provider.
        provider_queue: usize = 1_000, COUNT in 1..;
        /// Calls queued beyond `provider_queue`. At this limit the lowest priority is dropped first.
        provider_overflow: usize = 10_000, COUNT;
        /// A provider that answers no ping for this long gets no new calls, and its idempotent calls are retried.
        provider_silence: Duration = secs(2), TIME in millis(500)..=DAY;
    }
}
