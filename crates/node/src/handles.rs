use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use sinew_core::Budget;
use sinew_link::{Address, ListenAddress};
use sinew_observe::{Health, Metrics, Queues, UsageMeter, Viewers};
use sinew_peers::{AccessStatus, Gateway};
use sinew_pubsub::PubSub;
use sinew_replica::Log;
use sinew_replica::serve::Streams;
use sinew_wire::PeerId;

use crate::realm::Realm;

/// A running node's identity and components, shared with the admin API and the live view.
#[derive(Debug)]
pub(crate) struct Handles {
    pub(crate) node: PeerId,
    pub(crate) name: String,
    pub(crate) realm_name: String,
    pub(crate) region: String,
    pub(crate) open: bool,
    pub(crate) addresses: Vec<Address>,
    /// Those for NATS, MQTT and HTTP.
    pub(crate) protocol_addresses: Vec<ListenAddress>,
    /// The URL of the console, if the node serves HTTP.
    pub(crate) console: Option<String>,
    /// When the node started: milliseconds since 1970.
    pub(crate) epoch: u64,
    pub(crate) started: Instant,
    pub(crate) metrics: Metrics,
    pub(crate) usage: UsageMeter,
    pub(crate) health: Health,
    pub(crate) queues: Queues,
    pub(crate) pubsub: PubSub,
    pub(crate) log: Log,
    pub(crate) streams: Streams,
    pub(crate) access: AccessStatus,
    pub(crate) gateway: Gateway,
    pub(crate) realm: Realm,
    pub(crate) budget: Arc<Budget>,
    pub(crate) viewers: Viewers,
    /// Whether an operator has said that the node will not return once it has stopped.
    pub(crate) is_retiring: AtomicBool,
}
