//! The admitted clients of all protocols, whose permits follow the list.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_access::report::Closing;
use sinew_access::{
    Access, Login, Meter, Name, Origin, Permissions, Permit, Preview, Refusal, SharedAccess, Timestamp,
};
use sinew_wire::{OverQuota, PeerId, Quota};
use tokio::sync::Notify;

use crate::denials::{CONNECT, ClientSink, Denial, Denials, Source, now, shortened, shown_name};
use crate::usage::{Seat, Usage, Usages};

/// The first input of a NATS or MQTT client is read at once. So a login this far ahead of its rate cannot connect.
const MAX_DEBT: Duration = Duration::from_secs(10);

/// A client's admission. Its permit follows the access list until the last clone is dropped.
#[derive(Debug, Clone)]
pub struct Admission(Arc<Registration>);

impl Admission {
    /// What the client may do.
    pub fn permit(&self) -> &Permit {
        &self.0.client.permit
    }

    /// Why the client is no longer admitted, if so.
    pub fn refusal(&self) -> Option<Refusal> {
        self.permit().permissions().refusal()
    }

    /// Gives the client the permissions of a newer token, and returns whether they differ. A refusal changes nothing.
    pub fn renew(&self, login: &Login<'_>) -> Result<bool, Refusal> {
        let Registration { client, table, .. } = &*self.0;
        let _updating = client.updating.lock();
        let before = client.permit.permissions();

        let renewed = match *login {
            Login::Issued(user, _) if before.claimed_name() == Some(user) => {
                table.access.load().renew(&before, login, now())
            }
            Login::Rejected(refusal) => Err(refusal),
            _ => Err(Refusal::Token("is for another login than this connection")),
        };
        let after = renewed.inspect_err(|refusal| {
            table.record((before.id(), before.claimed_name()), &client.source, None, *refusal)
        })?;

        table.note(client, &after);
        Ok(client.permit.renew(after))
    }

    /// Gives a resumed session the login of its new connection, whose token may have other claims. Returns whether the
    /// permissions differ.
    pub fn adopt(&self, fresh: &Self) -> bool {
        let Registration { client, table, .. } = &*self.0;
        let _updating = client.updating.lock();

        // A session that was restored during a refusal has had no line, and so no meter.
        if let Some(usage) = &fresh.0.usage {
            client.permit.share_meter(Arc::clone(&usage.meter));
        }

        let after = table.access.load().readmit(&fresh.permit().permissions(), now());
        table.note_expiry(&after);
        client.permit.renew(after)
    }

    /// Makes a session whose client has disconnected independent of the password that the client has used. Returns
    /// whether the permissions differ.
    pub fn go_offline(&self) -> bool {
        let Registration { client, table, .. } = &*self.0;
        let _updating = client.updating.lock();

        let after = table.access.load().readmit_offline(&client.permit.permissions(), now());
        after.is_some_and(|after| client.permit.renew(after))
    }

    /// Counts a new session that outlives its connection.
    pub fn new_session(&self) -> Result<Option<Seat>, OverQuota> {
        self.seat(Quota::Sessions, rand::random(), Some(self.permit()))
    }

    /// Counts a session from the file or another node, even beyond the quota: it may hold messages.
    pub fn saved_session(&self) -> Option<Seat> {
        self.seat(Quota::Sessions, rand::random(), None).ok().flatten()
    }

    /// Counts a connection. `client` is the same for one that replaces another.
    pub fn connect(&self, client: impl Hash) -> Result<Option<Seat>, OverQuota> {
        let now = Instant::now();
        if matches!(self.0.client.source.protocol, "nats" | "mqtt") && self.permit().charge(0, now) > MAX_DEBT {
            self.permit().spend(0, now)?;
        }

        self.seat(
            Quota::Connections,
            BuildHasherDefault::<DefaultHasher>::default().hash_one(client),
            Some(self.permit()),
        )
    }

    fn seat(&self, quota: Quota, client: u64, permit: Option<&Permit>) -> Result<Option<Seat>, OverQuota> {
        self.0.usage.as_ref().map(|usage| usage.take(quota, client, permit)).transpose()
    }

    /// Waits until the permit's generation differs from `seen`. Cancel safe.
    pub async fn changed(&self, seen: u64) {
        loop {
            // Created before the check, so that a change in between is not missed.
            let changed = self.0.client.changed.notified();
            if self.permit().generation() != seen {
                return;
            }
            changed.await;
        }
    }
}

#[derive(Debug)]
struct Registration {
    id: u64,
    client: Arc<Admitted>,
    table: Arc<Admissions>,
    /// `None` for a client to which no line applies.
    usage: Option<Arc<Usage>>,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.table.clients.lock().remove(&self.id);
    }
}

/// An admitted client.
#[derive(Debug)]
pub struct Admitted {
    /// What the client may do.
    pub permit: Permit,
    /// Wakes [`Admission::changed`].
    pub changed: Notify,
    source: Arc<Source>,
    /// Keeps the result for an older list from overwriting that for a newer one.
    updating: Mutex<()>,
}

/// Bounded by the connections and kept sessions that hold an [`Admission`].
#[derive(Debug)]
pub struct Admissions {
    access: SharedAccess,
    denials: Arc<Denials>,
    clients: Mutex<HashMap<u64, Arc<Admitted>>>,
    usages: Mutex<Usages>,
    last_id: AtomicU64,
    /// No permissions expire before this Unix time.
    next_expiry: AtomicU64,
}

impl Admissions {
    pub(crate) fn new(access: SharedAccess, denials: Arc<Denials>) -> Arc<Self> {
        Arc::new(Self {
            access,
            denials,
            clients: Mutex::default(),
            usages: Mutex::default(),
            last_id: 0.into(),
            next_expiry: u64::MAX.into(),
        })
    }

    /// The one place where a client of any listener is admitted.
    pub fn admit(
        self: &Arc<Self>,
        login: &Login<'_>,
        client_id: Option<&str>,
        origin: Origin,
        source: Source,
    ) -> Result<Admission, Refusal> {
        let listener = source.listener;
        self.admit_by(login, source, |access| access.admit_on(listener, login, client_id, origin, now()))
    }

    /// Registers a client with the permissions that `judge` finds in the current list.
    pub fn admit_by(
        self: &Arc<Self>,
        login: &Login<'_>,
        source: Source,
        judge: impl FnOnce(&Access) -> Result<Arc<Permissions>, Refusal>,
    ) -> Result<Admission, Refusal> {
        let generation = self.access.generation();
        let permissions = judge(&self.access.load()).inspect_err(|refusal| {
            let peer = match login {
                Login::Key(key, certificate) => (Some(*key), certificate.map(|certificate| certificate.name.as_str())),
                Login::Secret { name, .. } | Login::Issued(name, _) | Login::Tls(name) => (None, Some(*name)),
                _ => (None, None),
            };
            self.record(peer, &source, None, *refusal);
        })?;
        let source = Arc::new(source);
        let sink = ClientSink(Arc::clone(&self.denials), Arc::clone(&source));
        let permit = Permit::new(Arc::clone(&permissions), Some(Box::new(sink)));
        let usage = permissions.name().map(|name| self.usages.lock().of(name, Instant::now()));
        if let Some(usage) = &usage {
            permit.share_meter(Arc::clone(&usage.meter));
        }

        let client = Arc::new(Admitted { permit, changed: Notify::new(), source, updating: Mutex::default() });
        let id = self.last_id.fetch_add(1, Relaxed);
        self.clients.lock().insert(id, Arc::clone(&client));
        self.note(&client, &permissions);
        // A change that was applied before the insertion has missed this client.
        if self.access.generation() != generation {
            self.readmit(&client);
        }
        Ok(Admission(Arc::new(Registration { id, client, table: Arc::clone(self), usage })))
    }

    /// The meter that the clients and schedules of a login share.
    pub fn meter_of(&self, login: &Name) -> Arc<Meter> {
        Arc::clone(&self.usages.lock().of(login, Instant::now()).meter)
    }

    /// The number of logins whose use is counted.
    pub fn logins(&self) -> usize {
        self.usages.lock().len()
    }

    /// Whether some client's permissions may have expired.
    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.next_expiry.load(Relaxed) <= now.unix()
    }

    /// Admits all clients again, and returns those whose permissions have changed.
    pub fn readmit_all(&self) -> Vec<Arc<Admitted>> {
        self.next_expiry.store(u64::MAX, Relaxed);
        self.list().into_iter().filter(|client| self.readmit(client)).collect()
    }

    /// The clients that a list would disconnect.
    pub fn refused_by(&self, preview: &Preview) -> Vec<Closing> {
        let closing = |client: Arc<Admitted>| {
            let permissions = client.permit.permissions();
            let reason = preview.refuses_client(&permissions, now())?.to_string();
            let (key, Source { protocol, address, .. }) = (permissions.id(), &*client.source);
            let name = shown_name(key, &permissions);
            Some(Closing { key, name, protocol: (*protocol).to_owned(), address: address.clone(), node: false, reason })
        };
        self.list().into_iter().filter_map(closing).collect()
    }

    fn list(&self) -> Vec<Arc<Admitted>> {
        self.clients.lock().values().cloned().collect()
    }

    fn readmit(&self, client: &Admitted) -> bool {
        let _updating = client.updating.lock();
        let before = client.permit.permissions();
        let after = self.access.load().readmit(&before, now());
        if after.is_equivalent(&before) {
            self.note_expiry(&after);
            return false;
        }
        self.note(client, &after);
        client.permit.replace(after);
        true
    }

    /// Notes the expiry of new permissions, and the refusal that they carry, if any.
    fn note(&self, client: &Admitted, permissions: &Arc<Permissions>) {
        self.note_expiry(permissions);
        if let Some(refusal) = permissions.tolerated() {
            self.record((permissions.id(), permissions.claimed_name()), &client.source, Some(permissions), refusal);
        }
    }

    fn note_expiry(&self, permissions: &Permissions) {
        self.next_expiry.fetch_min(permissions.expires().map_or(u64::MAX, Timestamp::unix), Relaxed);
    }

    fn record(
        &self,
        (key, claimed_name): (Option<PeerId>, Option<&str>),
        source: &Source,
        permissions: Option<&Arc<Permissions>>,
        refusal: Refusal,
    ) {
        let enforced = permissions.is_none_or(|permissions| permissions.refusal().is_some());
        let (subject, reason) = (&shortened(claimed_name.unwrap_or_default()), refusal.to_string());
        self.denials.record(Denial { key, source, permissions, action: CONNECT, subject, reason, enforced });
    }
}
