//! JetStream on one node.

use std::sync::{Arc, Once};
use std::time::Duration;

use sinew_access::Permit;
use sinew_core::Budget;
use sinew_observe::{Counter, Readings};
use sinew_pubsub::{PubSub, SessionQueue};
use sinew_replica::serve::{StoreClient, Streams};
use sinew_wire::PeerId;
use tokio_util::sync::CancellationToken;

use crate::api::Jsz;
use crate::catalog::{Catalog, Change, Snapshot};
use crate::connection::Connection;
use crate::deliver::{Bindings, Consumers};
use crate::format::error::ApiError;
use crate::log::Log;
use crate::port::Port;
use crate::remote::RemoteClients;
use crate::shared::Shared;

/// How long a request is repeated, so that clients see no election. By default they wait 5 s.
const PATIENCE: Duration = Duration::from_millis(4_500);

/// How long a request may take, for the clients that wait longer.
const DEADLINE: Duration = Duration::from_secs(60);

/// Serves JetStream for the NATS clients of a node. It does nothing before the first one connects.
#[derive(Debug)]
pub struct JetStream {
    shared: Arc<Shared>,
    streams: Streams,
    catalog: Arc<Catalog>,
    budget: Arc<Budget>,
    started: Once,
    stopped: CancellationToken,
}

impl JetStream {
    /// What waits for clients counts against `budget`. `draining` tells of the node's drain.
    pub fn new(streams: Streams, pubsub: PubSub, budget: Arc<Budget>, draining: CancellationToken) -> Self {
        let consumers = Arc::new(Consumers::new(pubsub.clone()));
        let shared = Shared {
            pubsub,
            bindings: Bindings::new(Arc::clone(&consumers)),
            consumers,
            requests: Counter::default(),
            errors: Counter::default(),
            withheld: Counter::default(),
            staged: Arc::new(Budget::new(budget.limit() / 2)),
            draining,
        };
        let catalog = Arc::new(Catalog::new(&streams));
        let stopped = CancellationToken::new();
        Self { shared: Arc::new(shared), streams, catalog, budget, started: Once::new(), stopped }
    }

    /// Waits, for 1.5 s at most, until the node knows the streams. Call it before serving a client.
    pub async fn ready(&self) {
        self.started.call_once(|| {
            let copies = Arc::clone(&self.shared.consumers.copies).receive();
            tokio::spawn(self.stopped.clone().run_until_cancelled_owned(copies));

            let (shared, streams, catalog) =
                (Arc::clone(&self.shared), self.streams.clone(), Arc::clone(&self.catalog));
            let changed = move |current: &Snapshot, change: Change<'_>| {
                if let Some(old) = change.former
                    && current.named(&old.alias).is_none_or(|new| new.row.id != old.row.id)
                {
                    shared.consumers.remove_readers(old.row.id);
                }
                shared.bindings.set_stored(&change);
            };
            tokio::spawn(
                self.stopped.clone().run_until_cancelled_owned(async move { catalog.follow(&streams, changed).await }),
            );
        });
        self.catalog.loaded().await;
    }

    /// Serves a client, whose subscriptions feed `queue`. Its messages are stored under the id `peer`.
    /// Its refused requests are logged under the name `client`.
    pub fn connection(&self, peer: PeerId, permit: Permit, queue: &Arc<SessionQueue>, client: &str) -> Connection {
        self.connect(peer, permit, Some(queue), client)
    }

    /// Serves the publishes that come from the leaf with this key. Wait for [`Self::ready`] first.
    pub fn remote_clients(&self, key: PeerId, permit: Permit) -> RemoteClients {
        RemoteClients { connection: self.connect(key, permit, None, "a leaf") }
    }

    fn connect(&self, peer: PeerId, permit: Permit, queue: Option<&Arc<SessionQueue>>, client: &str) -> Connection {
        let caller = self.streams.caller(peer, permit).for_jetstream();
        let store = StoreClient::new(caller, DEADLINE).with_patience(PATIENCE);
        let log = Log { store, catalog: Arc::clone(&self.catalog), client: client.into() };
        Connection::new(Arc::clone(&self.shared), Port::new(log, queue, Arc::clone(&self.budget)))
    }

    /// Describes all streams of the realm. `node` is this node. Cancel safe.
    pub async fn jsz(&self, node: PeerId, asked: &Jsz) -> Result<serde_json::Value, ApiError> {
        self.ready().await;
        let connection = self.connect(node, Permit::unrestricted(), None, "/jsz");
        asked.page(&self.shared, &connection.port).await
    }

    /// The stream that stores a topic, under its name for NATS clients.
    pub fn stream_for(&self, topic: &str) -> Option<String> {
        self.catalog.current().storing(topic).map(|stream| stream.alias.clone())
    }

    /// Registers the metrics.
    pub fn export(&self, readings: &Readings) {
        let (requests, errors) = (self.shared.requests.clone(), self.shared.errors.clone());
        readings.counter("jetstream_requests", "Requests to the JetStream API", move || requests.get());
        readings
            .counter("jetstream_errors", "JetStream requests and publishes that got an error", move || errors.get());
        let withheld = self.shared.withheld.clone();
        readings.counter(
            "jetstream_withheld_acks",
            "Requests that a stream has left to a subscriber or service",
            move || withheld.get(),
        );
        let staged = Arc::clone(&self.shared.staged);
        readings.gauge("jetstream_batch_bytes", "Memory of atomic batches that wait for their commit", move || {
            staged.used() as u64
        });
        let (readers, pulls) = (Arc::clone(&self.shared.consumers), Arc::clone(&self.shared.consumers));
        readings.gauge("jetstream_readers", "Ordered consumers and watches that this node holds", move || {
            readers.readers()
        });
        readings.gauge("jetstream_waiting_pulls", "Pull requests that wait for messages", move || pulls.all_waiting());
    }
}

impl Drop for JetStream {
    fn drop(&mut self) {
        self.stopped.cancel();
    }
}
