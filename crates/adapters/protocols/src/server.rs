//! Passes each listener's connections to the code for its protocol.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use sinew_link::{ListenAddress, Protocol};
use sinew_mqtt::MqttConfig;
use sinew_observe::{Pulse, Readings, Route};
use sinew_peers::Gateway;
use tokio::task::JoinHandle;

use crate::context::Context;
use crate::http::{Console, HttpServer};
use crate::listener::{Accepted, Listener};
use crate::mqtt::{MqttServer, SessionFileError};
use crate::nats::NatsServer;

/// The settings of a [`Server`]. Limits and timeouts are those of the [`Gateway`].
#[derive(Debug, Clone, Default)]
pub struct ServerConfig {
    /// The node's name.
    pub name: String,
    /// Where the NATS clients of other nodes can reach this one, in order of preference.
    pub advertise: Vec<ListenAddress>,
    /// The web origins and host names that HTTP accepts.
    pub origins: Vec<String>,
    /// How many other nodes this one expects. After its start, clients wait a few seconds for it to find them.
    pub expected_peers: usize,
    /// Whether the monitoring paths of NATS need no admin token.
    pub open_monitoring: bool,
    /// How long a connection waits for the store while the node may be cut off. Zero is for ever.
    pub store_timeout: Duration,
}

/// Serves the NATS, MQTT and HTTP clients of a node, until its [`Gateway`] drains. Clones share one server.
#[derive(Debug, Clone)]
pub struct Server {
    context: Arc<Context>,
    nats: Arc<NatsServer>,
    mqtt: Arc<MqttServer>,
    http: Arc<HttpServer>,
    open_monitoring: bool,
}

impl Server {
    /// Creates a server without listeners. Needs a tokio runtime.
    pub fn new(gateway: &Gateway, config: ServerConfig, mqtt: MqttConfig) -> Self {
        let context = Arc::new(Context::new(gateway, &mqtt, config.expected_peers, config.store_timeout));
        let nats = NatsServer::new(&context, config.name, &config.advertise);
        let mqtt = MqttServer::new(&context, mqtt, config.expected_peers > 0);
        let (tasks, nats_server, mqtt_server) = (context.tasks.clone(), Arc::clone(&nats), Arc::clone(&mqtt));
        let upgraded = move |protocol, connection| {
            if protocol == Protocol::Nats {
                tasks.spawn(Arc::clone(&nats_server).serve_websocket(connection));
            } else {
                tasks.spawn(Arc::clone(&mqtt_server).serve(connection));
            }
        };
        let http = HttpServer::new(&context, &config.origins, Box::new(upgraded));
        Self { context, nats, mqtt, http, open_monitoring: config.open_monitoring }
    }

    /// Restores the MQTT sessions of a data directory, and saves them there from now on. Call it before any client can
    /// publish.
    pub async fn open_sessions(&self, data_dir: PathBuf) -> Result<(), SessionFileError> {
        self.mqtt.open(data_dir).await
    }

    /// Accepts the clients of a listener. Returns the accept task and its heartbeat, for health checks.
    pub fn serve(&self, listener: Listener, console: Arc<Console>) -> (JoinHandle<()>, Pulse) {
        let (server, protocol, pulse) = (self.clone(), listener.address().protocol(), Pulse::new());
        if protocol == Protocol::Mqtt {
            self.mqtt.join_realm();
        }
        let serve = move |accepted| server.spawn(protocol, accepted, Arc::clone(&console));

        let is_http = protocol == Protocol::Http;
        let stop = if is_http { &self.http.keep_alive.closing } else { &self.context.draining };
        let expected = is_http.then(|| self.http.keep_alive.expect_connections());
        let accepting = listener.accept(Arc::clone(&self.context), stop.clone(), pulse.beats(), serve);
        let task = self.context.tasks.spawn(async move {
            accepting.await;
            drop(expected);
        });
        (task, pulse)
    }

    /// Stops accepting HTTP connections, and waits until each one that is in use has had its last response. Call it
    /// while the node still serves every request. Cancel safe.
    pub async fn finish_requests(&self) {
        self.http.keep_alive.close().await;
    }

    /// The node's JetStream, which also serves the publishes of leaves.
    pub fn jetstream(&self) -> Option<Arc<sinew_jetstream::JetStream>> {
        self.context.jetstream.clone()
    }

    /// Registers the server's metrics.
    pub fn export(&self, readings: &Readings) {
        let refused = self.context.refused_messages.clone();
        let help = "Messages of NATS and MQTT clients that were refused for their topic, size or permissions";
        readings.counter("protocol_refused", help, move || refused.get());
        let closed = self.context.store_timeouts.clone();
        let help = "NATS and MQTT connections that were closed because the node did not reach the store";
        readings.counter("protocol_store_timeouts", help, move || closed.get());
        self.context.jetstream.iter().for_each(|jetstream| jetstream.export(readings));
        self.mqtt.export(readings);
        self.http.export(readings);
    }

    /// The routes `/varz`, `/connz` and `/jsz`, for the admin server.
    pub fn admin_routes(&self) -> Vec<Route> {
        self.nats.admin_routes().into_iter().map(|route| route.open(self.open_monitoring)).collect()
    }

    fn spawn(&self, protocol: Protocol, accepted: Accepted, console: Arc<Console>) {
        let server = self.clone();
        let expected = (protocol == Protocol::Http).then(|| self.http.keep_alive.expect_request());

        // A second task, so that each session has only the size of its own protocol.
        self.context.tasks.spawn(async move {
            let Some(accepted) = accepted.identified(&server.context).await else { return };
            let tasks = &server.context.tasks;
            match protocol {
                Protocol::Nats => tasks.spawn(server.nats.serve_tcp(Box::new(accepted))),
                Protocol::Mqtt => tasks.spawn(server.mqtt.serve_tcp(Box::new(accepted))),
                Protocol::Http => tasks.spawn(server.http.serve(accepted, console, expected)),
            };
        });
    }
}
