use std::time::Duration;

use sinew_membership::knowledge::Knowledge;
use tokio::sync::watch;

use crate::leases::Limits;

/// Settings of a node's discovery. The defaults suit a realm of a few hundred nodes.
#[derive(Debug, Clone)]
pub struct DiscoveryConfig {
    /// The realm's name, which is hashed into every DHT key. Default `default`.
    pub realm: String,
    /// Region label of this node, reported with its instances. Default empty.
    pub region: String,
    /// Whether bootstrap addresses or local discovery are configured. If so, a node without peers answers `NoPeers`
    /// rather than `NotFound`: see [`Discovery::lookup`](crate::find::Discovery::lookup). Default false.
    pub expects_peers: bool,
    /// What the membership knows of the realm, and so what the directory may lack. Default `None`, for a node that is
    /// alone by design.
    pub knowledge: Option<watch::Receiver<Knowledge>>,
    /// Bounds of the leases of this node.
    pub limits: Limits,
    /// Maximum (name, remote node) pairs in the directory. Further pairs are counted, and found only through the DHT.
    /// Default 200,000.
    pub directory_entries: usize,
    /// Maximum local names published in the DHT. Further names wait until one is removed. Default 1,000.
    pub dht_names: usize,
    /// Maximum concurrent DHT publications in a small realm. Default 8.
    pub dht_publications: usize,
    /// Maximum concurrent DHT queries. Further queries wait until their lookup times out. Default 32.
    pub dht_queries: usize,
    /// Maximum names fetched concurrently. 16 times as many may wait, and further lookups are refused. Default 1,024.
    pub fetches: usize,
    /// Nodes asked at first for a call that any provider may take. Default 16.
    pub nodes_asked: usize,
    /// Maximum instances of one node for a lookup or an ordinary call. Default 64.
    pub instances_taken: usize,
    /// Maximum cached names, including names that were not found. Default 10,000.
    pub cache_names: usize,
    /// How long instances are cached if gossip may not report their changes, at most until a lease ends. Default 10 s.
    pub cache_ttl: Duration,
    /// How long "not found" is cached, unless the directory changes. Default 2 s.
    pub absent_ttl: Duration,
    /// How long a restart is expected after a service loses its last instance. Default 3 s.
    pub return_time: Duration,
    /// Timeout of a lookup whose caller sets none. Default 5 s.
    pub lookup_timeout: Duration,
    /// Timeout for a node's answer and for a DHT query. Default 10 s.
    pub fetch_timeout: Duration,
    /// Maximum watchers. Default 10,000.
    pub watchers: usize,
    /// Maximum changed names queued for one watcher. On overflow the watcher gets the full list again. Default 1,024.
    pub watch_backlog: usize,
    /// Questions answered per second and node, with bursts of half as many. A refused node retries until its lookup
    /// times out. Default 2,000.
    pub asks_per_second: u32,
}

impl Default for DiscoveryConfig {
    fn default() -> Self {
        Self {
            realm: "default".to_owned(),
            knowledge: None,
            region: String::new(),
            expects_peers: false,
            limits: Limits::default(),
            directory_entries: 200_000,
            dht_names: 1_000,
            dht_publications: 8,
            dht_queries: 32,
            fetches: 1_024,
            nodes_asked: 16,
            instances_taken: 64,
            cache_names: 10_000,
            cache_ttl: Duration::from_secs(10),
            absent_ttl: Duration::from_secs(2),
            return_time: Duration::from_secs(3),
            lookup_timeout: Duration::from_secs(5),
            fetch_timeout: Duration::from_secs(10),
            watchers: 10_000,
            watch_backlog: 1_024,
            asks_per_second: 2_000,
        }
    }
}
