//! The client identifiers that are in use on this node. The task that serves a session holds its identifier.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use sinew_access::Permit;
use sinew_wire::PeerId;
use tokio::sync::oneshot;

use super::client::Client;

/// A client identifier within its login, so that one user cannot end or read the session of another.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Key(pub(super) Bytes);

impl Key {
    pub(super) fn new(login: Option<PeerId>, client_id: &str) -> Self {
        Self::join(login, client_id.as_bytes())
    }

    /// The same client identifier within another login.
    pub(super) fn with_login(&self, login: Option<PeerId>) -> Self {
        Self::join(login, self.0.get(PeerId::LEN..).unwrap_or_default())
    }

    fn join(login: Option<PeerId>, client_id: &[u8]) -> Self {
        let login = login.map_or([0; PeerId::LEN], |login| *login.public_key());
        Self([&login, client_id].concat().into())
    }
}

/// Asks the holder of an identifier to give it up.
#[derive(Debug)]
pub(super) struct Takeover {
    /// Whether the new connection wants to continue the session.
    pub(super) resume: bool,
    /// Gets the session if it continues. Otherwise it is dropped, once the will is published.
    pub(super) done: oneshot::Sender<Box<Client>>,
}

pub(super) type Released = oneshot::Receiver<Box<Client>>;

#[derive(Debug, Default)]
pub(super) struct Registry(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    holders: HashMap<Key, Holder>,
    /// The offline sessions by serial number, which is the order in which they went offline.
    offline: BTreeMap<u64, Key>,
    last_serial: u64,
}

#[derive(Debug)]
struct Holder {
    serial: u64,
    takeover: oneshot::Sender<Takeover>,
    /// From the CONNACK to the end of the connection.
    is_connected: bool,
    /// That of the session, from the CONNACK on.
    permit: Option<Permit>,
}

impl State {
    /// Finds the holder of `key`, and the key under which it is stored.
    ///
    /// A session that began before the access list knew its password is stored without a login. It belongs to a login
    /// as soon as that password matches the login's line.
    fn find(&self, key: &Key) -> Option<(&Key, &Holder)> {
        self.holders.get_key_value(key).or_else(|| {
            let (stored, holder) = self.holders.get_key_value(&key.with_login(None))?;
            let login = holder.permit.as_ref()?.permissions().id();
            (key.with_login(login) == *key).then_some((stored, holder))
        })
    }

    fn take_over(&mut self, key: &Key, resume: bool) -> Option<Released> {
        let stored = self.find(key)?.0.clone();
        let holder = self.holders.remove(&stored)?;
        self.offline.remove(&holder.serial);
        let (done, released) = oneshot::channel();
        holder.takeover.send(Takeover { resume, done }).ok().map(|()| released)
    }
}

impl Registry {
    /// Makes the caller the holder of `key`. It must wait until the previous holder, if any, has released it.
    pub(super) fn hold(self: &Arc<Self>, key: Key, resume: bool) -> (Hold, Option<Released>) {
        let mut state = self.0.lock();
        let released = state.take_over(&key, resume);
        state.last_serial += 1;
        let (serial, (takeover, requests)) = (state.last_serial, oneshot::channel());
        state.holders.insert(key.clone(), Holder { serial, takeover, is_connected: false, permit: None });
        (Hold { registry: Arc::clone(self), key, serial, requests }, released)
    }

    /// Ends the session with this key, if there is one.
    pub(super) fn end(&self, key: &Key) -> Option<Released> {
        self.0.lock().take_over(key, false)
    }

    pub(super) fn is_held(&self, key: &Key) -> bool {
        self.0.lock().find(key).is_some()
    }

    pub(super) fn is_connected(&self, key: &Key) -> bool {
        self.0.lock().find(key).is_some_and(|(_, holder)| holder.is_connected)
    }

    pub(super) fn offline(&self) -> usize {
        self.0.lock().offline.len()
    }
}

/// Holds an identifier until it is dropped or taken over.
#[derive(Debug)]
pub(super) struct Hold {
    registry: Arc<Registry>,
    pub(super) key: Key,
    serial: u64,
    requests: oneshot::Receiver<Takeover>,
}

impl Hold {
    pub(super) fn set_connected(&self, permit: &Permit) {
        self.update(|holder| (holder.is_connected, holder.permit) = (true, Some(permit.clone())));
    }

    pub(super) fn set_disconnected(&self) {
        self.update(|holder| holder.is_connected = false);
    }

    fn update(&self, change: impl FnOnce(&mut Holder)) {
        let mut state = self.registry.0.lock();
        if let Some(holder) = state.holders.get_mut(&self.key).filter(|holder| holder.serial == self.serial) {
            change(holder);
        }
    }

    /// Cancel safe. Must not be called again after it has returned.
    pub(super) async fn taken_over(&mut self) -> Takeover {
        (&mut self.requests).await.expect("only a takeover or dropping the hold removes its sender")
    }

    /// Lists the session as offline. Beyond `max` of those, ends the one that is offline longest and returns `true`.
    pub(super) fn go_offline(&mut self, max: usize) -> bool {
        let state = &mut *self.registry.0.lock();
        let Some(holder) = state.holders.get_mut(&self.key).filter(|holder| holder.serial == self.serial) else {
            return false;
        };
        state.last_serial += 1;
        (holder.serial, self.serial) = (state.last_serial, state.last_serial);
        state.offline.insert(self.serial, self.key.clone());
        let oldest = state.offline.values().next().filter(|_| state.offline.len() > max).cloned();
        oldest.is_some_and(|key| state.take_over(&key, false).is_some())
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let mut state = self.registry.0.lock();
        state.offline.remove(&self.serial);
        if state.holders.get(&self.key).is_some_and(|holder| holder.serial == self.serial) {
            state.holders.remove(&self.key);
        }
    }
}
