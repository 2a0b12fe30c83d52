//! Logs in NATS, MQTT and HTTP clients, and gives them their place in the client table.

use std::net::SocketAddr;
use std::sync::Arc;

use sinew_access::{Login, Origin, Permit, Refusal};
use sinew_admission::denials::Source;
use sinew_admission::tokens::Validity;
use sinew_admission::{AccessControl, Admission, origin_of_socket};
use sinew_observe::CloseReason;
use sinew_wire::{Limit, MAX_NAME, PeerId};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tracing::{debug, info};

use crate::client::context::Context;
use crate::client::table::{Client, ClientInfo, ClientSlot, Dismissal, Endpoint};

/// Passwords that are hashed at once, so that wrong logins cannot occupy every core.
static HASHING: Semaphore = Semaphore::const_new(2);

/// A client of another protocol that is logging in.
#[derive(Debug, Clone)]
pub struct NewClient {
    /// `nats`, `mqtt` or `http`.
    pub protocol: &'static str,
    /// For display: `tcp`, `tls`, `ws` or `wss`.
    pub transport: &'static str,
    /// The source address of its connection.
    pub remote: SocketAddr,
    /// The port of the listener.
    pub port: u16,
    /// Whether the connection uses TLS.
    pub encrypted: bool,
    /// The name that it gives itself; in MQTT, its client identifier. Listings show it shortened, without control
    /// characters.
    pub name: String,
}

/// Why a login failed. The failure has been counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// The access list refuses the client.
    #[error("{0}")]
    Access(Refusal),
    /// The node already has this many clients.
    #[error("limit max_clients reached: at most {0}")]
    Full(usize),
    /// The login has reached a quota.
    #[error(transparent)]
    Quota(#[from] sinew_wire::OverQuota),
    /// The node is draining.
    #[error("the node is shutting down")]
    Draining,
}

/// For a client of Sinew's own protocol.
impl From<LoginError> for sinew_wire::Refusal {
    fn from(error: LoginError) -> Self {
        match error {
            LoginError::Access(refusal) => refusal.into(),
            LoginError::Full(allowed) => Self::Limit { limit: Limit::Clients, allowed: allowed as u64 },
            LoginError::Quota(over) => over.into(),
            LoginError::Draining => Self::Draining,
        }
    }
}

/// What a session has to act on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientEvent {
    /// The permissions have changed. Check the subscriptions again.
    Permissions,
    /// The client is no longer admitted. Close its connection.
    Refused(Refusal),
    /// The node is draining. Deliver the queued messages, then close. Reported once.
    Drain,
    /// The drain has timed out. Close at once.
    Abort,
    /// Close at once, with this reason.
    Dismissed(Dismissal),
}

/// A connected client of another protocol. It counts against `max_clients`, and a drain waits until it is dropped.
#[derive(Debug)]
pub struct ClientEntry {
    context: Arc<Context>,
    slot: ClientSlot,
    generation: u64,
    draining: bool,
    close: Option<Box<(CloseReason, String)>>,
    _task: TaskTrackerToken,
}

impl ClientEntry {
    pub(crate) async fn login(context: &Arc<Context>, new: NewClient, login: Login<'_>) -> Result<Self, LoginError> {
        let (_task, metrics) = (context.tasks.token(), &context.metrics);
        let entered = context.draining.run_until_cancelled(enter(context, &new, login)).await;
        let slot = entered.unwrap_or(Err(LoginError::Draining)).inspect_err(|error| {
            debug!(protocol = new.protocol, remote = %new.remote, %error, "refused");
            metrics.handshakes_failed.inc();
        })?;
        Ok(Self::new(context, slot))
    }

    pub(crate) fn new(context: &Arc<Context>, slot: ClientSlot) -> Self {
        let task = context.tasks.token();
        context.metrics.links_opened.inc();
        context.metrics.clients.inc();
        let entry =
            Self { context: Arc::clone(context), slot, generation: 1, draining: false, close: None, _task: task };
        entry.log("client connected", None);
        entry
    }

    /// The number of the session on this node.
    pub fn session(&self) -> u64 {
        self.slot.client.session
    }

    /// The id to publish under: that of the login, or a random one.
    pub fn peer(&self) -> PeerId {
        self.slot.client.peer
    }

    /// Tells apart the connections that share a login.
    pub fn instance(&self) -> u64 {
        self.slot.client.instance
    }

    /// What the client may do.
    pub fn permit(&self) -> &Permit {
        self.slot.client.permit()
    }

    /// Keeps the permit current after the entry is dropped.
    pub fn admission(&self) -> Admission {
        self.slot.client.admission.clone()
    }

    /// A token that is cancelled at [`ClientEvent::Dismissed`].
    pub fn dismissed(&self) -> CancellationToken {
        self.slot.client.dismissed.clone()
    }

    /// Waits for the next event. Cancel safe.
    pub async fn changed(&mut self) -> ClientEvent {
        let admission = &self.slot.client.admission;
        let next_phase = if self.draining { &self.context.abort } else { &self.context.draining };
        tokio::select! {
            biased;
            () = admission.changed(self.generation) => {
                self.generation = admission.permit().generation();
                admission.refusal().map_or(ClientEvent::Permissions, ClientEvent::Refused)
            }
            () = self.slot.client.dismissed.cancelled() => {
                ClientEvent::Dismissed(self.slot.client.dismissal().unwrap_or(Dismissal::Operator))
            }
            () = next_phase.cancelled() => match std::mem::replace(&mut self.draining, true) {
                true => ClientEvent::Abort,
                false => ClientEvent::Drain,
            },
        }
    }

    /// Sets the function that adds the client's subscriptions and queue to its row in listings.
    pub fn on_listing(&self, complete: impl Fn(&mut ClientInfo) + Send + Sync + 'static) {
        *self.slot.client.listing.0.lock() = Some(Box::new(complete));
    }

    /// Sets the reason that is counted and logged when the entry is dropped.
    pub fn set_close_reason(&mut self, reason: CloseReason, text: String) {
        self.close = Some(Box::new((reason, text)));
    }

    fn log(&self, event: &str, reason: Option<&str>) {
        let Client { session, name, endpoint: Endpoint { protocol, remote, .. }, .. } = &*self.slot.client;
        // An HTTP client may log in for every request.
        if *protocol == "http" {
            debug!(session, protocol, remote, reason, "{event}");
        } else {
            info!(session, protocol, name, remote, reason, "{event}");
        }
    }
}

impl Drop for ClientEntry {
    fn drop(&mut self) {
        self.context.metrics.clients.dec();
        let (reason, text) =
            self.close.as_deref().map_or((CloseReason::Lost, "the connection ended"), |(reason, text)| (*reason, text));
        self.context.metrics.link_closed(reason).inc();
        self.log("client gone", Some(text));
    }
}

async fn enter(context: &Context, new: &NewClient, login: Login<'_>) -> Result<ClientSlot, LoginError> {
    context.streams_opened().await;
    let access = &context.config.access;
    let origin = origin_of_socket(new.remote, new.encrypted);
    let source =
        Source { protocol: new.protocol, address: new.remote.to_string(), listener: Some((new.protocol, new.port)) };
    let client_id = (new.protocol == "mqtt").then(|| new.name.clone());
    let (admission, validity) = admit(access, login, client_id, origin, source).await?;

    let peer = admission.permit().permissions().id().unwrap_or_else(|| PeerId::from_public_key(rand::random()));
    let start = new.name.char_indices().take_while(|(at, c)| at + c.len_utf8() <= MAX_NAME);
    let name = start.map(|(_, c)| c).filter(|c| !c.is_control()).collect();
    let endpoint = Endpoint { protocol: new.protocol, transport: new.transport, remote: new.remote.to_string() };
    let client = Client::new(context.clients.next_session(), peer, rand::random(), name, endpoint, admission);
    context.token_holders.watch(&client, validity);

    let seat = match new.protocol {
        "mqtt" => client.admission.connect(&new.name)?,
        _ => client.admission.connect(client.instance)?,
    };
    context.slot(client).await.map(|slot| slot.with(seat)).ok_or_else(|| {
        context.metrics.limit_refused(Limit::Clients).inc();
        LoginError::Full(context.config.max_clients)
    })
}

/// Does the slow parts of a login, for every protocol: verifying a token, or hashing a password.
pub(crate) async fn admit(
    access: &AccessControl,
    login: Login<'_>,
    client_id: Option<String>,
    origin: Origin,
    source: Source,
) -> Result<(Admission, Option<Validity>), LoginError> {
    access.invitation.started.cancelled().await;
    access.check_protection(origin).map_err(LoginError::Access)?;
    let origin = access.trusted(origin);

    let verified = match login {
        // Boxed, so that an HTTP request keeps no room for it.
        Login::Secret { secret, .. } => Box::pin(access.tokens.verify(secret)).await,
        _ => None,
    };
    let login = match &verified {
        Some(Ok(token)) => token.login(),
        Some(Err(refusal)) => Login::Rejected(*refusal),
        None => login,
    };

    let admitted = match login {
        Login::Secret { name, secret } if access.shared().load().has_password(name) => {
            let (clients, name, secret) = (Arc::clone(&access.clients), name.to_owned(), secret.to_owned());
            let permit = HASHING.acquire().await;
            let hashing = tokio::task::spawn_blocking(move || {
                let _permit = permit;
                clients.admit(&Login::Secret { name: &name, secret: &secret }, client_id.as_deref(), origin, source)
            });
            hashing.await.map_err(|_| LoginError::Draining)?
        }
        _ => access.clients.admit(&login, client_id.as_deref(), origin, source),
    };
    Ok((admitted.map_err(LoginError::Access)?, verified.and_then(Result::ok).map(|token| token.validity)))
}
