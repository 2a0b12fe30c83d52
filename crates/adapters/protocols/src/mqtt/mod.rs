//! Serves MQTT clients: the login, the takeover of a client identifier, and sessions that outlive their connection and
//! their node. `docs/internals/mqtt-sessions.md` explains how.
//!
//! | files | job |
//! |---|---|
//! | `registry`, `takeover`, `claims` | one session per client identifier, on this node and in the realm |
//! | `client`, `sessions` | a session without a connection |
//! | `wills` | publishing and storing a will, unless its client is back |
//! | `withdraw` | keeping messages out of the store that their client sends again elsewhere |
//! | `saver`, `saving`, `records`, `file`, `barrier` | saving sessions |
//! | `send`, `receive` | moving them to another node |
//! | `backup`, `backups`, `compare` | recovering them when a node fails, and finding their copies when it returns |
//! | `fill` | reading from the store what they have missed |
//! | `realm`, `members`, `channel` | the other nodes |

mod backup;
mod backups;
mod barrier;
mod channel;
mod claims;
mod client;
mod compare;
mod file;
mod fill;
mod key;
mod members;
mod realm;
mod receive;
mod records;
mod registry;
mod saver;
mod saving;
mod send;
mod sessions;
mod takeover;
mod wills;
mod withdraw;

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Buf;
use futures::FutureExt;
use sinew_connection::End;
use sinew_core::session::Codec;
use sinew_mqtt::fill::publisher_id;
use sinew_mqtt::names::DOLLAR;
use sinew_mqtt::saved::{Link, Status};
use sinew_mqtt::{Connect, MqttCodec, MqttConfig, Version};
use sinew_observe::{Counter, Readings};
use sinew_pubsub::Patience;
use sinew_wire::Refusal;
use tokio_util::sync::CancellationToken;

use self::client::Client;
pub use self::file::SessionFileError;
use self::key::Key;
use self::registry::{Hold, Request};
use self::saver::Saver;
use self::saving::Saving;
use self::sessions::Sessions;
use self::takeover::take_over;
use crate::connection::Connection;
use crate::context::Context;
use crate::driver::drive;
use crate::listener::Accepted;
use crate::session::{ClientSession, Credentials, Hello};

/// How often a drain looks whether the last client has gone.
const DRAIN_POLL: Duration = Duration::from_millis(10);
/// The time in which a draining node learns whether the others are stopping with it, and cannot take its sessions.
const OTHER_DRAINS: Duration = Duration::from_millis(300);

#[derive(Debug)]
pub(crate) struct MqttServer {
    context: Arc<Context>,
    sessions: Arc<Sessions>,
    /// Whether this node expects to find others.
    has_peers: bool,
    joined: OnceLock<CancellationToken>,
    file_was_damaged: OnceLock<bool>,
}

impl MqttServer {
    pub(crate) fn new(context: &Arc<Context>, config: MqttConfig, has_peers: bool) -> Arc<Self> {
        let sessions = Sessions::new(context, config);
        if has_peers {
            sessions.records.set_shared();
        }

        context.tasks.spawn(close_at_drain(Arc::clone(&sessions)));
        Arc::new(Self {
            context: Arc::clone(context),
            sessions,
            has_peers,
            joined: OnceLock::new(),
            file_was_damaged: OnceLock::new(),
        })
    }

    /// Restores the sessions that a data directory holds, and saves all sessions there from now on.
    pub(crate) async fn open(&self, data_dir: PathBuf) -> Result<(), SessionFileError> {
        let Sessions { config, records, closed, counters, .. } = &*self.sessions;
        let (directory, budget) = (data_dir.clone(), Arc::clone(&config.budget));
        let (mut table, is_whole) = match tokio::task::spawn_blocking(move || file::read(&directory, &budget)).await {
            Ok(read) => read?,
            Err(failed) => return Err(SessionFileError { path: data_dir, source: failed.into() }),
        };
        self.file_was_damaged.get_or_init(|| !is_whole);
        records.restore_past(std::mem::take(&mut table.past));
        for (key, record) in table.iter() {
            let mut record = record.clone();
            // Other nodes may have started before this one.
            if (self.has_peers || !is_whole) && record.status.link == Link::Stopped {
                record.status.link = Link::Offline;
            }
            self.sessions.restore(&Key(key.clone()), &record);
        }
        if !records.is_empty() {
            self.join_realm();
        }
        let failures = counters.save_failures.clone();
        self.context.tasks.spawn(file::write(data_dir, Arc::clone(records), closed.clone(), failures));
        Ok(())
    }

    pub(crate) fn export(&self, readings: &Readings) {
        let (offline, backups) = (Arc::clone(&self.sessions.registry), Arc::clone(&self.sessions));
        readings.gauge("mqtt_offline_sessions", "MQTT sessions without a connection", move || offline.offline() as u64);
        let help = "MQTT sessions of other nodes that this node would recover";
        readings.gauge("mqtt_backup_sessions", help, move || backups.backups.count() as u64);

        self.sessions.filler.iter().for_each(|filler| filler.export(readings));

        let records = Arc::clone(&self.sessions.records);
        let help = "MQTT client identifiers whose last connection or end this node remembers";
        readings.gauge("mqtt_remembered_clients", help, move || records.remembered() as u64);

        let was_damaged = self.file_was_damaged.get() == Some(&true);
        let help = "1 if the file of MQTT sessions was damaged at the start";
        readings.gauge("mqtt_file_damaged", help, move || was_damaged.into());

        let export = |name, help, counter: &Counter| {
            let counter = counter.clone();
            readings.counter(name, help, move || counter.get());
        };
        let all = &self.sessions.counters;
        export("mqtt_sessions_evicted", "Offline MQTT sessions ended at the limit", &all.evicted);
        export(
            "mqtt_takeover_timeouts",
            "MQTT clients for which not all nodes answered in time",
            &all.claims_timed_out,
        );
        export("mqtt_wills_discarded", "MQTT wills that were out of date", &self.sessions.wills.discarded);
        export("mqtt_sessions_merged", "Copies of MQTT sessions merged into another", &all.merged);
        export("mqtt_sessions_moved", "MQTT sessions sent to another node", &all.moved);
        export("mqtt_sessions_recovered", "MQTT sessions continued after a failure of their node", &all.recovered);
        export("mqtt_sessions_not_restored", "Saved MQTT sessions that this node has refused", &all.not_restored);
        export("mqtt_save_failures", "Failed writes of the file of MQTT sessions", &all.save_failures);
        let help = "Times that MQTT messages of QoS 2 were sent before their sessions were known to be saved";
        export("mqtt_save_timeouts", help, &self.sessions.barrier.timeouts);
        export("mqtt_backups_refused", "Backups of other nodes' MQTT sessions that were cut off", &all.backups_refused);
    }

    /// Starts exchanging client identifiers and sessions with the other nodes. A node without an MQTT listener starts
    /// with its first session over WebSocket. The token is cancelled when clients can be served.
    pub(crate) fn join_realm(&self) -> &CancellationToken {
        self.joined.get_or_init(|| realm::join(&self.sessions))
    }

    pub(crate) async fn serve_tcp(self: Arc<Self>, accepted: Box<Accepted>) {
        if let Some(connection) = Box::pin(accepted.into_connection(&self.context)).await {
            self.serve(connection).await;
        }
    }

    pub(crate) async fn serve(self: Arc<Self>, mut connection: Box<Connection>) {
        // The steps before and after `drive` are boxed, so that an idle session does not hold their memory.
        let (mut client, mut hold) = match Box::pin(self.connect(&mut connection)).await {
            Ok(connected) => connected,
            Err(reason) => {
                connection.log_refused("mqtt", &reason);
                return Box::pin(connection.close()).await;
            }
        };
        let (end, request) = loop {
            let moved = withdraw::moved(&self.context, &self.sessions.wills, &self.sessions.members, &mut client);
            let Client { codec, session, saver, filling, .. } = &mut *client;
            let codec = &mut Saving { codec, saver, filling: filling.as_deref_mut(), barrier: &self.sessions.barrier };
            let request = tokio::select! {
                // Read the input first: it may hold the DISCONNECT of a client that has already reconnected.
                biased;
                end = drive(&mut connection, codec, session) => break (end, None),
                request = hold.requested() => request,
                () = moved => Request::Outdated,
            };

            let reason = match request {
                Request::Merge(other) => {
                    self.sessions.absorb(&mut client, other);
                    continue;
                }
                Request::Redate { date, connected_at } => {
                    self.sessions.redate(&mut client, date, connected_at);
                    continue;
                }
                // A client announces that it is online when it connects.
                Request::Outdated => {
                    Refusal::Unavailable("other nodes took the connection for lost: connect again".to_owned())
                }
                Request::Takeover(_) | Request::Move(_) => Refusal::Replaced,
            };
            codec.close(&reason, &mut connection.output);
            break (End::Closed(reason), Some(request));
        };
        client.session.ended(&end);
        // Closing a dead connection is slow, and the client's next connection must not wait for that.
        self.context.tasks.spawn(connection.close());
        Box::pin(Arc::clone(&self.sessions).disconnect(client, hold, request)).await;
    }

    /// Handles the CONNECT. Writes a CONNACK to the connection's output, even if the login fails.
    async fn connect(&self, connection: &mut Connection) -> Result<(Box<Client>, Hold), Refusal> {
        let from = connection.remote.address;
        let connect = self.context.handshake_step(from, read_connect(connection)).await.unwrap_or_else(Err);
        let mut connect = connect.inspect_err(|reason| connection.count_failed_handshake(reason))?;
        let id = match connect.client_id.as_str() {
            "" => format!("auto-{:032x}", rand::random::<u128>()),
            chosen => chosen.to_owned(),
        };
        let credentials = connection.certified.take().map_or_else(|| credentials(&connect), Credentials::Certificate);
        let hello = Hello { protocol: "mqtt", name: id.clone(), credentials, remote: connection.remote };
        let mut session = self
            .log_in(hello, &mut connect)
            .await
            .inspect_err(|reason| connect.refuse(reason, &mut connection.output))?;
        connection.end_handshake();

        self.context.draining.run_until_cancelled(self.join_realm().cancelled()).await;
        let may_be_late = (connect.will.is_some() || !connect.clean_start) && self.sessions.members.count() > 0;
        let is_abandoned = || may_be_late && has_given_up(connection);
        let taken = take_over(&self.sessions, Key::new(session.login(), &id), &connect, is_abandoned).await;
        let (hold, mut resumed) = taken.inspect_err(|reason| connect.refuse(reason, &mut connection.output))?;
        if let Some(foreign) = resumed.take_if(|client| !client.session.has_permissions_of(&session)) {
            self.sessions.finish(foreign, None).await;
        }
        if resumed.is_none() && !connect.session_expiry.is_zero() {
            session.keep().inspect_err(|reason| connect.refuse(reason, &mut connection.output))?;
        }

        let now = Instant::now();
        let mut client = match resumed {
            Some(mut client) => {
                client.session.attach(session);
                client.saver.set_key(&hold.key);
                client
            }
            None => {
                let saver = Saver::new(&self.sessions.records, hold.key.clone(), Status::default());
                Client::new(session, MqttCodec::new(&connect, &self.sessions.config, now), saver)
            }
        };
        client.session.queue().block_reported(true);
        client.session.queue().filter_wide_patterns();
        // MQTT 3 has no reply addresses.
        client.session.set_watcher(connect.version == Version::V3);
        client.session.settles = true;
        client.session.set_patience(if connect.version == Version::V5 { Patience::Answer } else { Patience::Room });
        client.session.outlives_drain = !connect.session_expiry.is_zero();
        client.session.keep_denied(!connect.session_expiry.is_zero());
        client.session.will_topic = connect.will.as_ref().map(|will| will.name.as_str().into());
        if !connect.session_expiry.is_zero() {
            client.start_filling(self.sessions.filler.as_ref());
            client.codec.track(self.sessions.records.process());
        }

        self.sessions.note_connection(&mut client, &connect);
        client.tend(now);
        client.codec.accept(connect, &id, &mut client.session, &mut connection.output, now);
        if client.codec.needs_saving() {
            client.saver.status.login = client.session.saved_login();
        }
        client.set_link(Link::Connected);
        hold.set_connected(&client);
        Ok((client, hold))
    }

    async fn log_in(&self, hello: Hello, connect: &mut Connect) -> Result<ClientSession, Refusal> {
        let lasting_id = (!connect.session_expiry.is_zero()).then(|| publisher_id(&hello.name));
        let mut session = ClientSession::open_as(&self.context, hello, lasting_id).await?;
        // A will on a topic with `$` does not fail the login, because mosquitto bridges set one under `$SYS` by default.
        // It is published only if the client may publish there.
        match connect
            .will
            .as_ref()
            .filter(|will| !will.name.starts_with(DOLLAR))
            .map(|will| session.may_publish(&will.name))
        {
            // The devices of an imported broker were admitted with such a will. The denial has been recorded.
            Some(Err(Refusal::Denied(_))) if session.permit().permissions().is_explicit() => {
                connect.will = None;
                Ok(session)
            }
            Some(Err(reason @ (Refusal::InvalidName(_) | Refusal::Denied(_)))) => {
                session.ended(&End::Refused(reason.clone()));
                Err(reason)
            }
            _ => Ok(session),
        }
    }
}

/// Offline sessions store messages until the node's last client has gone. Then their records are written.
async fn close_at_drain(sessions: Arc<Sessions>) {
    let Sessions { context, records, members, wills, leaving, quiet, closed, .. } = &*sessions;
    context.draining.cancelled().await;
    if members.count() > 0 && !records.writers.is_empty() {
        context.abort.run_until_cancelled(tokio::time::sleep(OTHER_DRAINS)).await;
    }
    leaving.cancel();
    while context.gateway.client_count() > 0 && !context.abort.is_cancelled() {
        tokio::time::sleep(DRAIN_POLL).await;
    }
    quiet.cancel();
    records.writers.close();
    records.writers.wait().await;
    wills.record_if_sessions_stay();
    closed.cancel();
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

/// Whether the client has closed the connection after its CONNECT. If this node was slow, the client is connected to
/// another by now, and must not be taken over by its own earlier attempt.
fn has_given_up(connection: &mut Connection) -> bool {
    connection.input.is_empty() && matches!(connection.fill().now_or_never(), Some(Err(_)))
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
