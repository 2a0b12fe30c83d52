use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt;
use sinew_link::{Address, AddressError, Dialer, Identity, LinkConfig};
use sinew_wire::{Features, FrameLimits, Hello, MAX_LARGE_PAYLOAD, MAX_PAYLOAD, PROTOCOL_VERSION, Role};
use tokio_util::sync::CancellationToken;

use crate::access::Trust;
use crate::client::Client;
use crate::config::{Config, DEFAULT_MAX_CALLS, DEFAULT_MAX_IN_FLIGHT, Reconnect, StrandedCount};
use crate::defaults::{Defaults, Variables};
use crate::dial::Connector;
use crate::error::calls::{AppError, CallError};
use crate::error::messages::ConnectError;
use crate::hooks::{Done, Hooks, Incoming, NextCall, NextHandler, Outgoing};
use crate::login::{Credentials, Login};
use crate::own_host::this_host;
use crate::reconnect::connect_and_spawn;
use crate::search::{Servers, parse_servers};

/// Configures a [`Client`]: servers, identity, timeouts and limits.
///
/// ```no_run
/// # async fn example() -> Result<(), sinew_client::ConnectError> {
/// use std::time::Duration;
///
/// let client = sinew_client::Client::builder()
///     .servers(["quic://node-a:4400", "quic://node-b:4400"])
///     .name("thermostat 7")
///     .connect_timeout(Duration::from_secs(2))
///     .connect()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "does nothing until connected"]
pub struct Builder {
    /// `None` until the program names any, even an empty list.
    servers: Option<Result<Vec<Address>, AddressError>>,
    reads_environment: bool,
    discovers_servers: bool,
    features: Features,
    realm: Option<String>,
    name: String,
    identity: Option<Identity>,
    dialer: Option<Dialer>,
    credentials: Credentials,
    config: Config,
}

impl Client {
    /// Returns a builder, for settings other than the defaults of [`connect`](crate::connect).
    pub fn builder() -> Builder {
        Builder {
            servers: None,
            reads_environment: true,
            discovers_servers: true,
            features: Features::OURS.with(Features::LARGE_PARTS),
            realm: None,
            name: process_name(),
            identity: None,
            dialer: None,
            credentials: Credentials::default(),
            config: Config {
                login: None,
                login_id: Arc::default(),
                hooks: Hooks::default(),
                compression: false,
                connect_timeout: Duration::from_secs(5),
                close_timeout: Duration::from_secs(5),
                close_store_timeout: None,
                stream_timeout: Duration::from_secs(10),
                reads_count_silence: true,
                reconnect: Reconnect::default(),
                node_ended: CancellationToken::new(),
                stranded: None,
                retry_first: false,
                max_in_flight: DEFAULT_MAX_IN_FLIGHT,
                max_calls: DEFAULT_MAX_CALLS,
                max_call_bytes: 64 << 20,
                call_deadline: Duration::from_secs(10),
                frame_limits: FrameLimits::default(),
                max_payload: MAX_LARGE_PAYLOAD,
            },
        }
    }
}

impl Builder {
    /// Receives [arrays](crate::arrays) as they were sent. Without this, the node converts them to JSON lists, which
    /// is slow and fails for NaN and infinity. Sending needs no option.
    ///
    /// The `body` or `payload` of a value with arrays is then not JSON. Read it with a typed method, with `json`, or
    /// with [`arrays::parse`](crate::arrays::parse).
    pub const fn arrays(mut self) -> Self {
        self.features = self.features.with(Features::ARRAYS);
        self
    }

    /// Tells the node that this client answers no request that its subscriptions get.
    #[doc(hidden)]
    pub const fn watcher(mut self) -> Self {
        self.features = self.features.with(Features::WATCHER);
        self
    }

    /// For `Node::client`. The client connects only to `address`, and closes when `ended` has been cancelled and its
    /// connection is lost. Closing it fails unless `stranded` returns 0.
    #[doc(hidden)]
    pub fn embedded_node(
        mut self,
        address: Option<Address>,
        ended: CancellationToken,
        stranded: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Self {
        self.servers = Some(Ok(Vec::from_iter(address)));
        self.config.stranded = Some(StrandedCount(Arc::new(stranded)));
        self.config.node_ended = ended;
        self
    }

    /// Adds a server: `quic://host:port`, `tls://host:port`, `wss://host/path`, `unix:///path`, or `memory://name` for a
    /// node in the same process; or several, separated by commas. `host:port` means QUIC, and TLS if that gets no
    /// answer.
    ///
    /// Servers are tried in the order they were added. If one does not answer within half a second, the next is dialled
    /// too. After a lost connection the client starts with the next server.
    ///
    /// Without a server, the first of these applies:
    /// 1. the servers of the [identity](Builder::identity), and [the node on this host](Builder::discover_servers);
    /// 2. the variable `SINEW_SERVER`, the context saved by `sinew context`, or the servers of `SINEW_IDENTITY`. The
    ///    variables and the context also supply the realm and the identity, unless the builder has them;
    /// 3. the node on this host: on port 4400, over TLS or else QUIC.
    ///
    /// On Linux, the client reaches the node on this host, and a `host:port` on loopback, through a Unix socket if it can.
    /// That is faster, and gives the same permissions as the port.
    pub fn server(self, address: impl AsRef<str>) -> Self {
        self.servers([address])
    }

    /// Calls [`Builder::server`] for each address.
    pub fn servers(mut self, addresses: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.servers = Some(self.servers.unwrap_or(Ok(Vec::new())).and_then(|mut servers| {
            for address in addresses {
                servers.extend(parse_servers(address.as_ref())?);
            }
            Ok(servers)
        }));
        self
    }

    /// Whether the client may move to other nodes of the realm when all its servers have failed. On by default, so that
    /// a running client survives the replacement of every machine.
    ///
    /// The client learns these addresses from its node, and keeps them only in memory. It needs an
    /// [identity](Builder::identity) from `sinew grant` or a [pin](Builder::pin), by which it verifies the other nodes. It
    /// never moves after it has connected through a Unix socket or `wss://`, or to the node on this host by default.
    ///
    /// If the servers come only from an identity file, a node on port 4400 of this host also counts as discovered, once
    /// it has proven the same realm. The client prefers that node while the node is in contact with its realm, and
    /// otherwise tries it after the file's servers have failed.
    #[doc(alias = "ignore_discovered_servers")]
    pub const fn discover_servers(mut self, on: bool) -> Self {
        self.discovers_servers = on;
        self
    }

    /// Makes a client without a [server](Builder::server) ignore the `SINEW_` variables and the saved context.
    pub const fn ignore_environment(mut self) -> Self {
        self.reads_environment = false;
        self
    }

    /// The realm to join. Default: the realm of the [identity](Builder::identity), or `default`.
    pub fn realm(mut self, realm: impl Into<String>) -> Self {
        self.realm = Some(realm.into());
        self
    }

    /// The name shown in lists of clients, up to 128 bytes. Default: the program's name and process id, such as
    /// `billing[4711]`.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// The client's key pair. Default: a new identity for each client.
    ///
    /// An identity from `sinew grant` also supplies the realm and, if none were added, the servers. The client then
    /// connects only to nodes that prove that they belong to that realm.
    pub fn identity(mut self, identity: Identity) -> Self {
        self.identity = Some(identity);
        self
    }

    /// Connects only to nodes that match the pin: the output of `sinew realm pin`, which also supplies the realm's
    /// name, or the keys of nodes, separated by commas.
    ///
    /// A password or token needs a pin, or an [identity](Builder::identity) from `sinew grant`. It is sent only after
    /// the node has passed this check.
    pub fn pin(mut self, pin: impl Into<String>) -> Self {
        self.credentials.pin = Some(pin.into());
        self
    }

    /// Logs in as a user of the access list, instead of by the client's key. Needs a [pin](Builder::pin).
    pub fn password(mut self, user: impl Into<String>, password: impl Into<String>) -> Self {
        self.credentials.login = Some(Login::fixed(Some(user.into()), password.into()));
        self
    }

    /// Logs in with a token from `sinew grant --secret` or from an identity provider. Needs a [pin](Builder::pin).
    ///
    /// The connection ends when the token expires. To go on with a new one, use [`Builder::token_with`].
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.credentials.login = Some(Login::fixed(None, token.into()));
        self
    }

    /// Asks `source` for a [token](Builder::token) before each attempt to connect. If it fails, or takes longer than
    /// the [connect timeout](Builder::connect_timeout), that attempt fails with [`ConnectError::NoToken`].
    ///
    /// It also asks whenever half of the token's remaining time has passed, and renews it on the open connection. The
    /// new token must be of the same login, and its permissions apply from then on.
    pub fn token_with<F, E>(mut self, source: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, E>> + Send + 'static,
        E: Display + 'static,
    {
        let login = Login::new(None, Box::new(move || Box::pin(source().map_err(|error| error.to_string()))));
        self.credentials.login = Some(login);
        self
    }

    /// Reads the [token](Builder::token) from a file as often as [`Builder::token_with`] asks, so another program
    /// can renew it.
    pub fn token_file(self, path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        self.token_with(move || {
            let path = path.clone();
            async move { tokio::fs::read_to_string(&path).await.map_err(|error| format!("{}: {error}", path.display())) }
        })
    }

    /// Shares another client's identity and, over QUIC, its UDP socket. A socket's buffers take megabytes, so this
    /// saves memory in a process with hundreds of clients.
    ///
    /// Overrides [`Builder::identity`]. The [`Builder::connect_timeout`] of `other` also limits this client's
    /// handshakes, and its pin and its password or token apply unless this builder has its own.
    pub fn beside(mut self, other: &Client) -> Self {
        self.dialer = Some(other.dialer().clone());
        self.credentials.pin = self.credentials.pin.or_else(|| other.credentials().pin.clone());
        self.credentials.login = self.credentials.login.or_else(|| other.credentials().login.clone());
        self
    }

    /// Compresses runs over 1 KiB with lz4 if that makes them smaller. This helps on slow networks and costs CPU at
    /// both ends. Off by default; compressed incoming runs are always accepted.
    pub const fn compression(mut self, on: bool) -> Self {
        self.config.compression = on;
        self
    }

    /// The time allowed for each server: dialling, authentication and the node's welcome. A far server that has
    /// answered the dial gets at least six round trips. The lookup of a host name comes on top, and may take up to 15 s.
    /// Default 5 s.
    pub const fn connect_timeout(mut self, limit: Duration) -> Self {
        self.config.connect_timeout = limit;
        self
    }

    /// How long [`Client::close`] waits for the node. The same limit applies to stopping a subscription and to
    /// withdrawing a service. Default 5 s.
    pub const fn close_timeout(mut self, limit: Duration) -> Self {
        self.config.close_timeout = limit;
        self
    }

    /// How long a request to a stream, a bucket or a queue is repeated before it fails.
    ///
    /// The default is 10 s, and a read then goes on for as long as its response keeps arriving over a slow link. A limit
    /// that you set is for the whole request.
    pub const fn stream_timeout(mut self, limit: Duration) -> Self {
        self.config.reads_count_silence = false;
        self.config.stream_timeout = limit;
        self
    }

    /// Changes the default of [`Builder::stream_timeout`], for the `sinew` command. [`Client::close`] waits no longer
    /// for the store either.
    #[doc(hidden)]
    pub const fn default_stream_timeout(mut self, limit: Duration) -> Self {
        self.config.stream_timeout = limit;
        self.config.close_store_timeout = Some(limit);
        self
    }

    /// How to reconnect after a lost connection. The first connection is retried only with [`Builder::retry_first`].
    pub const fn reconnect(mut self, reconnect: Reconnect) -> Self {
        self.config.reconnect = reconnect;
        self
    }

    /// Makes [`Builder::connect`] wait for a node that is not up yet. It retries with the delays and the attempt limit
    /// of [`Builder::reconnect`], and logs each failure as a warning. A [permanent error](ConnectError::is_final) still
    /// fails immediately.
    #[doc(alias = "retry_on_initial_connect")]
    pub const fn retry_first(mut self) -> Self {
        self.config.retry_first = true;
        self
    }

    /// The maximum number of publishes that await a result. Further ones wait, and the node may set a lower limit. At
    /// least 1; default 4,096, which is half of a node's default.
    pub const fn max_in_flight(mut self, publishes: usize) -> Self {
        self.config.max_in_flight = if publishes == 0 { 1 } else { publishes };
        self
    }

    /// The maximum number of open calls. Further calls wait until their deadlines. At least 1; default 256, which is also
    /// a node's default. If the node's limit is lower, that limit applies and the client logs a warning.
    ///
    /// Streams are counted apart, and 16 times as many may be open.
    pub const fn max_calls(mut self, calls: usize) -> Self {
        self.config.max_calls = if calls == 0 { 1 } else { calls };
        self
    }

    /// The largest argument, result or stream item to send or accept, in bytes. Default 64 MiB.
    pub const fn max_call_bytes(mut self, bytes: usize) -> Self {
        self.config.max_call_bytes = bytes;
        self
    }

    /// The deadline of calls that do not [set their own](crate::CallBuilder::deadline). Default 10 s.
    pub const fn call_deadline(mut self, deadline: Duration) -> Self {
        self.config.call_deadline = deadline;
        self
    }

    /// The largest payload to publish, in bytes. By default it is what the node allows: 1 MiB, or up to 64 MiB.
    ///
    /// With 1 MiB or less it is also the largest payload to receive, and the node reports those above 1 MiB as missed.
    pub const fn max_message_bytes(mut self, bytes: usize) -> Self {
        self.config.max_payload = bytes;
        self
    }

    /// Tries each server once, and connects to the first that accepts the client. Must be called in a tokio runtime
    /// with time and I/O enabled.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// The list of servers is empty; an address, the context, the realm or the name is invalid; or all servers failed.
    /// Of several failures the most informative is returned, such as a node's limit in preference to a failed link.
    pub async fn connect(mut self) -> Result<Client, ConnectError> {
        let mut servers = self.choose_servers()?;
        let Self { realm, name, identity, dialer, credentials, mut config, features, discovers_servers, .. } = self;
        let profile = dialer.as_ref().map(Dialer::identity).or(identity.as_ref()).and_then(Identity::profile);
        let trust = Trust::new(profile, &credentials)?;
        if discovers_servers && trust.verifies_nodes() && config.reconnect.max_attempts != Some(0) {
            servers.allow_discovery();
        }

        let realm = realm.unwrap_or_else(|| trust.realm.as_ref().map_or("default", |realm| &realm.name).to_owned());
        let takes_large = config.max_payload > MAX_PAYLOAD;
        let features = if takes_large { features } else { features.without(Features::LARGE_PAYLOADS) };
        let hello = Hello {
            version: PROTOCOL_VERSION,
            role: Role::Client,
            realm,
            instance: rand::random(),
            name,
            features: match (&credentials.login, &trust.realm) {
                (Some(_), _) => features.with(Features::CERTIFICATE).with(Features::LOGIN),
                (None, Some(_)) => features.with(Features::CERTIFICATE),
                (None, None) => features,
            },
        };
        hello.validate().map_err(ConnectError::Options)?;
        config.login.clone_from(&credentials.login);
        // A builder that was cloned must not share it.
        config.login_id = Arc::default();
        config.frame_limits = FrameLimits::for_payload(config.max_received());
        let link = LinkConfig {
            frame_limits: config.frame_limits,
            handshake_timeout: config.connect_timeout,
            ..LinkConfig::default()
        };
        let dialer = dialer.unwrap_or_else(|| Dialer::new(identity.unwrap_or_else(Identity::generate), link));
        let login = credentials.login.clone();
        let (login_id, limit) = (config.login_id.clone(), config.connect_timeout);
        let local = servers.with_local_socket();
        let connector = Connector { dialer: dialer.clone(), hello, trust, login, login_id, local, limit };
        let shared = connect_and_spawn(servers, connector, config).await?;
        Ok(Client::new(shared, dialer, credentials))
    }

    /// Runs `hook` around the handler of every call that this client serves, and of every job of its
    /// [runners](crate::streams::Runner). Use it for logging, authorisation or an error tracker.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), sinew_client::ConnectError> {
    /// use sinew_client::{AppError, Client};
    ///
    /// let builder = Client::builder().wrap_handlers(async |incoming, next| {
    ///     if incoming.name.starts_with("admin.") && incoming.login.as_deref() != Some("ops") {
    ///         return Err(AppError::new(403, "only for ops"));
    ///     }
    ///     next.run().await.inspect_err(|error| eprintln!("{} has failed: {error}", incoming.name))
    /// });
    /// let client = builder.connect().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The hook's error is the call's or job's. Like the handler, the hook is dropped when its call or job ends early.
    /// A second hook runs inside the first.
    #[doc(alias = "middleware", alias = "layer", alias = "interceptor")]
    pub fn wrap_handlers<F>(mut self, hook: impl Fn(Incoming, NextHandler) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Done, AppError>> + Send + 'static,
    {
        self.config.hooks.add_for_handlers(Arc::new(move |incoming, next| Box::pin(hook(incoming, next))));
        self
    }

    /// Runs `hook` around every call that this client makes. The time in the hook counts towards the call's deadline.
    /// A second hook runs inside the first.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), sinew_client::ConnectError> {
    /// let builder = sinew_client::Client::builder();
    /// let client = builder.wrap_calls(async |call, next| next.run(call.header("tenant", "acme")?).await).connect().await?;
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "middleware", alias = "layer", alias = "interceptor")]
    pub fn wrap_calls<F>(mut self, hook: impl Fn(Outgoing, NextCall) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Done, CallError>> + Send + 'static,
    {
        self.config.hooks.add_for_calls(Arc::new(move |call, next| Box::pin(hook(call, next))));
        self
    }

    /// If the environment chooses the servers, it also fills in the realm and the identity.
    fn choose_servers(&mut self) -> Result<Servers, ConnectError> {
        let is_named = self.servers.is_some();
        let mut servers = self.servers.take().transpose()?.unwrap_or_default();
        if !is_named && self.reads_environment && self.servers_of_identity().is_empty() {
            let defaults = Defaults::read(Variables::OF_PROCESS)?;
            servers = defaults.servers;
            self.realm = self.realm.take().or(defaults.realm);
            if let (None, None, Some(path)) = (&self.identity, &self.dialer, defaults.identity) {
                self.identity = Some(Identity::load(&path).map_err(|error| ConnectError::Identity(error.to_string()))?);
            }
        }
        if servers.is_empty() && !self.servers_of_identity().is_empty() {
            return Servers::of_identity(self.servers_of_identity().to_vec(), self.discovers_servers);
        }
        if servers.is_empty() && !is_named {
            return Servers::of_one_node(this_host());
        }
        Servers::new(servers)
    }

    fn servers_of_identity(&self) -> &[Address] {
        let identity = self.dialer.as_ref().map(Dialer::identity).or(self.identity.as_ref());
        identity.and_then(Identity::profile).map_or(&[], |profile| &profile.servers)
    }
}

debug_fields!(Builder, servers, realm);

/// The default name of a client: `program[pid]`.
fn process_name() -> String {
    name_for(Path::new(&std::env::args_os().next().unwrap_or_default()), std::process::id())
}

/// Shortens and cleans the program's name, so that the hello is valid whatever the file is called.
fn name_for(program: &Path, pid: u32) -> String {
    let pid = format!("[{pid}]");
    let mut name = program.file_name().unwrap_or_default().to_string_lossy().replace(char::is_control, "?");
    while name.len() + pid.len() > sinew_wire::MAX_NAME {
        name.pop();
    }
    name + &pid
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_program_gets_a_valid_name() {
        assert_eq!(name_for(Path::new("/opt/shop/billing"), 4711), "billing[4711]");
        for program in ["", "a\nb", &"ä".repeat(200)] {
            let name = name_for(Path::new(program), 123);
            assert!(sinew_wire::check_name(&name).is_ok() && name.ends_with("[123]"), "{name}");
        }
    }
}
