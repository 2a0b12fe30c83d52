//! The JSON that viewers receive: one [`Frame`] every half second.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
pub use sinew_wire::live::{Client, Consumer, Kind, Queue, Replica, Storage, Stream, Thinned, Totals, Unheard};

/// Version of the frame's layout: [`Frame::v`].
pub const FRAME_VERSION: u32 = 1;

/// Maximum rows per dimension of a window, not counting [`OTHER`].
pub const MAX_ROWS: usize = 20;

/// Maximum services in a frame.
pub const MAX_SERVICES: usize = 50;

/// Maximum topics in a frame.
pub const MAX_TOPICS: usize = 50;

/// Maximum clients in a frame.
pub const MAX_CLIENTS: usize = 100;

/// Maximum events in the sample.
pub const MAX_SAMPLE: usize = 50;

/// Key of the row that sums all keys without a row of their own.
pub const OTHER: &str = "(other)";

/// The realm at one moment, as one node sees it.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Frame {
    /// [`FRAME_VERSION`].
    pub v: u32,
    /// Wall clock of the node in milliseconds since 1970.
    pub time_ms: u64,
    /// The node that made the frame.
    pub node: String,
    /// Its realm.
    pub realm: String,
    /// Viewers of this node.
    pub viewers: u32,
    /// Counters of received reports.
    pub intake: Intake,
    /// Sums over the last whole seconds.
    pub windows: Windows,
    /// The nodes that have reported, sorted by id.
    pub nodes: Vec<Node>,
    /// What the node knows of the members that it cannot reach.
    pub mesh: Mesh,
    /// Services of the realm.
    pub services: Vec<Service>,
    /// Topics that clients of this node publish on.
    pub topics: Vec<Topic>,
    /// Clients of all nodes, those furthest behind first: at most [`MAX_CLIENTS`].
    #[serde(default)]
    pub clients: Vec<OnNode<Client>>,
    /// Topics that have no subscribers, collected from all nodes. At most [`MAX_TOPICS`], those with the most messages
    /// first.
    #[serde(default)]
    pub unheard: Vec<OnNode<Unheard>>,
    /// Topics whose subscribers have set an interval, collected from all nodes. At most [`MAX_TOPICS`], those with the
    /// most skipped messages first.
    #[serde(default)]
    pub thinned: Vec<OnNode<Thinned>>,
    /// The realm's streams, from the leader's report. Without one, another replica's report is used.
    pub storage: Option<Storage>,
    /// A sample of recent events, newest last. Consecutive frames may overlap.
    pub sample: Vec<Sample>,
}

/// The same facts as `sinew check` reports.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Mesh {
    /// The members that were lost, and have neither returned nor been forgotten.
    pub missing: Vec<MissingNode>,
    /// Whether the node has lost contact with half of its realm.
    pub cut_off: bool,
}

/// A member that is missing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingNode {
    /// Its id.
    pub node: String,
    /// Its name, if that is known.
    pub name: Option<String>,
}

/// A row of one node in a list that covers all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OnNode<T> {
    /// The node's id.
    pub node: String,
    /// The row. In JSON its fields are next to `node`.
    #[serde(flatten)]
    pub row: T,
}

/// Counters of the reports received since the node's first viewer connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Intake {
    /// Events, each counted once.
    pub events: u64,
    /// Messages of these events.
    pub messages: u64,
    /// Events received more than once.
    pub duplicates: u64,
    /// Events lost in their node's ring buffer or in transit.
    pub dropped: u64,
    /// Reports that were malformed or did not come from the node they named.
    pub forged: u64,
    /// Reports that this node has received but not yet processed.
    pub depth: u64,
    /// The limit on `depth`.
    pub capacity: u64,
}

/// Sums over the last 1, 10 and 60 whole seconds.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Windows {
    /// The last second.
    #[serde(rename = "1")]
    pub one: Window,
    /// The last ten seconds.
    #[serde(rename = "10")]
    pub ten: Window,
    /// The last minute.
    #[serde(rename = "60")]
    pub sixty: Window,
}

/// Sums over some seconds.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Window {
    /// Seconds covered. Less than the window's length just after the first viewer connects.
    pub secs: u32,
    /// Events: runs published and calls ended.
    pub events: u64,
    /// Messages of these events.
    pub messages: u64,
    /// Runs published.
    pub publishes: u64,
    /// Calls ended.
    pub calls: u64,
    /// Failed events.
    pub failed: u64,
    /// Share of successful events, 0 to 1; `None` without events.
    pub success: Option<f64>,
    /// Share of successful deliveries and calls, 0 to 1. `success` judges a publish when it is routed, whereas this
    /// figure also sees the drops that happen later in a queue. Replacing a message under policy `latest` is not a
    /// failure. Equals `success` in a window without deliveries or calls.
    pub overall_success: Option<f64>,
    /// Events per second.
    pub rate: f64,
    /// Messages per second.
    pub message_rate: f64,
    /// Median latency of calls and acknowledged publishes, in microseconds.
    pub p50_us: Option<u32>,
    /// The 95th percentile.
    pub p95_us: Option<u32>,
    /// The 99th percentile.
    pub p99_us: Option<u32>,
    /// The longest latency.
    pub max_us: Option<u32>,
    /// Events by the region of the node that routed them.
    pub by_region: Vec<Row>,
    /// Events by the node that routed them.
    pub by_node: Vec<Row>,
    /// Publishes by topic.
    pub by_topic: Vec<Row>,
    /// Calls by procedure.
    pub by_procedure: Vec<Row>,
    /// Answered calls by the provider's node.
    pub by_provider: Vec<Row>,
}

/// The events of a window that share a key.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Row {
    /// The region, node, topic, procedure or provider, or [`OTHER`].
    pub key: String,
    /// Events.
    pub events: u64,
    /// Messages of these events.
    pub messages: u64,
    /// Failed events.
    pub failed: u64,
    /// Events per second.
    pub rate: f64,
    /// As in [`Window::p50_us`].
    pub p50_us: Option<u32>,
    /// As in [`Window::p95_us`].
    pub p95_us: Option<u32>,
    /// As in [`Window::p99_us`].
    pub p99_us: Option<u32>,
}

/// A node's status in the live view.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// It is reporting.
    #[default]
    Up,
    /// It has not reported for two seconds, or the membership declared it dead.
    Lost,
    /// It is draining.
    Leaving,
}

/// A node.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Node {
    /// Its id.
    pub node: String,
    /// Its name, if it is known.
    pub name: Option<String>,
    /// Its region label; may be empty.
    pub region: String,
    /// Its status.
    pub state: NodeState,
    /// Milliseconds since its last report.
    pub heard_ms: u64,
    /// Its uptime at that report, in seconds.
    pub uptime_s: u64,
    /// It was ready for clients.
    pub ready: bool,
    /// Its failing health checks.
    pub failing: Vec<String>,
    /// Clients connected.
    pub clients: u32,
    /// Subscriptions in place.
    pub subscriptions: u32,
    /// Resident memory of its process, in bytes.
    pub memory: u64,
    /// Its resource usage.
    #[serde(default)]
    pub usage: Usage,
    /// Its rates per second, between its last two reports.
    pub rates: Rates,
    /// Its counters.
    pub totals: Totals,
    /// How long deliveries took in the last ten seconds; none without deliveries.
    pub deliver_us: Option<Deliver>,
    /// Deliveries dropped since it started, by reason.
    pub dropped: BTreeMap<String, u64>,
    /// Its queues.
    pub queues: Vec<Queue>,
    /// Its subscriptions that do not keep up.
    pub slow: Vec<Slow>,
    /// Its links to other nodes.
    pub links: Vec<Link>,
}

/// A node's resource usage over the last ten seconds.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Usage {
    /// Processors that its process used; may be fractional.
    pub cpu: Option<f64>,
    /// Threads that were ready to run and had no processor, on average.
    pub cpu_wait: Option<f64>,
    /// Processors that its process may use.
    pub cpu_limit: Option<f64>,
    /// Share of their time that the workers of its runtime were busy, 0 to 1.
    pub busy: Option<f64>,
    /// Longest time that a ready task waited for a worker, in microseconds.
    pub longest_wait_us: Option<u64>,
    /// Memory that its process may have, in bytes.
    pub memory_limit: Option<u64>,
    /// Log lines that it could not write, since its start.
    pub log_lost: Option<u64>,
}

/// [`Totals`] per second.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub struct Rates {
    /// Messages accepted from publishers.
    pub published: f64,
    /// Messages written towards subscribers.
    pub delivered: f64,
    /// Messages written towards other nodes.
    pub forwarded: f64,
    /// Deliveries that did not happen.
    pub dropped: f64,
    /// Calls ended.
    pub calls: f64,
    /// Bytes read from client links.
    pub bytes_in: f64,
    /// Bytes written to client links.
    pub bytes_out: f64,
}

/// Delivery times in microseconds, interpolated from a histogram with three buckets per decade.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Deliver {
    /// The median.
    pub p50: u64,
    /// The 99th percentile.
    pub p99: u64,
}

/// A subscription that does not keep up.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Slow {
    /// The client's session on the node.
    pub client: String,
    /// The client's id.
    pub peer: String,
    /// The client's name; may be empty.
    pub name: String,
    /// What it subscribed to.
    pub pattern: String,
    /// Messages queued for it.
    pub queued: u64,
    /// Capacity of its queue, in messages.
    pub capacity: u64,
    /// Messages it has missed.
    pub missed: u64,
}

/// A link from one node to another.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Link {
    /// The other node.
    pub to: String,
    /// Its transport.
    pub path: String,
    /// Round trip in microseconds, where it was measured.
    pub rtt_us: Option<u32>,
    /// Messages written to it per second.
    pub sent: f64,
    /// Messages read from it per second.
    pub received: f64,
}

/// A service of the realm.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Service {
    /// Its name.
    pub name: String,
    /// Number of instances.
    pub instances: u64,
    /// Nodes with at least one instance.
    pub nodes: u64,
}

/// A topic that clients of this node publish on.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Topic {
    /// Its name.
    pub topic: String,
    /// Subscriptions that match it now.
    pub matched: u64,
    /// Messages published on it.
    pub published: u64,
    /// How many of those matched no subscription.
    pub unheard: u64,
}

/// One event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// `NODE/SEQUENCE`.
    pub id: String,
    /// The routing node's Unix time in milliseconds.
    pub time_ms: u64,
    /// The node that routed it.
    pub node: String,
    /// Its region label.
    pub region: String,
    /// `publish` or `call`.
    #[serde(with = "kind")]
    pub kind: Kind,
    /// The topic or procedure.
    pub name: String,
    /// Messages of the run; 1 for a call.
    pub messages: u32,
    /// Other nodes that it went to.
    pub nodes: u16,
    /// The node that answered the call.
    pub provider: Option<String>,
    /// `ok`, `unheard`, `dropped`, or how the call failed ([`sinew_wire::live::Outcome::as_str`]).
    pub outcome: String,
    /// Microseconds from request to result, where there is one.
    pub latency_us: Option<u32>,
}

/// Serializes a [`Kind`] as a word instead of its wire number.
mod kind {
    use serde::{Deserialize, Deserializer, Serializer, de};
    use sinew_wire::live::Kind;

    pub(super) fn serialize<S: Serializer>(kind: &Kind, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(match kind {
            Kind::Publish => "publish",
            Kind::Call => "call",
        })
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Kind, D::Error> {
        match &*String::deserialize(deserializer)? {
            "publish" => Ok(Kind::Publish),
            "call" => Ok(Kind::Call),
            other => Err(de::Error::unknown_variant(other, &["publish", "call"])),
        }
    }
}
