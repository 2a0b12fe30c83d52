//! The client identifiers that are in use on this node. The task that serves a session holds its identifier.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_access::Permit;
use sinew_wire::PeerId;
use tokio::sync::{Notify, oneshot};

use super::client::Client;
use super::key::Key;
use crate::shares::Shares;

/// What becomes of a session that is taken over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    /// A new connection continues it.
    Resume,
    /// It ends with its will.
    End,
    /// It ends without its will, because a better copy of it exists.
    GiveWay,
}

/// Asks the holder of an identifier to give it up.
#[derive(Debug)]
pub(super) struct Takeover {
    pub(super) fate: Fate,
    /// Gets the session if it continues. Otherwise it is dropped, once the will is published.
    pub(super) done: oneshot::Sender<Box<Client>>,
}

pub(super) type Released = oneshot::Receiver<Box<Client>>;

/// What others ask of the holder of an identifier.
#[derive(Debug)]
pub(super) enum Request {
    Takeover(Takeover),
    /// The client is connecting to this other node, or a better copy of the session is there.
    Move(PeerId),
    /// Another node has published the will, or has had a later connection.
    Outdated,
    /// The last connection needs this date, to follow an earlier one whose date lies in the future.
    Redate {
        date: u64,
        connected_at: Instant,
    },
    /// Another copy of the session has arrived.
    Merge(Box<Client>),
}

/// The answer to a node whose client wants to resume its session.
#[derive(Debug)]
pub(super) enum Whereabouts {
    Absent,
    /// The session is here or on its way. The node should wait for it, and ask again.
    Coming,
    /// A clean session has the identifier, and is ending.
    Ending(Released),
}

#[derive(Debug, Default)]
pub(super) struct Registry(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    holders: HashMap<Key, Holder>,
    /// The offline sessions by serial number, which is the order in which they went offline.
    offline: Shares<Key>,
    /// The sessions that other nodes are sending.
    arriving: HashSet<Key>,
    last_serial: u64,
}

#[derive(Debug)]
struct Holder {
    serial: u64,
    takeover: oneshot::Sender<Takeover>,
    /// Notified when `request` or `arrived` is set.
    changed: Arc<Notify>,
    request: Option<Box<Request>>,
    /// Copies of the session that the holder has not taken yet: at most one from each node, its file and a backup.
    arrived: VecDeque<Box<Client>>,
    /// Until the CONNACK.
    connecting: Option<Connecting>,
    /// From the CONNACK to the end of the connection.
    is_connected: bool,
    /// The time of the CONNACK, if this process has sent it.
    connected_at: Option<Instant>,
    is_persistent: bool,
    /// That of the session, from the CONNACK on.
    permit: Option<Permit>,
}

#[derive(Debug, Default)]
struct Connecting {
    has_session: bool,
    /// Another node has been told that the identifier is free.
    is_contested: bool,
}

impl State {
    /// Finds the key under which the holder of `key` is stored.
    ///
    /// A session that began before the access list knew its password is stored without a login. It belongs to a login
    /// as soon as that password matches the login's line.
    fn find(&self, key: &Key) -> Option<Key> {
        if self.holders.contains_key(key) {
            return Some(key.clone());
        }
        let (stored, holder) = self.holders.get_key_value(&key.with_login(None))?;
        let login = holder.permit.as_ref()?.permissions().id();
        (key.with_login(login) == *key).then(|| stored.clone())
    }

    fn holder(&mut self, key: &Key) -> Option<&mut Holder> {
        let stored = self.find(key)?;
        self.holders.get_mut(&stored)
    }

    fn take_over(&mut self, key: &Key, fate: Fate) -> Option<Released> {
        let holder = self.holders.remove(&self.find(key)?)?;
        self.offline.remove(holder.serial);
        let (done, released) = oneshot::channel();
        holder.takeover.send(Takeover { fate, done }).ok().map(|()| released)
    }

    fn hold(&mut self, registry: &Arc<Registry>, key: Key, connecting: Option<Connecting>) -> Hold {
        self.last_serial += 1;
        let (serial, (takeover, takeovers), changed) = (self.last_serial, oneshot::channel(), Arc::<Notify>::default());
        let holder = Holder {
            serial,
            takeover,
            changed: Arc::clone(&changed),
            request: None,
            arrived: VecDeque::new(),
            connecting,
            is_connected: false,
            connected_at: None,
            is_persistent: false,
            permit: None,
        };
        self.holders.insert(key.clone(), holder);
        Hold { registry: Arc::clone(registry), key, serial, takeovers, changed }
    }
}

impl Holder {
    fn ask(&mut self, request: Request) {
        self.request = Some(Box::new(request));
        self.changed.notify_one();
    }
}

impl Registry {
    /// Makes a connecting client the holder of `key`. It must wait until the previous holder, if any, has released it.
    pub(super) fn hold(self: &Arc<Self>, key: Key, fate: Fate) -> (Hold, Option<Released>) {
        let mut state = self.0.lock();
        // The copies that have arrived stay with the identifier.
        let arrived = state.holder(&key).map(|holder| std::mem::take(&mut holder.arrived)).unwrap_or_default();
        let released = state.take_over(&key, fate);

        let connecting = Connecting { has_session: released.is_some(), ..Connecting::default() };
        let hold = state.hold(self, key, Some(connecting));
        state.holders.get_mut(&hold.key).expect("it has just been inserted").arrived = arrived;
        (hold, released)
    }

    /// Finds a place for a session that comes from the file or another node. Returns it with its hold, unless it has
    /// gone to the holder of its key.
    pub(super) fn admit(self: &Arc<Self>, mut client: Box<Client>) -> Option<(Box<Client>, Hold)> {
        let mut state = self.0.lock();
        let key = client.saver.key().clone();
        if let Some(holder) = state.holder(&key) {
            holder.arrived.push_back(client);
            holder.changed.notify_one();
            return None;
        }

        client.save();
        let hold = state.hold(self, key, None);
        let holder = state.holders.get_mut(&hold.key).expect("it has just been inserted");
        (holder.is_persistent, holder.permit) = (client.is_persistent(), Some(client.session.permit().clone()));
        Some((client, hold))
    }

    /// Ends the session with this key, if there is one.
    pub(super) fn end(&self, key: &Key) -> Option<Released> {
        self.0.lock().take_over(key, Fate::End)
    }

    /// Sends a session to the node that has a better copy, or else ends it. A connecting client chooses for itself.
    pub(super) fn give_way(&self, key: &Key, better: Option<PeerId>) {
        let mut state = self.0.lock();
        let Some(holder) = state.holder(key).filter(|holder| holder.connecting.is_none()) else { return };
        match better.filter(|_| holder.is_persistent) {
            Some(node) => holder.ask(Request::Move(node)),
            None => drop(state.take_over(key, Fate::GiveWay)),
        }
    }

    /// See [`Request::Outdated`].
    pub(super) fn outdate(&self, key: &Key) {
        if let Some(holder) = self.0.lock().holder(key).filter(|holder| holder.connecting.is_none())
            && holder.request.is_none()
        {
            holder.ask(Request::Outdated);
        }
    }

    /// Asks for a [`Request::Redate`] if the client has connected here less than `age` ago. Returns whether it has.
    pub(super) fn redate(&self, key: &Key, age: Duration, date: u64) -> bool {
        let mut state = self.0.lock();
        let Some(holder) = state.holder(key) else { return false };
        let Some(connected_at) = holder.connected_at.filter(|at| at.elapsed() < age) else { return false };

        match holder.request.as_deref() {
            // The client's next connection gets a new date anyway.
            Some(Request::Move(_) | Request::Outdated) => {}
            Some(Request::Redate { date: asked, .. }) if *asked >= date => {}
            _ => holder.ask(Request::Redate { date, connected_at }),
        }
        true
    }

    /// Starts moving a persistent session to the node `to`. If a client is connecting to both nodes and there is no
    /// session yet, the one that `goes_first` creates it.
    pub(super) fn ask_to_move(&self, key: &Key, to: PeerId, goes_first: bool) -> Whereabouts {
        let mut state = self.0.lock();
        if state.arriving.contains(key) {
            return Whereabouts::Coming;
        }
        match state.holder(key) {
            None => Whereabouts::Absent,
            Some(Holder { connecting: Some(connecting), arrived, .. }) => {
                if goes_first || connecting.has_session || !arrived.is_empty() {
                    return Whereabouts::Coming;
                }
                connecting.is_contested = true;
                Whereabouts::Absent
            }
            Some(holder) if holder.is_persistent => {
                holder.ask(Request::Move(to));
                Whereabouts::Coming
            }
            Some(_) => state.take_over(key, Fate::End).map_or(Whereabouts::Absent, Whereabouts::Ending),
        }
    }

    /// Lists a session as on its way until the result is dropped. `None` if it already is.
    pub(super) fn expect(self: &Arc<Self>, key: &Key) -> Option<Arriving> {
        self.0.lock().arriving.insert(key.clone()).then(|| Arriving(Arc::clone(self), key.clone()))
    }

    pub(super) fn is_held(&self, key: &Key) -> bool {
        self.0.lock().find(key).is_some()
    }

    pub(super) fn is_connected(&self, key: &Key) -> bool {
        self.0.lock().holder(key).is_some_and(|holder| holder.is_connected)
    }

    pub(super) fn offline(&self) -> usize {
        self.0.lock().offline.len()
    }
}

/// See [`Registry::expect`].
#[derive(Debug)]
pub(super) struct Arriving(Arc<Registry>, Key);

impl Drop for Arriving {
    fn drop(&mut self) {
        self.0.0.lock().arriving.remove(&self.1);
    }
}

/// Holds an identifier until it is dropped or taken over.
#[derive(Debug)]
pub(super) struct Hold {
    registry: Arc<Registry>,
    pub(super) key: Key,
    serial: u64,
    takeovers: oneshot::Receiver<Takeover>,
    changed: Arc<Notify>,
}

impl Hold {
    /// Returns `None` after a takeover.
    fn update<T>(&self, change: impl FnOnce(&mut Holder) -> Option<T>) -> Option<T> {
        self.registry.0.lock().holders.get_mut(&self.key).filter(|holder| holder.serial == self.serial).and_then(change)
    }

    /// Whether a later connection has taken the identifier over.
    pub(super) fn is_lost(&self) -> bool {
        self.update(|_| Some(())).is_none()
    }

    /// Whether a connecting client must ask the other nodes again before it starts a new session.
    pub(super) fn must_ask_again(&self) -> bool {
        let is_arriving = self.registry.0.lock().arriving.contains(&self.key);
        let was_contested = |holder: &mut Holder| Some(std::mem::take(&mut holder.connecting.as_mut()?.is_contested));
        self.update(was_contested).unwrap_or(false) || is_arriving
    }

    /// The session that another node has sent for the connecting client, if any.
    pub(super) fn take_arrived(&self) -> Option<Box<Client>> {
        self.update(|holder| {
            let connecting = holder.connecting.as_mut()?;
            holder.arrived.pop_front().inspect(|_| connecting.has_session = true)
        })
    }

    /// Waits for [`Self::take_arrived`]. Cancel safe.
    pub(super) async fn arrived(&self) -> Box<Client> {
        loop {
            match self.take_arrived() {
                Some(client) => return client,
                None => self.changed.notified().await,
            }
        }
    }

    /// Gives the identifier up. Returns the copies that have arrived for it.
    pub(super) fn release(&self) -> VecDeque<Box<Client>> {
        match self.registry.0.lock().holders.entry(self.key.clone()) {
            Entry::Occupied(holder) if holder.get().serial == self.serial => holder.remove().arrived,
            _ => VecDeque::new(),
        }
    }

    /// Ends the time of connecting.
    pub(super) fn set_connected(&self, client: &Client) {
        self.set_session(client);
        self.update(|holder| {
            holder.is_connected = true;
            holder.connected_at = Some(Instant::now());
            holder.connecting.take()
        });
    }

    pub(super) fn set_session(&self, client: &Client) {
        self.update(|holder| {
            holder.is_persistent = client.is_persistent();
            holder.permit.replace(client.session.permit().clone())
        });
    }

    pub(super) fn set_disconnected(&self) {
        self.update(|holder| Some(std::mem::take(&mut holder.is_connected)));
    }

    /// Cancel safe. Must not be called again after it has returned a takeover.
    pub(super) async fn requested(&mut self) -> Request {
        loop {
            let next = |holder: &mut Holder| {
                holder.arrived.pop_front().map(Request::Merge).or_else(|| holder.request.take().map(|request| *request))
            };
            if let Some(request) = self.update(next) {
                return request;
            }

            tokio::select! {
                biased;
                takeover = &mut self.takeovers => {
                    return Request::Takeover(takeover.expect("only a takeover or dropping the hold removes its sender"));
                }
                () = self.changed.notified() => {}
            }
        }
    }

    /// Lists the session as offline. Beyond `max` of those, ends one of the login that has most, and returns its key.
    pub(super) fn go_offline(&mut self, login: Option<PeerId>, max: usize) -> Option<Key> {
        let state = &mut *self.registry.0.lock();
        let holder = state.holders.get_mut(&self.key).filter(|holder| holder.serial == self.serial)?;
        state.last_serial += 1;
        (holder.serial, self.serial) = (state.last_serial, state.last_serial);
        state.offline.insert(self.serial, login, self.key.clone());

        let evicted = state.offline.evict_beyond(max)?;
        state.take_over(&evicted, Fate::End).map(|_| evicted)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let mut state = self.registry.0.lock();
        state.offline.remove(self.serial);
        if state.holders.get(&self.key).is_some_and(|holder| holder.serial == self.serial) {
            state.holders.remove(&self.key);
        }
    }
}
