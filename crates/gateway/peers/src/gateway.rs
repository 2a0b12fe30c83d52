use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_access::report::DeniedRow;
use sinew_access::{Access, Login, Name, Refusal};
use sinew_admission::denials::{Line, Source, now};
use sinew_admission::{Admission, origin_of_socket};
use sinew_link::{Incoming, Listener};
use sinew_observe::{Metrics, Pulse, TrustLoopback};
use sinew_replica::serve::{Logins, Streams};
use sinew_wire::view::ViewSource;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::accept::limiter::Queued;
use crate::accept::{self, OnLeaf};
use crate::client::config::GatewayConfig;
use crate::client::context::{Context, Services};
use crate::client::entry::{ClientEntry, LoginError, NewClient};
use crate::client::table::{ClientInfo, Dismissal};

/// Accepts links, serves clients and drains them. Clones share one gateway.
#[derive(Debug, Clone)]
pub struct Gateway(Arc<Context>);

impl Gateway {
    /// Creates a gateway without listeners. Add them with [`Gateway::serve`].
    pub fn new(config: GatewayConfig, services: Services, metrics: Metrics) -> Self {
        if let Some(streams) = &services.streams {
            let clients = Arc::clone(&config.access.clients);
            let meter_of = move |login: &Name| clients.meter_of(login);
            streams.set_logins(Logins { access: config.access.shared().clone(), meter_of: Box::new(meter_of) });
        }

        Self(Context::new(config, services, metrics))
    }

    /// Accepts peers on a listener until the gateway drains. Needs a tokio runtime.
    ///
    /// Returns the accept task and its heartbeat, for health checks. The task ends before a drain only if it panics.
    pub fn serve(&self, listener: Listener, on_leaf: OnLeaf) -> (JoinHandle<()>, Pulse) {
        let pulse = Pulse::new();
        (self.0.tasks.spawn(accept::accept(listener, Arc::clone(&self.0), on_leaf, pulse.beats())), pulse)
    }

    /// Serves a peer that has come another way than through a listener.
    pub(crate) fn serve_one(&self, incoming: Incoming, queued: Queued, on_leaf: &OnLeaf) {
        self.0.tasks.spawn(accept::serve(Box::new(incoming), queued, Arc::clone(&self.0), Arc::clone(on_leaf)));
    }

    pub(crate) fn context(&self) -> Arc<Context> {
        Arc::clone(&self.0)
    }

    /// Admits a client of another protocol, and enters it in the client table. Cancel safe.
    pub async fn login(&self, client: NewClient, login: Login<'_>) -> Result<ClientEntry, LoginError> {
        ClientEntry::login(&self.0, client, login).await
    }

    /// The access list, once the node has it. Cancel safe.
    pub async fn access(&self) -> Arc<Access> {
        let access = &self.0.config.access;
        self.0.draining.run_until_cancelled(access.invitation.started.cancelled()).await;
        access.shared().load()
    }

    /// Admits a saved MQTT session, without a place in the client table. `saved` comes from
    /// [`sinew_access::Permissions::saved_login`].
    pub fn readmit(&self, client_id: &str, saved: &[u8]) -> Result<Admission, Refusal> {
        let (login, origin) = Login::from_saved(saved).ok_or(Refusal::WrongLogin)?;
        let source = Source { protocol: "mqtt", address: "a saved session".to_owned(), listener: None };
        let access = &self.0.config.access;
        access
            .clients
            .admit_by(&login, source, |list| list.admit_saved(&login, client_id, access.trusted(origin), now()))
    }

    /// How far connections from loopback are trusted.
    pub fn trust_loopback(&self) -> TrustLoopback {
        self.0.config.access.trust_loopback
    }

    /// Whether logins are checked against an access list.
    pub fn has_access_list(&self) -> bool {
        !self.0.config.access.shared().load().is_unrestricted()
    }

    /// Whether an HTTP client on this port would be refused without a login.
    pub fn login_required(&self, remote: SocketAddr, port: u16, encrypted: bool) -> bool {
        let origin = self.0.config.access.trusted(origin_of_socket(remote, encrypted));
        self.0
            .config
            .access
            .shared()
            .load()
            .admit_on(Some(("http", port)), &Login::Anonymous, None, origin, now())
            .is_err()
    }

    /// Makes pub/sub, calls, schedules and all sessions act on the current list and permits.
    pub(crate) fn access_changed(&self) {
        self.0.pubsub.access_changed(self.0.config.access.shared());
        self.0.calls.access_changed(self.0.config.access.shared());
        self.0.streams.iter().for_each(Streams::access_changed);
        self.0.monitor.wake_all();
    }

    pub(crate) fn pubsub(&self) -> &sinew_pubsub::PubSub {
        &self.0.pubsub
    }

    /// Limits and timeouts.
    pub fn config(&self) -> &GatewayConfig {
        &self.0.config
    }

    /// The parts of the node that serve clients.
    pub fn services(&self) -> Services {
        let Context { pubsub, discovery, calls, streams, mesh, .. } = &*self.0;
        Services {
            pubsub: pubsub.clone(),
            discovery: discovery.clone(),
            calls: calls.clone(),
            streams: streams.clone(),
            mesh: mesh.clone(),
        }
    }

    /// The node's metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }

    /// A token that is cancelled when the drain starts.
    pub fn draining(&self) -> CancellationToken {
        self.0.draining.child_token()
    }

    /// Cancelled when the drain times out, or the node has ended.
    pub fn abort(&self) -> CancellationToken {
        self.0.abort.child_token()
    }

    /// The tasks that a drain waits for. They must end soon after [`Gateway::abort`].
    pub fn tasks(&self) -> TaskTracker {
        self.0.tasks.clone()
    }

    /// Clients connected now.
    pub fn client_count(&self) -> usize {
        self.0.clients.count()
    }

    /// Clients of one protocol, such as `nats`, that are connected now.
    pub fn client_count_of(&self, protocol: &str) -> usize {
        self.0.clients.count_of(protocol)
    }

    /// The connected clients, by session number.
    pub fn clients(&self) -> Vec<ClientInfo> {
        self.0.clients.list()
    }

    /// The live views of the connected clients, each with its client's session.
    pub fn views(&self) -> Vec<(u64, Arc<ViewSource>)> {
        self.0.clients.views()
    }

    /// The name that the client of a session gave itself.
    pub fn client_name(&self, session: u64) -> Option<String> {
        self.0.clients.find(session).map(|client| client.name.clone())
    }

    /// Closes the connection of a client. Returns whether the session exists.
    pub fn disconnect(&self, session: u64) -> bool {
        let Some(client) = self.0.clients.find(session) else { return false };
        client.dismiss(Dismissal::Operator);
        self.0.monitor.wake_all();
        true
    }

    /// Disconnects the clients whose tokens have ended, and returns their number.
    pub(crate) fn end_tokens(&self) -> usize {
        self.0.config.access.tokens.follow_list();
        let ended = self.0.token_holders.sweep(Instant::now());
        if ended.iter().any(|client| client.endpoint.protocol == "sinew") {
            self.0.monitor.wake_all();
        }
        ended.len()
    }

    /// What this node has refused, most recent first, each with the line of the access list that decided it.
    pub fn denials(&self) -> Vec<(DeniedRow, Option<Line>)> {
        self.0.config.access.denials.explained(&self.0.config.access.shared().load())
    }

    /// Stops accepting, and lets every session deliver its queued messages and send a goodbye. Returns how many
    /// sessions were cut off after `limit`.
    ///
    /// If the future is dropped, the sessions keep draining and none is cut off.
    pub async fn drain(&self, limit: Duration) -> usize {
        let cut = self.close_clients(limit).await;
        self.0.pubsub.stop_thinning_for_nodes();
        cut
    }

    /// Ends all sessions and tasks at once, without waiting for them. Needs no runtime.
    pub fn cancel(&self) {
        self.0.draining.cancel();
        self.0.abort.cancel();
        self.0.monitor.wake_all();
    }

    async fn close_clients(&self, limit: Duration) -> usize {
        self.0.draining.cancel();
        self.0.monitor.wake_all();
        self.0.tasks.close();
        if tokio::time::timeout(limit, self.0.tasks.wait()).await.is_ok() {
            return 0;
        }
        let cut = self.client_count();
        self.cancel();
        self.0.tasks.wait().await;
        cut
    }
}
