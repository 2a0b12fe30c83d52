//! The counters of one node.

mod histogram;
mod procedures;
mod process;
mod queues;
mod readings;
pub(crate) mod text;

use std::ops::Deref;
use std::sync::Arc;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::info::Info;
pub use prometheus_client::registry::Registry;
use prometheus_client::registry::{Metric, Unit};
use sinew_wire::call::Status;
use sinew_wire::{Limit, PeerId};

pub use self::histogram::Histogram;
pub use self::procedures::{CallSeries, ProcedureMetrics};
pub use self::process::resident_bytes;
pub use self::queues::{Fill, Queues};
pub use self::readings::{Reading, Readings};
use crate::{CloseReason, DropReason, Events, Spans};

/// One label with a name known at compile time: every value comes from an enum or a literal, never from a peer, so
/// the number of rows is bounded.
type Label = [(&'static str, &'static str); 1];

/// Prefix of all metric names.
pub(crate) const PREFIX: &str = "sinew";

/// All metrics of one node, registered once. Cloning it shares the counters.
///
/// ```
/// use sinew_observe::{DropReason, Metrics, Registry};
///
/// let mut registry = Registry::default();
/// let metrics = Metrics::new(&mut registry);
/// metrics.published.inc_by(64);
/// metrics.dropped(DropReason::QueueFull).inc_by(2);
/// assert_eq!(metrics.published.get(), 64);
/// ```
#[derive(Debug, Clone)]
pub struct Metrics(Arc<Handles>);

/// The resolved counters behind [`Metrics`]. Recording is one atomic addition; nothing is looked up by label.
#[derive(Debug)]
pub struct Handles {
    /// Messages accepted from publishers.
    pub published: Counter,
    /// Messages written towards subscribers: one for each subscription that got it.
    pub delivered: Counter,
    /// Messages written towards other nodes: one for each node that got it.
    pub forwarded: Counter,
    /// Pieces of large messages written towards other nodes.
    pub forwarded_pieces: Counter,
    /// Messages discarded because their id had been seen before.
    pub duplicates: Counter,
    /// Messages skipped because a subscription or another node wanted them less often. They are not drops.
    pub thinned: Counter,
    /// Topics being thinned now. A topic is counted once for each subscription or node that has an interval.
    pub thinning_topics: Gauge,
    /// Topics whose interval was cut short, because the table that tracks intervals was full.
    pub thinning_evicted: Counter,
    /// Retained values that were evicted from a full table.
    pub retained_evicted: Counter,
    /// Suspended subscriptions that were evicted from a full table.
    pub suspended_evicted: Counter,
    /// Allowed replies that were evicted from a client's full table.
    pub replies_evicted: Counter,
    /// Bytes read from client links, including frame headers but not the overhead of encryption.
    pub bytes_in: Counter,
    /// Bytes written to client links, counted like `bytes_in`.
    pub bytes_out: Counter,
    /// Bytes read from links to other nodes, counted like `bytes_in`.
    pub peer_bytes_in: Counter,
    /// Bytes written to links to other nodes, counted like `bytes_in`.
    pub peer_bytes_out: Counter,
    /// Clients connected now.
    pub clients: Gauge,
    /// Subscriptions in place now.
    pub subscriptions: Gauge,
    /// 1 if the node was started with --open.
    pub open: Gauge,
    /// Time from reading a message to handing it to the subscriber's link.
    pub deliver_seconds: Histogram,
    /// Client links whose handshake was completed.
    pub links_opened: Counter,
    /// Handshakes that failed or did not finish in time.
    pub handshakes_failed: Counter,
    /// Other nodes of the realm that are up.
    pub peers: Gauge,
    /// Clients and nodes whose clock is remembered for their next link.
    pub known_clocks: Gauge,
    /// Open links to other nodes.
    pub pool_links: Gauge,
    /// Links to other nodes that came up, dialled or accepted.
    pub pool_opened: Counter,
    /// Dials of other nodes that failed on all their addresses.
    pub pool_dials_failed: Counter,
    /// Duration of the calls that this node's clients make.
    pub call_seconds: Histogram,
    /// The same calls, by procedure and version.
    pub procedures: ProcedureMetrics,
    /// Routing events for the live view.
    pub events: Events,
    /// Spans for the trace exporter.
    pub spans: Spans,
    /// Live view reports that did not reach a node with viewers.
    pub live_lost: Counter,
    /// Live view reports whose publisher was not the node at the other end of their link.
    pub live_forged: Counter,
    calls: [Counter; Status::ALL.len()],
    dropped: [Counter; DropReason::ALL.len()],
    links_closed: [Counter; CloseReason::ALL.len()],
    limit_refused: [Counter; Limit::ALL.len()],
    pool_closed: Family<Label, Counter>,
    cache_hits: Family<Label, Counter>,
    cache_misses: Family<Label, Counter>,
}

/// A cache's hit and miss counters, from [`Handles::cache`].
#[derive(Debug, Clone)]
pub struct CacheCounters {
    /// Look-ups answered from the cache.
    pub hits: Counter,
    /// Look-ups that had to be computed.
    pub misses: Counter,
}

impl Metrics {
    /// Registers everything under the prefix `sinew_`. Call it once per registry: a second call would register every
    /// name twice.
    pub fn new(registry: &mut Registry) -> Self {
        let registry = registry.sub_registry_with_prefix(PREFIX);
        process::register(registry);
        let procedures = ProcedureMetrics::default();
        registry.register_collector(Box::new(procedures.clone()));
        let handles = Handles {
            procedures,
            published: register(registry, "published", "Messages accepted from publishers"),
            delivered: register(registry, "delivered", "Messages written to subscribers, one for each subscription"),
            forwarded: register(registry, "forwarded", "Messages written to other nodes, one for each node"),
            forwarded_pieces: register(registry, "forwarded_pieces", "Pieces of large messages written to other nodes"),
            duplicates: register(registry, "duplicates", "Messages suppressed because their id had been seen before"),
            thinned: register(registry, "thinned", "Messages skipped because subscribers wanted them less often"),
            thinning_topics: register(registry, "thinning_topics", "Topics being thinned, per subscription or node"),
            thinning_evicted: register(
                registry,
                "thinning_evicted",
                "Intervals cut short because their table was full",
            ),
            retained_evicted: register(registry, "retained_evicted", "Retained values evicted from a full table"),
            suspended_evicted: register(
                registry,
                "suspended_evicted",
                "Suspended subscriptions evicted from a full table",
            ),
            replies_evicted: register(registry, "replies_evicted", "Allowed replies evicted from a full table"),
            bytes_in: register(registry, "bytes_in", "Bytes read from client links"),
            bytes_out: register(registry, "bytes_out", "Bytes written to client links"),
            peer_bytes_in: register(registry, "peer_bytes_in", "Bytes read from links to other nodes"),
            peer_bytes_out: register(registry, "peer_bytes_out", "Bytes written to links to other nodes"),
            clients: register(registry, "clients", "Clients connected"),
            subscriptions: register(registry, "subscriptions", "Subscriptions in place"),
            open: register(registry, "open", "1 if the node was started with --open"),
            deliver_seconds: histogram(
                registry,
                "deliver",
                "Time from reading a message to writing it to a subscriber",
            ),
            links_opened: register(registry, "links_opened", "Client links that completed their handshake"),
            handshakes_failed: register(registry, "handshakes_failed", "Handshakes that failed or timed out"),
            peers: register(registry, "peers", "Other nodes of the realm that are up"),
            known_clocks: register(registry, "known_clocks", "Peers whose clock is remembered for their next link"),
            pool_links: register(registry, "pool_links", "Links to other nodes"),
            pool_opened: register(registry, "pool_opened", "Links to other nodes that came up"),
            pool_dials_failed: register(registry, "pool_dials_failed", "Dials of other nodes that failed"),
            pool_closed: register(registry, "pool_closed", "Links to other nodes that ended, by reason"),
            events: Events::default(),
            spans: Spans::default(),
            live_lost: register(registry, "live_lost", "Live view reports that did not reach a node with viewers"),
            live_forged: register(registry, "live_forged", "Live view reports with a forged publisher"),
            call_seconds: histogram(registry, "call", "Time from a client's request to its answer"),
            calls: rows(
                registry,
                ("calls", "Calls of this node's clients, by how they ended"),
                "outcome",
                Status::ALL.map(Status::as_str),
            ),
            dropped: rows(
                registry,
                ("dropped", "Deliveries that did not happen, by reason"),
                "reason",
                DropReason::ALL.map(DropReason::as_str),
            ),
            links_closed: rows(
                registry,
                ("links_closed", "Client links that ended, by reason"),
                "reason",
                CloseReason::ALL.map(CloseReason::as_str),
            ),
            limit_refused: rows(
                registry,
                ("limit_refused", "Requests and links refused because of a limit"),
                "limit",
                Limit::ALL.map(Limit::as_str),
            ),
            cache_hits: register(registry, "cache_hits", "Look-ups answered by a cache"),
            cache_misses: register(registry, "cache_misses", "Look-ups a cache could not answer"),
        };
        Self(Arc::new(handles))
    }
}

impl Deref for Metrics {
    type Target = Handles;

    #[inline]
    fn deref(&self) -> &Handles {
        &self.0
    }
}

impl Handles {
    /// Deliveries that did not happen for this reason.
    pub fn dropped(&self, reason: DropReason) -> &Counter {
        &self.dropped[reason as usize]
    }

    /// Drops of every kind since the start.
    pub fn dropped_sum(&self) -> u64 {
        self.dropped.iter().map(Counter::get).sum()
    }

    /// The drop count of every reason.
    pub fn drops(&self) -> [(DropReason, u64); DropReason::ALL.len()] {
        DropReason::ALL.map(|reason| (reason, self.dropped(reason).get()))
    }

    /// Completed calls by this node's clients, with any outcome.
    pub fn calls_sum(&self) -> u64 {
        self.calls.iter().map(Counter::get).sum()
    }

    /// Calls by this node's clients with this outcome.
    pub fn calls(&self, outcome: Status) -> &Counter {
        &self.calls[outcome as usize]
    }

    /// Client links that ended for this reason.
    pub fn link_closed(&self, reason: CloseReason) -> &Counter {
        &self.links_closed[reason as usize]
    }

    /// Refusals because of this limit.
    pub fn limit_refused(&self, limit: Limit) -> &Counter {
        &self.limit_refused[limit as usize]
    }

    /// Links to other nodes closed for this reason. At startup the pool calls this once for each reason, so that all
    /// series exist from the beginning.
    pub fn pool_closed(&self, reason: &'static str) -> Counter {
        self.pool_closed.get_or_create_owned(&[("reason", reason)])
    }

    /// Registers a cache's series and returns its counters.
    pub fn cache(&self, name: &'static str) -> CacheCounters {
        let label = [("cache", name)];
        CacheCounters {
            hits: self.cache_hits.get_or_create_owned(&label),
            misses: self.cache_misses.get_or_create_owned(&label),
        }
    }
}

fn register<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
    let metric = M::default();
    registry.register(name, help, metric.clone());
    metric
}

fn histogram(registry: &mut Registry, name: &str, help: &str) -> Histogram {
    let histogram = Histogram::default();
    registry.register_with_unit(name, help, Unit::Seconds, histogram.clone());
    histogram
}

/// Creates a counter for each label value up front. `rate()` would miss the first event of a series created on demand.
fn rows<const N: usize>(
    registry: &mut Registry,
    (name, help): (&str, &str),
    label: &'static str,
    values: [&'static str; N],
) -> [Counter; N] {
    let family: Family<Label, Counter> = register(registry, name, help);
    values.map(|value| family.get_or_create_owned(&[(label, value)]))
}

/// Registers `sinew_node_info`, whose labels identify the node. The values must need no escaping.
pub fn register_node_info(registry: &mut Registry, name: &str, node: PeerId, realm: &str) {
    let info = Info::new([("name", name.to_owned()), ("node", node.to_string()), ("realm", realm.to_owned())]);
    registry.sub_registry_with_prefix(PREFIX).register("node", "Name, id and realm of the node", info);
}

/// Everything in the registry as OpenMetrics text.
pub fn encode(registry: &Registry) -> String {
    let mut text = String::with_capacity(16 << 10);
    prometheus_client::encoding::text::encode(&mut text, registry).expect("writing to a String cannot fail");
    text
}
