//! Serves a NATS client: `INFO`, TLS, the login, and then the codec.

mod events;
mod monitor;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::BytesMut;
use sinew_connection::End;
use sinew_link::ListenAddress;
use sinew_nats::{Connect, Info, NatsCodec, Traffic, write_goodbye};
use sinew_observe::Route;
use sinew_wire::Refusal;
use tokio::io::AsyncWriteExt;

use self::events::{Client, Events};
use self::monitor::{Monitor, Monitored};
use crate::connect_urls::{ConnectUrls, usable_by};
use crate::connection::{Connection, Remote};
use crate::context::Context;
use crate::driver::drive;
use crate::listener::Accepted;
use crate::session::{ClientSession, Credentials, Hello};

#[derive(Debug)]
pub(crate) struct NatsServer {
    context: Arc<Context>,
    node_name: Arc<str>,
    urls: Arc<ConnectUrls>,
    connections: AtomicU64,
    monitor: Arc<Monitor>,
    events: Events,
}

impl NatsServer {
    pub(crate) fn new(context: &Arc<Context>, node_name: String, named: &[ListenAddress]) -> Arc<Self> {
        let urls = ConnectUrls::start(context, named);
        let monitor = Monitor::new(Arc::clone(context), node_name.clone());
        let events = Events::new(context, node_name.clone());
        Arc::new(Self {
            context: Arc::clone(context),
            node_name: node_name.into(),
            urls,
            connections: AtomicU64::new(0),
            monitor,
            events,
        })
    }

    pub(crate) fn admin_routes(&self) -> Vec<Route> {
        self.monitor.routes()
    }

    /// Over TCP the `INFO` goes out in plain text, and TLS starts after it.
    pub(crate) async fn serve_tcp(self: Arc<Self>, mut accepted: Box<Accepted>) {
        let mut info = self.info(&accepted.remote);
        info.tls_required = accepted.tls.is_some();
        info.tls_verify = accepted.tls.as_ref().is_some_and(|tls| tls.verifies_clients);
        let mut line = BytesMut::new();
        info.write(&mut line);
        // If the write fails, so does the next read.
        let _ = self.context.handshake_step(accepted.remote.address, accepted.stream.write_all(&line)).await;
        drop(line);
        if let Some(connection) = Box::pin(accepted.into_connection(&self.context)).await {
            self.serve(connection, info).await;
        }
    }

    pub(crate) async fn serve_websocket(self: Arc<Self>, mut connection: Box<Connection>) {
        let info = self.info(&connection.remote);
        info.write(&mut connection.output);
        self.serve(connection, info).await;
    }

    fn info(&self, remote: &Remote) -> Info {
        let Context { gateway, limits, .. } = &*self.context;
        let number = self.connections.fetch_add(1, Ordering::Relaxed) + 1;
        // Also where a login is optional: without `auth_required`, nats.py keeps its login to itself.
        let has_logins = gateway.has_access_list();
        Info {
            server_id: limits.node.to_string(),
            server_name: self.node_name.to_string(),
            auth_required: has_logins,
            // Also without logins: nats.go with an nkey refuses a server that sends none.
            nonce: format!("{:032x}", rand::random::<u128>()),
            connect_urls: usable_by(remote, &self.urls.watch().borrow()),
            ..Info::new(number, remote.local, remote.address.ip(), limits.message.payload)
        }
    }

    async fn serve(&self, mut connection: Box<Connection>, info: Info) {
        // The steps before and after `run` are boxed, so that an idle session does not hold their memory.
        match Box::pin(self.log_in(&mut connection, &info)).await {
            Ok((mut session, client)) => {
                self.events.connected(&client);
                let (end, traffic) = self.run(&mut connection, info, &mut session).await;
                self.events.disconnected(&client, traffic, &end);
                let is_sent_away = matches!(end, End::Closed(Refusal::Unavailable(_)));
                // NATS has no goodbye, so the end of the stream is the orderly way to leave.
                session.ended(&if matches!(end, End::Eof) { End::Goodbye(Refusal::Closed) } else { end });
                if is_sent_away {
                    // The session lasts until its messages are stored, and the client must not wait for that.
                    self.context.tasks.spawn(connection.close());
                    return Box::pin(session.finish()).await;
                }
                Box::pin(session.finish()).await;
            }
            Err(reason) => connection.log_refused("nats", &reason),
        }
        Box::pin(connection.close()).await;
    }

    /// After a failure, the connection's output holds the error for the client.
    async fn log_in(
        &self,
        connection: &mut Connection,
        info: &Info,
    ) -> Result<(Box<ClientSession>, Box<Client>), Refusal> {
        let from = connection.remote.address;
        let connect = self.context.handshake_step(from, read_connect(connection)).await.unwrap_or_else(|reason| {
            if info.auth_required {
                write_goodbye(&reason, &mut connection.output);
            }
            Err(reason)
        });
        let connect = connect.inspect_err(|reason| connection.count_failed_handshake(reason))?;
        let (name, no_responders) = (connect.name.clone().unwrap_or_default(), connect.wants_no_responders());
        let mut client = Client::new(info.client_id, &connect, &connection.remote);
        let credentials =
            connection.certified.take().map_or_else(|| credentials(connect, &info.nonce), Credentials::Certificate);
        let hello = Hello { protocol: "nats", name, credentials, remote: connection.remote };
        let opened = ClientSession::open(&self.context, hello).await;
        let mut session = opened.inspect_err(|reason| write_goodbye(reason, &mut connection.output))?;
        session.requests().report_no_responders = no_responders;
        session.settles = true;
        session.answer_traces(Arc::clone(&self.node_name), info.client_id);
        session.serve_jetstream(from).await;
        if let Some(login) = session.login_name() {
            client.user = login;
        }
        Ok((Box::new(session), client))
    }

    async fn run(&self, connection: &mut Connection, info: Info, session: &mut ClientSession) -> (End, Traffic) {
        let (cid, address) = (info.client_id, connection.remote.address);
        let own_urls = usable_by(&connection.remote, &self.urls.own);
        let (mut codec, mut urls) = (NatsCodec::new(info, own_urls, Instant::now()), self.urls.watch());
        let _registration = session.number().map(|number| {
            self.monitor
                .register(number, Monitored { cid, address, meter: codec.meter(), patterns: session.patterns() })
        });
        loop {
            codec.set_connect_urls(usable_by(&connection.remote, &urls.borrow_and_update()));
            tokio::select! {
                biased;
                end = drive(connection, &mut codec, session) => return (end, codec.meter().read()),
                Ok(()) = urls.changed() => {}
            }
        }
    }
}

async fn read_connect(connection: &mut Connection) -> Result<Connect, Refusal> {
    connection.flush().await.map_err(|_| Refusal::Closed)?;
    loop {
        connection.fill().await.map_err(|_| Refusal::Closed)?;
        if let Some(connect) = Connect::peek(&connection.input).map_err(|wrong| wrong.report(&mut connection.output))? {
            return Ok(connect);
        }
    }
}

fn credentials(connect: Connect, nonce: &str) -> Credentials {
    // Some clients send empty texts for the fields that they do not use.
    let given = |text: Option<String>| text.filter(|text| !text.is_empty());
    match (given(connect.nkey), given(connect.user), given(connect.auth_token)) {
        (Some(nkey), ..) => {
            Credentials::Nkey { nkey, nonce: nonce.to_owned(), signature: connect.sig.unwrap_or_default() }
        }
        (_, Some(user), _) => Credentials::Password { user, password: connect.pass.unwrap_or_default() },
        (.., Some(token)) => Credentials::Token(token),
        _ => Credentials::Anonymous,
    }
}
