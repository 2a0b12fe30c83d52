/// A snapshot of discovery's gauges and counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Stats {
    /// Leases of this node.
    pub leases: usize,
    /// Leases that ended because nobody renewed them, since the start.
    pub expired: u64,
    /// Names in the realm.
    pub names: usize,
    /// The number of (name, remote node) pairs in the directory.
    pub directory_entries: usize,
    /// Remote entries dropped since the start, because the directory was full or the name invalid.
    pub directory_refused: u64,
    /// Names whose remote instances are cached.
    pub cached: u64,
    /// Names for which details are being fetched.
    pub fetching: usize,
    /// Names of this node in the DHT.
    pub dht_provided: usize,
    /// Local names not published in the DHT yet.
    pub dht_left_out: usize,
    /// Publications to the DHT that failed and were, or will be, tried again, since the start.
    pub dht_failed: u64,
    /// Queries of the DHT, since the start.
    pub dht_queries: u64,
    /// Those that named another node.
    pub dht_found: u64,
    /// Changes of metadata that were gossiped because a node had not confirmed its notice, since the start.
    pub notices_gossiped: u64,
    /// Questions of other nodes answered, since the start.
    pub asks_answered: u64,
    /// Questions of other nodes refused since the start, as invalid or over the rate limit.
    pub asks_refused: u64,
    /// Answers of other nodes rejected as invalid since the start.
    pub answers_refused: u64,
    /// Searches started on this node.
    pub searches: u64,
    /// Nodes that gave no valid answer in time, summed over all searches.
    pub search_nodes_missing: u64,
    /// Watchers.
    pub watchers: usize,
    /// Instances in all views of presence.
    pub shown: usize,
    /// Instances of all nodes that are remembered to have lost their connection.
    pub departures: usize,
    /// Clients of all nodes that are remembered to have reconnected.
    pub successions: usize,
    /// Instances of this node whose loss of connection found no room in the gossip, since the start.
    pub departures_dropped: u64,
}

impl Stats {
    /// The gauges, by metric label.
    pub fn gauges(&self) -> [(&'static str, u64); 11] {
        [
            ("leases", self.leases as u64),
            ("names", self.names as u64),
            ("directory_entries", self.directory_entries as u64),
            ("cached", self.cached),
            ("fetching", self.fetching as u64),
            ("dht_provided", self.dht_provided as u64),
            ("dht_left_out", self.dht_left_out as u64),
            ("watchers", self.watchers as u64),
            ("shown", self.shown as u64),
            ("departures", self.departures as u64),
            ("successions", self.successions as u64),
        ]
    }

    /// The counters, by metric label.
    pub const fn counters(&self) -> [(&'static str, u64); 12] {
        [
            ("expired", self.expired),
            ("directory_refused", self.directory_refused),
            ("dht_failed", self.dht_failed),
            ("dht_queries", self.dht_queries),
            ("dht_found", self.dht_found),
            ("notices_gossiped", self.notices_gossiped),
            ("asks_answered", self.asks_answered),
            ("asks_refused", self.asks_refused),
            ("answers_refused", self.answers_refused),
            ("searches", self.searches),
            ("search_nodes_missing", self.search_nodes_missing),
            ("departures_dropped", self.departures_dropped),
        ]
    }
}
