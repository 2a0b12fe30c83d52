//! Serves MQTT clients: the login, the takeover of a client identifier, and sessions that outlive their connection.

mod claims;
mod client;
mod registry;

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Buf;
use sinew_connection::End;
use sinew_core::session::Codec;
use sinew_mqtt::names::DOLLAR;
use sinew_mqtt::{Connect, MqttCodec, MqttConfig};
use sinew_observe::{Counter, Readings};
use sinew_wire::Refusal;

use self::claims::Claims;
use self::client::Client;
use self::registry::{Hold, Key, Registry, Takeover};
use crate::connection::Connection;
use crate::context::Context;
use crate::driver::drive;
use crate::listener::Accepted;
use crate::session::{ClientSession, Credentials, Hello};

/// How long the CONNACK waits for the other nodes to release the identifier, if the client has a will or a persistent
/// session.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(2);
/// Replaces [`CLAIM_TIMEOUT`] for all other clients. They leave no will or session on their previous node, so a failing
/// node should not delay their connection.
const SHORT_CLAIM_TIMEOUT: Duration = Duration::from_millis(250);
/// How long a will waits for the other nodes to say whether its client is connected there.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct MqttServer {
    context: Arc<Context>,
    config: MqttConfig,
    registry: Arc<Registry>,
    claims: OnceLock<Claims>,
    evicted: Counter,
    claims_timed_out: Counter,
}

impl MqttServer {
    pub(crate) fn new(context: &Arc<Context>, config: MqttConfig) -> Arc<Self> {
        let (registry, claims, evicted, claims_timed_out) = Default::default();
        Arc::new(Self { context: Arc::clone(context), config, registry, claims, evicted, claims_timed_out })
    }

    pub(crate) fn export(&self, readings: &Readings) {
        let (registry, evicted, late) =
            (Arc::clone(&self.registry), self.evicted.clone(), self.claims_timed_out.clone());
        readings
            .gauge("mqtt_offline_sessions", "MQTT sessions without a connection", move || registry.offline() as u64);
        readings.counter("mqtt_sessions_evicted", "Offline MQTT sessions ended at the limit", move || evicted.get());
        readings.counter("mqtt_takeover_timeouts", "MQTT clients accepted before all nodes had answered", move || {
            late.get()
        });
    }

    /// Starts exchanging claims on client identifiers with the other nodes, so that takeovers work across the realm. On
    /// a node without an MQTT listener, the exchange starts with the first MQTT client that connects over WebSocket.
    pub(crate) fn join_realm(&self) {
        self.claims();
    }

    fn claims(&self) -> &Claims {
        let Context { limits, pubsub, .. } = &*self.context;
        self.claims.get_or_init(|| Claims::start(limits.node, pubsub, Arc::clone(&self.registry)))
    }

    pub(crate) async fn serve_tcp(self: Arc<Self>, accepted: Accepted) {
        if let Some(connection) = Box::pin(accepted.into_connection(&self.context)).await {
            self.serve(connection).await;
        }
    }

    pub(crate) async fn serve(self: Arc<Self>, mut connection: Connection) {
        // The steps before and after `drive` are boxed, so that an idle session does not hold their memory.
        let (mut client, mut hold) = match Box::pin(self.connect(&mut connection)).await {
            Ok(connected) => connected,
            Err(reason) => {
                connection.log_refused("mqtt", &reason);
                return Box::pin(connection.close()).await;
            }
        };
        let Client { codec, session } = &mut *client;
        let (end, takeover) = tokio::select! {
            // Read the input first: it may hold the DISCONNECT of a client that has already reconnected.
            biased;
            end = drive(&mut connection, codec, session) => (end, None),
            takeover = hold.taken_over() => {
                codec.close(&Refusal::Replaced, &mut connection.output);
                (End::Closed(Refusal::Replaced), Some(takeover))
            }
        };
        session.ended(&end);
        // Closing a dead connection is slow, and the client's next connection must not wait for that.
        self.context.tasks.spawn(connection.close());
        Box::pin(self.disconnect(client, hold, takeover)).await;
    }

    /// Handles the CONNECT. Writes a CONNACK to the connection's output, even if the login fails.
    async fn connect(&self, connection: &mut Connection) -> Result<(Box<Client>, Hold), Refusal> {
        let from = connection.remote.address;
        let connect = self.context.handshake_step(from, read_connect(connection)).await.unwrap_or_else(Err);
        let connect = connect.inspect_err(|reason| connection.count_failed_handshake(reason))?;
        let id = match connect.client_id.as_str() {
            "" => format!("auto-{:032x}", rand::random::<u128>()),
            chosen => chosen.to_owned(),
        };
        let hello =
            Hello { protocol: "mqtt", name: id.clone(), credentials: credentials(&connect), remote: connection.remote };
        let session =
            self.log_in(hello, &connect).await.inspect_err(|reason| connect.refuse(reason, &mut connection.output))?;
        connection.end_handshake();

        let (hold, mut resumed) = self.take_over(Key::new(session.login(), &id), &connect).await;
        if let Some(foreign) = resumed.take_if(|client| !client.session.has_permissions_of(&session)) {
            foreign.finish().await;
        }
        let now = Instant::now();
        let mut client = match resumed {
            Some(mut client) => {
                client.session.attach(session);
                client
            }
            None => Box::new(Client { session, codec: MqttCodec::new(&connect, &self.config, now) }),
        };
        client.session.queue().block_reported(true);
        client.session.queue().filter_wide_patterns();
        client.session.settles = true;
        client.session.will_topic = connect.will.as_ref().map(|will| will.name.as_str().into());
        client.codec.accept(connect, &id, &mut client.session, &mut connection.output, now);
        hold.set_connected(client.session.permit());
        Ok((client, hold))
    }

    async fn log_in(&self, hello: Hello, connect: &Connect) -> Result<ClientSession, Refusal> {
        let mut session = ClientSession::open(&self.context, hello).await?;
        // A will on a topic with `$` does not fail the login, because mosquitto bridges set one under `$SYS` by default.
        // It is published only if the client may publish there.
        match connect
            .will
            .as_ref()
            .filter(|will| !will.name.starts_with(DOLLAR))
            .map(|will| session.may_publish(&will.name))
        {
            Some(Err(reason @ (Refusal::InvalidName(_) | Refusal::Denied(_)))) => {
                session.ended(&End::Refused(reason.clone()));
                Err(reason)
            }
            _ => Ok(session),
        }
    }

    /// Disconnects any other client with this key in the realm. If the new connection resumes a session that is stored
    /// on this node, returns that session.
    async fn take_over(&self, key: Key, connect: &Connect) -> (Hold, Option<Box<Client>>) {
        let (claims, (hold, released)) = (self.claims(), self.registry.hold(key.clone(), !connect.clean_start));
        let has_state = connect.will.is_some() || !connect.session_expiry.is_zero();
        let limit = if has_state { CLAIM_TIMEOUT } else { SHORT_CLAIM_TIMEOUT };
        if !connect.client_id.is_empty() && !claims.claim(&key, limit).await {
            self.claims_timed_out.inc();
        }
        match released {
            Some(released) => (hold, released.await.ok()),
            None => (hold, None),
        }
    }

    /// Whether the client of a closed connection is connected to another node.
    async fn has_moved(&self, key: &Key) -> bool {
        match self.claims().is_connected_elsewhere(key, QUERY_TIMEOUT).await {
            Some(is_connected) => is_connected,
            // The query timed out, but no other node has taken the identifier over.
            None if self.registry.is_held(key) => false,
            // A takeover has removed the identifier from `registry`, so the client has probably moved. Ask once more,
            // and assume a move if that query times out too: a wrong will could overwrite the client's retained
            // "online" status.
            None => self.claims().is_connected_elsewhere(key, QUERY_TIMEOUT * 2).await.unwrap_or(true),
        }
    }

    /// Runs from the end of the connection until the session ends or is resumed.
    async fn disconnect(&self, mut client: Box<Client>, mut hold: Hold, mut takeover: Option<Takeover>) {
        client.codec.go_offline();
        client.session.queue().block_reported(false);
        client.session.set_disconnected();
        hold.set_disconnected();
        // This node may have missed a takeover. Then the will would report a connected client as offline.
        if client.codec.will_delay().is_some() && self.has_moved(&hold.key.with_login(client.session.login())).await {
            client.codec.discard_will();
        }
        if client.codec.will_delay().is_some_and(|delay| delay.is_zero()) {
            client.publish_will().await;
        }
        if takeover.is_none() && client.is_persistent() {
            client.session.detach();
            self.evicted.inc_by(hold.go_offline(self.context.limits.max_clients).into());
            takeover = tokio::select! {
                takeover = hold.taken_over() => Some(takeover),
                _ = self.context.draining.run_until_cancelled(client.stay_offline()) => None,
            };
        }
        match takeover {
            Some(Takeover { resume: true, done }) if client.is_persistent() => _ = done.send(client),
            _ => client.finish().await,
        }
    }
}

async fn read_connect(connection: &mut Connection) -> Result<Connect, Refusal> {
    loop {
        connection.fill().await.map_err(|_| Refusal::Closed)?;
        if let Some((connect, len)) =
            Connect::read(&connection.input, &mut connection.output).map_err(|wrong| wrong.refusal)?
        {
            connection.input.advance(len);
            return Ok(connect);
        }
    }
}

fn credentials(connect: &Connect) -> Credentials {
    let password = String::from_utf8_lossy(connect.password.as_deref().unwrap_or_default()).into_owned();
    // Some clients send empty texts for the fields that they do not use.
    match connect.user.clone().filter(|user| !user.is_empty()) {
        Some(user) => Credentials::Password { user, password },
        None if password.is_empty() => Credentials::Anonymous,
        None => Credentials::Token(password),
    }
}
