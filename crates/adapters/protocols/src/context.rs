use std::future::pending;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_core::{Budget, Reservation};
use sinew_jetstream::JetStream;
use sinew_mqtt::MqttConfig;
use sinew_observe::{Counter, Metrics};
use sinew_peers::{Gateway, GatewayConfig, HandshakeLimiter};
use sinew_pubsub::PubSub;
use sinew_replica::Outage;
use sinew_replica::serve::Streams;
use sinew_services::calls::Calls;
use sinew_services::find::Discovery;
use sinew_wire::{Limit, Refusal};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio::time::timeout_at;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::intake::Intake;

/// How long the answer to a subscription waits for the other nodes to learn of it.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// A slow client gets this many handshake timeouts: a device on a mobile network can need many seconds.
const SLOW_TIMEOUTS: u32 = 10;

/// A client's buffer above this size is charged to the queue memory. Only a message above 1 MiB needs one.
pub(crate) const LARGE_BUFFER: usize = 3 << 19;

/// What the listeners and sessions of a node share.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) gateway: Gateway,
    pub(crate) limits: GatewayConfig,
    /// The largest payload of any protocol. Each codec applies its own limit.
    pub(crate) max_payload: usize,
    budget: Arc<Budget>,
    pub(crate) intake: Intake,
    pub(crate) pubsub: PubSub,
    /// `None` on a node without streams.
    pub(crate) jetstream: Option<Arc<JetStream>>,
    pub(crate) calls: Calls,
    pub(crate) discovery: Discovery,
    pub(crate) metrics: Metrics,
    pub(crate) refused_messages: Counter,
    outage: Option<watch::Receiver<Option<Outage>>>,
    pub(crate) store_timeout: Duration,
    pub(crate) store_timeouts: Counter,
    /// The connections that are past their first handshake timeout. It has a quarter of a listener's places, so that
    /// idle sockets leave the rest to others.
    slow: Arc<HandshakeLimiter>,
    pub(crate) started: Instant,
    /// A drain waits for these tasks.
    pub(crate) tasks: TaskTracker,
    /// Cancelled when the node has found the others, so that clients can be served.
    pub(crate) joined: CancellationToken,
    /// Cancelled when the drain starts.
    pub(crate) draining: CancellationToken,
    /// Cancelled when the drain times out.
    pub(crate) abort: CancellationToken,
}

impl Context {
    pub(crate) fn new(gateway: &Gateway, mqtt: &MqttConfig, expected_peers: usize, store_timeout: Duration) -> Self {
        let services = gateway.services();
        let jetstream =
            |streams| JetStream::new(streams, services.pubsub.clone(), Arc::clone(&mqtt.budget), gateway.draining());
        Self {
            outage: services.streams.as_ref().map(Streams::outage),
            store_timeout,
            store_timeouts: Counter::default(),
            jetstream: services.streams.map(jetstream).map(Arc::new),
            gateway: gateway.clone(),
            limits: gateway.config().clone(),
            max_payload: gateway.config().message.payload.max(mqtt.message.payload),
            budget: Arc::clone(&mqtt.budget),
            intake: Intake::new(
                Arc::clone(&mqtt.budget),
                gateway.config().idle_timeout,
                gateway.metrics().limit_refused(Limit::QueueMemory).clone(),
            ),
            pubsub: services.pubsub,
            calls: services.calls,
            discovery: services.discovery,
            refused_messages: Counter::default(),
            metrics: gateway.metrics().clone(),
            slow: HandshakeLimiter::new(gateway.config().max_pending_handshakes / 4),
            started: Instant::now(),
            tasks: gateway.tasks(),
            joined: crate::joining::join(gateway, expected_peers),
            draining: gateway.draining(),
            abort: gateway.abort(),
        }
    }

    /// Returns whether all nodes that are up have learned of this node's subscriptions and intervals in time.
    pub(crate) async fn settle(&self) -> bool {
        let Some(mesh) = self.gateway.services().mesh.filter(|mesh| mesh.peer_count() > 0) else { return true };
        let confirmed =
            async { mesh.settle_in_turn(SETTLE_TIME).await && self.pubsub.settle_intervals(SETTLE_TIME).await == 0 };
        timeout(SETTLE_TIME, confirmed).await.unwrap_or(false)
    }

    /// Whether this node cannot store messages, while others might.
    pub(crate) fn may_be_cut_off(&self) -> bool {
        let outage = self.outage.as_ref().and_then(|outage| *outage.borrow());
        outage.map_or_else(|| self.pubsub.intake().is_in_doubt(), |outage| outage.may_be_cut_off)
    }

    /// Waits until this node has had no leader for longer than an election takes, while others might have one. Cancel safe.
    pub(crate) async fn cut_off(&self) {
        let Some(mut outage) = self.outage.clone() else { return pending().await };
        loop {
            let since = outage.borrow_and_update().filter(|outage| outage.may_be_cut_off).map(|outage| outage.since);
            let changed = match since {
                // Boxed, so that an idle session keeps no room for the timer.
                Some(since) => Box::pin(timeout_at((since + Outage::GRACE).into(), outage.changed())).await,
                None => Ok(outage.changed().await),
            };
            match changed {
                Ok(Ok(())) => {}
                Ok(Err(_stopped)) => return pending().await,
                Err(_lasts) => return,
            }
        }
    }

    /// Waits until this node knows a leader, or that there is no store. Cancel safe.
    pub(crate) async fn outage_ended(&self) {
        if let Some(mut outage) = self.outage.clone()
            && outage.wait_for(Option::is_none).await.is_err()
        {
            pending::<()>().await;
        }
    }

    pub(crate) fn lacks_leader(&self) -> bool {
        self.has_outage() || self.pubsub.intake().is_in_doubt()
    }

    pub(crate) fn has_outage(&self) -> bool {
        self.outage.as_ref().is_some_and(|outage| outage.borrow().is_some())
    }

    /// Counts that a limit was reached, and returns the refusal.
    pub(crate) fn over_limit(&self, limit: Limit, allowed: usize) -> Refusal {
        self.metrics.limit_refused(limit).inc();
        Refusal::Limit { limit, allowed: allowed as u64 }
    }

    /// Charges a large buffer to the queue memory, if that leaves as much again and `1 / spare` of it to others.
    pub(crate) fn reserve_buffer(&self, bytes: usize, spare: usize) -> Result<Reservation, Refusal> {
        let limit = self.budget.limit();
        let memory = self.budget.try_reserve(bytes).filter(|_| self.budget.free() >= bytes.max(limit / spare));
        memory.ok_or_else(|| self.over_limit(Limit::QueueMemory, limit))
    }

    pub(crate) fn check_headers(&self, encoded: &[u8]) -> Result<(), Refusal> {
        let allowed = self.limits.message.headers;
        if encoded.len() > allowed { Err(self.over_limit(Limit::HeaderBytes, allowed)) } else { Ok(()) }
    }

    /// Runs a step of a handshake, until the handshake timeout or a drain.
    pub(crate) async fn handshake_step<T>(
        &self,
        from: SocketAddr,
        step: impl Future<Output = T>,
    ) -> Result<T, Refusal> {
        let limit = self.limits.handshake_timeout;
        let mut step = pin!(step);
        let in_time = async {
            if let Ok(value) = timeout(limit, &mut step).await {
                return Ok(value);
            }
            let _place = self.slow.enqueue(Some(from.ip())).ok_or(limit)?;
            timeout(limit * (SLOW_TIMEOUTS - 1), step).await.map_err(|_| limit * SLOW_TIMEOUTS)
        };
        match self.draining.run_until_cancelled(in_time).await {
            Some(Ok(value)) => Ok(value),
            Some(Err(waited)) => Err(self.over_limit(Limit::HandshakeTime, waited.as_millis() as usize)),
            None => Err(Refusal::Draining),
        }
    }
}
