//! The answers under `/api/v1/`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The body of every error.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Failure {
    pub detail: Value,
    pub error: String,
}

/// A node's id, and its name if it has one.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Named {
    pub node: Option<String>,
    pub name: Option<String>,
}

impl Named {
    pub fn new(node: impl ToString, name: Option<String>) -> Self {
        Self { node: Some(node.to_string()), name }
    }
}

/// `/api/v1/node`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Node {
    #[serde(flatten)]
    pub id: Named,
    pub version: String,
    pub protocol: u64,
    pub realm: Option<String>,
    pub open: bool,
    pub access: Access,
    pub client: Vec<String>,
    pub protocols: Vec<String>,
    pub console: Option<String>,
    pub mesh: Option<Mesh>,
    pub uptime_seconds: Option<u64>,
    pub clients: Option<usize>,
    pub subscriptions: i64,
    pub retained_values: usize,
    pub published: u64,
    pub delivered: u64,
    pub dropped: u64,
    pub queue_memory: Memory,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Access {
    pub state: String,
    pub version: Option<u64>,
    pub denied: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    pub used: usize,
    pub limit: usize,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Mesh {
    pub addresses: Vec<String>,
    pub nat: Option<String>,
    pub only_private_addresses: bool,
    pub symmetric_nat: bool,
    pub peers: Option<usize>,
    pub lost: Option<usize>,
    pub cut_off: bool,
    pub missing: Vec<Missing>,
    pub not_joined: Option<String>,
    pub connections: usize,
    pub dht_nodes: usize,
    pub relays: Option<Vec<String>>,
    pub reservations: usize,
    pub bootstrap: Vec<Bootstrap>,
    pub counters: BTreeMap<String, u64>,
}

impl Mesh {
    /// The missing nodes that are running, and are refused for their release.
    pub fn too_old(&self) -> impl Iterator<Item = &Named> {
        self.missing.iter().filter(|member| member.too_old).map(|member| &member.id)
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Missing {
    #[serde(flatten)]
    pub id: Named,
    pub counts: bool,
    pub too_old: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Bootstrap {
    pub address: Option<String>,
    pub node: Option<String>,
    pub answered: Option<bool>,
    pub ourselves: bool,
    pub failures: u32,
    pub problem: Option<String>,
}

/// A row of `/api/v1/peers`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Peer {
    #[serde(flatten)]
    pub id: Named,
    pub state: Option<String>,
    pub path: Option<String>,
    pub tried: Vec<String>,
    pub region: Option<String>,
    pub client: Vec<String>,
    pub mesh: Vec<String>,
    pub since_seconds: u64,
    /// The row of a peer that is down has none of these fields.
    #[serde(flatten)]
    pub traffic: Option<Traffic>,
}

impl Peer {
    pub fn is(&self, state: &str) -> bool {
        self.state.as_deref() == Some(state)
    }

    /// Why no link opens to this peer, although it is up.
    pub fn blocked(&self) -> Option<&str> {
        self.traffic.as_ref()?.blocked.as_deref()
    }

    pub fn connected_at(&self) -> Option<&str> {
        self.traffic.as_ref()?.connected_at.as_deref()
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Traffic {
    pub relay: Option<Named>,
    pub connected_at: Option<String>,
    pub rtt_us: Option<u64>,
    pub patterns: Option<usize>,
    pub sent_messages: u64,
    pub received_messages: u64,
    pub sent_bytes: u64,
    pub received_bytes: u64,
    pub queued: usize,
    pub in_flight: usize,
    pub dropped: u64,
    pub blocked: Option<String>,
}

/// `/api/v1/pool`, which is null on a node without a mesh.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Pool {
    pub links: Option<usize>,
    pub dialling: usize,
    pub max: Option<usize>,
    pub opened: u64,
    pub failed: u64,
    pub refused: u64,
    pub closed: BTreeMap<String, u64>,
}

/// A row of `/api/v1/clients`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Client {
    pub session: Option<u64>,
    pub peer: String,
    pub name: String,
    pub protocol: String,
    pub access_name: Option<String>,
    pub transport: String,
    pub remote: String,
    pub connected_seconds: Option<u64>,
    pub subscriptions: Option<usize>,
    pub queued: Option<usize>,
    pub missed: Option<u64>,
    pub slow: Vec<SlowSubscription>,
    pub busiest: Option<Busiest>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SlowSubscription {
    pub pattern: Option<String>,
    pub queued: Option<u64>,
    pub capacity: Option<u64>,
    pub missed: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Busiest {
    pub pattern: String,
    pub messages: u64,
}

/// A row of `/api/v1/topics`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Topic {
    pub topic: Option<String>,
    pub matched: Option<usize>,
    pub matched_here: Option<usize>,
    pub published: Option<u64>,
    pub unheard: Option<u64>,
    pub every_ms: Option<u32>,
    pub thinned: Option<u64>,
}

/// `/api/v1/load`. The node adds the counts up as `u64`, and the command reads them as `Option<u64>`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Loads<Count = u64> {
    pub procedures: Option<BTreeMap<String, Load<Count>>>,
    /// The names of the nodes that the sums lack.
    pub missing: Option<Vec<String>>,
}

/// The calls of one procedure. Nodes also send it to each other.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Load<Count = u64> {
    pub running: Count,
    pub free: Count,
    pub waiting: Count,
    pub no_provider: Count,
}

/// `/api/v1/may-stop`.
#[derive(Debug, Serialize, Deserialize)]
pub struct MayStop {
    pub may_stop: Option<bool>,
    pub reason: Option<String>,
}

/// `/api/v1/drain?wait`.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Drained {
    pub discarded: Option<u64>,
}

/// `/api/v1/drain/forget`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Forgotten {
    pub forgotten: Vec<Named>,
    pub unconfirmed: Vec<Named>,
}
