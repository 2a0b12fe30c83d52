use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_access::Permit;
use sinew_admission::{Admission, Seat};
use sinew_connection::clock;
use sinew_pubsub::{Lagging, Subscription};
use sinew_topic::Pattern;
use sinew_wire::view::ViewSource;
use sinew_wire::{PeerId, Refusal};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Locks of the table. Sessions take one only when they start and end, so a few are enough.
const STRIPES: usize = 16;

/// The connected clients. Bounded: each session holds a [`ClientSlot`].
#[derive(Debug)]
pub(crate) struct ClientTable {
    stripes: [Stripe; STRIPES],
    /// The number of clients by protocol, so that reading the metrics does not walk the table.
    counts: Mutex<HashMap<&'static str, usize>>,
    slots: Arc<Semaphore>,
    max: usize,
    /// One permit for each client that waits for a slot.
    waiting: Semaphore,
    last_session: AtomicU64,
}

/// By instance and session, so that the sessions of one client are neighbours.
type Stripe = Mutex<BTreeMap<(u64, u64), Arc<Client>>>;

/// Most clients that wait for a slot. Further ones are refused at once.
const MAX_WAITING: usize = 64;

/// Why a client that is still admitted loses its connection. It may connect again, and an MQTT session stays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dismissal {
    /// An operator has asked for it.
    Operator,
    /// Its token has expired, or the key that has signed it no longer counts.
    TokenEnded,
}

impl From<Dismissal> for Refusal {
    fn from(dismissal: Dismissal) -> Self {
        let text = match dismissal {
            Dismissal::Operator => "an operator has disconnected this client",
            Dismissal::TokenEnded => "the token has expired or its key has changed: connect with a new one",
        };
        Self::Unavailable(text.to_owned())
    }
}

/// The state of a session that other tasks can read.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) session: u64,
    pub(crate) peer: PeerId,
    /// Tells apart the clients that share an identity.
    pub(crate) instance: u64,
    pub(crate) name: String,
    pub(crate) endpoint: Endpoint,
    pub(crate) since: Instant,
    /// By the client's subscription number. The session that removes one from this map ends it, while holding the lock.
    pub(crate) subscriptions: Mutex<HashMap<u32, Arc<Subscription>>>,
    /// What its live views show. The task of a view holds its source until the view ends.
    pub(crate) views: Mutex<Vec<Weak<ViewSource>>>,
    pub(crate) admission: Admission,
    pub(crate) listing: Listing,
    /// Cancelled by [`Client::dismiss`].
    pub(crate) dismissed: CancellationToken,
    dismissal: OnceLock<Dismissal>,
}

/// How a client is connected.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(crate) protocol: &'static str,
    pub(crate) transport: &'static str,
    pub(crate) remote: String,
}

type CompleteInfo = Box<dyn Fn(&mut ClientInfo) + Send + Sync>;

/// Completes the row of a client whose subscriptions are not in the table.
#[derive(Default)]
pub(crate) struct Listing(pub(crate) Mutex<Option<CompleteInfo>>);

impl fmt::Debug for Listing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Listing")
    }
}

impl Client {
    pub(crate) fn new(
        session: u64,
        peer: PeerId,
        instance: u64,
        name: String,
        endpoint: Endpoint,
        admission: Admission,
    ) -> Arc<Self> {
        let (since, subscriptions, listing) = (clock::now(), Mutex::default(), Listing::default());
        let dismissed = CancellationToken::new();
        Arc::new(Self {
            session,
            peer,
            instance,
            name,
            endpoint,
            since,
            subscriptions,
            views: Mutex::default(),
            admission,
            listing,
            dismissed,
            dismissal: OnceLock::new(),
        })
    }

    /// The session of an SDK client notices this when the monitor wakes it.
    pub(crate) fn dismiss(&self, reason: Dismissal) {
        self.dismissal.get_or_init(|| reason);
        self.dismissed.cancel();
    }

    pub(crate) fn dismissal(&self) -> Option<Dismissal> {
        self.dismissal.get().copied()
    }

    pub(crate) fn add_view(&self, source: &Arc<ViewSource>) {
        let mut views = self.views.lock();
        views.retain(|view| view.strong_count() > 0);
        views.push(Arc::downgrade(source));
    }

    pub(crate) fn permit(&self) -> &Permit {
        self.admission.permit()
    }
}

/// A connected client, for listings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientInfo {
    /// Number of the session on this node.
    pub session: u64,
    /// The authenticated peer.
    pub peer: PeerId,
    /// Name the client gave itself; may be empty.
    pub name: String,
    /// What the link runs over.
    pub transport: &'static str,
    /// `sinew`, `nats`, `mqtt` or `http`.
    pub protocol: &'static str,
    /// The name of its line, certificate or role in the access list.
    pub access_name: Option<String>,
    /// Where it comes from.
    pub remote: String,
    /// Since when, on the monotonic clock.
    pub since: Instant,
    /// Subscriptions in place.
    pub subscriptions: usize,
    /// Messages queued for all of them.
    pub queued: usize,
    /// Messages that its subscriptions did not get, since each began.
    pub missed: u64,
    /// Its slow subscriptions, the furthest behind first. At most [`ClientInfo::MAX_SLOW`].
    pub slow: Vec<SlowSubscription>,
    /// The pattern that has matched the most messages, and their number.
    pub busiest: Option<(Pattern, u64)>,
    /// The patterns and queue groups of its subscriptions. At most [`ClientInfo::MAX_PATTERNS`].
    pub patterns: Vec<(Pattern, Option<Arc<str>>)>,
}

/// A subscription that does not keep up: its queue is at least half full, or it missed a message in the last 10 s.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlowSubscription {
    /// What it listens to.
    pub pattern: Pattern,
    /// Messages queued.
    pub queued: usize,
    /// Messages that its queue can hold, or fewer if the byte limit comes first.
    pub capacity: usize,
    /// Messages it did not get, since it began.
    pub missed: u64,
}

/// A subscription counts as slow for this long after it has missed a message.
const RECENT: Duration = Duration::from_secs(10);

impl ClientInfo {
    /// Most subscriptions in [`ClientInfo::slow`].
    pub const MAX_SLOW: usize = 10;

    /// Most subscriptions in [`ClientInfo::patterns`].
    pub const MAX_PATTERNS: usize = 100;

    fn of(client: &Client, now: Instant) -> Self {
        // Copied, so that the session is not locked out while each subscription is read.
        let subscriptions: Vec<_> = client.subscriptions.lock().values().cloned().collect();
        let (mut queued, mut missed, mut slow) = (0, 0u64, Vec::new());
        for subscription in &subscriptions {
            let lagging = subscription.lagging();
            queued += lagging.queued;
            missed = missed.saturating_add(lagging.missed);
            slow.extend(SlowSubscription::of(subscription.pattern(), lagging, now));
        }
        slow.sort_by(SlowSubscription::furthest_first);
        slow.truncate(Self::MAX_SLOW);
        let mut info = Self {
            session: client.session,
            peer: client.peer,
            name: client.name.clone(),
            transport: client.endpoint.transport,
            protocol: client.endpoint.protocol,
            access_name: client.permit().permissions().name().map(ToString::to_string),
            remote: client.endpoint.remote.clone(),
            since: client.since,
            subscriptions: subscriptions.len(),
            queued,
            missed,
            slow,
            busiest: busiest(&subscriptions),
            patterns: patterns(&subscriptions),
        };
        if let Some(complete) = &*client.listing.0.lock() {
            complete(&mut info);
        }
        info
    }

    /// Fills in the figures of a client whose subscriptions share one queue. The busiest one stands for the queue.
    pub fn set_shared_queue(&mut self, subscriptions: &[Arc<Subscription>], queue: Lagging) {
        (self.subscriptions, self.queued, self.missed) = (subscriptions.len(), queue.queued, queue.missed);
        (self.busiest, self.patterns) = (busiest(subscriptions), patterns(subscriptions));
        self.slow
            .extend(self.busiest.as_ref().and_then(|(pattern, _)| SlowSubscription::of(pattern, queue, clock::now())));
    }
}

fn busiest(subscriptions: &[Arc<Subscription>]) -> Option<(Pattern, u64)> {
    subscriptions.iter().max_by_key(|one| one.matched()).map(|one| (one.pattern().clone(), one.matched()))
}

fn patterns(subscriptions: &[Arc<Subscription>]) -> Vec<(Pattern, Option<Arc<str>>)> {
    let listed = subscriptions.iter().take(ClientInfo::MAX_PATTERNS);
    listed.map(|one| (one.pattern().clone(), one.group().cloned())).collect()
}

impl SlowSubscription {
    /// The row for a subscription, if it is slow.
    fn of(pattern: &Pattern, lagging: Lagging, now: Instant) -> Option<Self> {
        let Lagging { queued, capacity, queued_bytes, capacity_bytes, missed, last_missed } = lagging;
        let is_recent = last_missed.is_some_and(|at| now.saturating_duration_since(at) <= RECENT);
        let is_full = queued >= capacity.div_ceil(2) || queued_bytes >= capacity_bytes.div_ceil(2);
        if !(is_recent || is_full && queued > 0) {
            return None;
        }
        // How many messages of the current average size fit.
        let by_bytes = (queued as u128 * capacity_bytes as u128).checked_div(queued_bytes as u128);
        let by_bytes = by_bytes.map_or(usize::MAX, |n| usize::try_from(n).unwrap_or(usize::MAX));
        let capacity = capacity.min(by_bytes).max(queued);
        Some(Self { pattern: pattern.clone(), queued, capacity, missed })
    }

    /// Orders by how full the queues are, then by what was missed.
    pub fn furthest_first(a: &Self, b: &Self) -> Ordering {
        let full = |one: &Self| one.queued as u128 * 1_000_000 / one.capacity.max(1) as u128;
        full(b).cmp(&full(a)).then(b.missed.cmp(&a.missed)).then_with(|| a.pattern.cmp(&b.pattern))
    }
}

/// A client's entry in the table, removed on drop.
#[derive(Debug)]
pub(crate) struct ClientSlot {
    table: Arc<ClientTable>,
    pub(crate) client: Arc<Client>,
    _permit: OwnedSemaphorePermit,
    _seat: Option<Seat>,
}

impl ClientSlot {
    /// Holds the client's seat for as long as its slot.
    pub(crate) fn with(mut self, seat: Option<Seat>) -> Self {
        self._seat = seat;
        self
    }
}

impl ClientTable {
    pub(crate) fn new(slots: usize) -> Arc<Self> {
        Arc::new(Self {
            stripes: Default::default(),
            counts: Mutex::default(),
            slots: Arc::new(Semaphore::new(slots.min(Semaphore::MAX_PERMITS))),
            max: slots.min(Semaphore::MAX_PERMITS),
            waiting: Semaphore::new(MAX_WAITING),
            last_session: AtomicU64::new(0),
        })
    }

    pub(crate) fn next_session(&self) -> u64 {
        self.last_session.fetch_add(1, Relaxed) + 1
    }

    /// Returns `None` if the table is full.
    pub(crate) fn take(self: &Arc<Self>, client: &Arc<Client>) -> Option<ClientSlot> {
        let permit = Arc::clone(&self.slots).try_acquire_owned().ok()?;
        Some(self.insert(client, permit))
    }

    /// The permit to [wait](Self::wait), or `None` if too many clients are waiting.
    pub(crate) fn may_wait(&self) -> Option<SemaphorePermit<'_>> {
        self.waiting.try_acquire().ok()
    }

    /// Takes the next slot that becomes free within `limit`.
    pub(crate) async fn wait(self: &Arc<Self>, client: &Arc<Client>, limit: Duration) -> Option<ClientSlot> {
        let permit = timeout(limit, Arc::clone(&self.slots).acquire_owned()).await.ok()?.ok()?;
        Some(self.insert(client, permit))
    }

    fn insert(self: &Arc<Self>, client: &Arc<Client>, permit: OwnedSemaphorePermit) -> ClientSlot {
        let key = (client.instance, client.session);
        self.stripe(client.instance).lock().insert(key, Arc::clone(client));
        *self.counts.lock().entry(client.endpoint.protocol).or_default() += 1;
        ClientSlot { table: Arc::clone(self), client: Arc::clone(client), _permit: permit, _seat: None }
    }

    /// Other sessions of the same client: it opens a new link before it leaves a silent one.
    pub(crate) fn other_sessions(&self, of: &Client) -> Vec<Arc<Client>> {
        let stripe = self.stripe(of.instance).lock();
        let sessions = stripe.range((of.instance, 0)..=(of.instance, u64::MAX)).map(|(_, client)| client);
        sessions.filter(|client| client.peer == of.peer && client.session != of.session).cloned().collect()
    }

    /// Faster than [`Self::find`], if the client's instance number is known.
    pub(crate) fn get(&self, instance: u64, session: u64) -> Option<Arc<Client>> {
        self.stripe(instance).lock().get(&(instance, session)).cloned()
    }

    /// The live views of all clients, each with its client's session.
    pub(crate) fn views(&self) -> Vec<(u64, Arc<ViewSource>)> {
        let mut all = Vec::new();
        for stripe in &self.stripes {
            for client in stripe.lock().values() {
                all.extend(client.views.lock().iter().filter_map(|view| Some((client.session, view.upgrade()?))));
            }
        }
        all
    }

    pub(crate) fn find(&self, session: u64) -> Option<Arc<Client>> {
        self.stripes.iter().find_map(|stripe| stripe.lock().values().find(|client| client.session == session).cloned())
    }

    pub(crate) fn count(&self) -> usize {
        self.max - self.slots.available_permits()
    }

    pub(crate) fn count_of(&self, protocol: &str) -> usize {
        self.counts.lock().get(protocol).copied().unwrap_or(0)
    }

    pub(crate) fn list(&self) -> Vec<ClientInfo> {
        let now = clock::now();
        let mut clients = Vec::with_capacity(self.count());
        for stripe in &self.stripes {
            // Copied, so that the stripe is not locked while subscriptions are read.
            let copied: Vec<_> = stripe.lock().values().cloned().collect();
            clients.extend(copied.iter().map(|client| ClientInfo::of(client, now)));
        }
        clients.sort_by_key(|client| client.session);
        clients
    }

    fn stripe(&self, instance: u64) -> &Stripe {
        &self.stripes[(instance % STRIPES as u64) as usize]
    }
}

impl Drop for ClientSlot {
    fn drop(&mut self) {
        self.table.stripe(self.client.instance).lock().remove(&(self.client.instance, self.client.session));
        self.table.counts.lock().entry(self.client.endpoint.protocol).and_modify(|count| *count -= 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slow(
        queued: (usize, usize),
        bytes: (usize, usize),
        missed: u64,
        ago: Option<u64>,
    ) -> Option<(usize, usize, u64)> {
        let (now, pattern) = (Instant::now() + RECENT * 2, Pattern::parse("a").expect("a pattern"));
        let last_missed = ago.map(|ms| now - Duration::from_millis(ms));
        let (queued, capacity) = queued;
        let (queued_bytes, capacity_bytes) = bytes;
        let lagging = Lagging { queued, capacity, queued_bytes, capacity_bytes, missed, last_missed };
        SlowSubscription::of(&pattern, lagging, now).map(|slow| (slow.queued, slow.capacity, slow.missed))
    }

    #[test]
    fn a_subscription_is_slow_if_half_full_or_it_recently_missed_a_message() {
        assert_eq!(slow((49, 100), (490, 10_000), 0, None), None);
        assert_eq!(slow((50, 100), (500, 10_000), 0, None), Some((50, 100, 0)));
        assert_eq!(slow((4, 100), (5_000, 10_000), 0, None), Some((4, 8, 0)), "large messages fill it by bytes");
        assert_eq!(slow((0, 100), (0, 10_000), 7, Some(10_000)), Some((0, 100, 7)));
        assert_eq!(slow((0, 100), (0, 10_000), 7, Some(10_001)), None);
        assert_eq!(slow((0, 0), (0, 10_000), 0, None), None, "nothing waits for it");
    }
}
