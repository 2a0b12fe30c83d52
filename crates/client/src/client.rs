use std::fmt;
use std::sync::Arc;

use sinew_link::Dialer;
use sinew_wire::PeerId;
use tokio::sync::broadcast;

use crate::events::{Connection, Events};
use crate::login::Credentials;
use crate::state::Shared;

/// A connection to the mesh that reconnects automatically. Cheap to clone; all clones share the connection.
///
/// It stays connected until [`Client::close`], or until its last clone, publisher and subscription are dropped. After a
/// drop it still sends queued messages, for at most [`Builder::close_timeout`](crate::Builder::close_timeout). Only
/// `close` reports whether they arrived.
///
/// Call `close` before the process exits. When the runtime shuts down, unsent messages are lost and the node may get no
/// goodbye.
#[derive(Clone)]
pub struct Client(Arc<Handle>);

/// Closes the connection when the last [`Client`] is dropped.
struct Handle {
    shared: Arc<Shared>,
    dialer: Dialer,
    credentials: Credentials,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.abandon();
    }
}

impl Client {
    pub(crate) fn new(shared: Arc<Shared>, dialer: Dialer, credentials: Credentials) -> Self {
        Self(Arc::new(Handle { shared, dialer, credentials }))
    }

    pub(crate) fn dialer(&self) -> &Dialer {
        &self.0.dialer
    }

    pub(crate) fn credentials(&self) -> &Credentials {
        &self.0.credentials
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.0.shared
    }

    /// This client's identity, which subscribers see as [`Message::publisher`](crate::Message::publisher).
    /// With a password, a token or a key that has replaced another, it is the id of that login.
    pub fn peer_id(&self) -> PeerId {
        let of_login = *self.shared().config.login_id.lock();
        of_login.unwrap_or_else(|| self.dialer().peer_id())
    }

    /// The current connection, or `None` while disconnected.
    pub fn connection(&self) -> Option<Connection> {
        self.shared().state.lock().connection.clone()
    }

    /// Returns a stream of future connection events. It buffers 64; a slower reader gets
    /// [`ConnectionEvent::Missed`](crate::ConnectionEvent::Missed).
    pub fn events(&self) -> Events {
        Events::new(self.shared().state.lock().events.as_ref().map(broadcast::Sender::subscribe))
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("peer", &self.peer_id()).field("connection", &self.connection()).finish()
    }
}
