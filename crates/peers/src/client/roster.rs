use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_link::Transport;
use sinew_pubsub::{Lagging, Subscription};
use sinew_topic::Pattern;
use sinew_wire::PeerId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::timeout;

/// Stripes of the table. Sessions come and go one by one, so a few are enough to keep them out of each other's way.
const STRIPES: usize = 16;

/// Who is connected. Bounded: a session holds a [`Seat`], and there are only so many.
#[derive(Debug)]
pub(crate) struct Roster {
    stripes: [Stripe; STRIPES],
    seats: Arc<Semaphore>,
    max: usize,
    /// Clients that may wait for a seat.
    waiting: Semaphore,
    last_session: AtomicU64,
}

/// By instance and session, so that the sessions of one client are neighbours.
type Stripe = Mutex<BTreeMap<(u64, u64), Arc<Member>>>;

/// Clients that wait for a seat at once. Others are refused without a wait.
const MAX_WAITING: usize = 64;

/// What is known of a session without asking it.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) session: u64,
    pub(crate) peer: PeerId,
    /// Tells apart the clients that share an identity.
    pub(crate) instance: u64,
    pub(crate) name: String,
    pub(crate) transport: Transport,
    pub(crate) remote: String,
    pub(crate) since: Instant,
    /// By the client's numbers. A subscription is ended by whichever session removes it here, under this lock.
    pub(crate) subscriptions: Mutex<HashMap<u32, Arc<Subscription>>>,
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
    pub transport: Transport,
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
    /// Those that do not keep up: at most [`ClientInfo::MAX_SLOW`], those that are furthest behind first.
    pub slow: Vec<SlowSubscription>,
    /// The pattern that has matched the most messages, and their number.
    pub busiest: Option<(Pattern, u64)>,
}

/// A subscription that does not keep up: its queue is half full or more, or it has missed something within the last 10 s.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlowSubscription {
    /// What it listens to.
    pub pattern: Pattern,
    /// Messages queued.
    pub queued: usize,
    /// Messages its queue can hold; of large ones, so many as fit into its bytes.
    pub capacity: usize,
    /// Messages it did not get, since it began.
    pub missed: u64,
}

/// How long ago a subscription may have missed something to count as slow.
const RECENT: Duration = Duration::from_secs(10);

impl ClientInfo {
    /// Most subscriptions in [`ClientInfo::slow`].
    pub const MAX_SLOW: usize = 10;

    fn of(member: &Member, now: Instant) -> Self {
        // Not held while each of them is looked at: its session may want it.
        let subscriptions: Vec<_> = member.subscriptions.lock().values().cloned().collect();
        let (mut queued, mut missed, mut slow) = (0, 0u64, Vec::new());
        for subscription in &subscriptions {
            let lagging = subscription.lagging();
            queued += lagging.queued;
            missed = missed.saturating_add(lagging.missed);
            slow.extend(SlowSubscription::of(subscription.pattern(), lagging, now));
        }
        slow.sort_by(SlowSubscription::furthest_first);
        slow.truncate(Self::MAX_SLOW);
        let busiest = subscriptions.iter().map(|one| (one.pattern(), one.matched())).max_by_key(|(_, count)| *count);
        Self {
            session: member.session,
            peer: member.peer,
            name: member.name.clone(),
            transport: member.transport,
            remote: member.remote.clone(),
            since: member.since,
            subscriptions: subscriptions.len(),
            queued,
            missed,
            slow,
            busiest: busiest.map(|(pattern, count)| (pattern.clone(), count)),
        }
    }
}

impl SlowSubscription {
    fn of(pattern: &Pattern, lagging: Lagging, now: Instant) -> Option<Self> {
        let Lagging { queued, capacity, queued_bytes, capacity_bytes, missed, last_missed } = lagging;
        let is_recent = last_missed.is_some_and(|at| now.saturating_duration_since(at) <= RECENT);
        let is_full = queued >= capacity.div_ceil(2) || queued_bytes >= capacity_bytes.div_ceil(2);
        if !(is_recent || is_full && queued > 0) {
            return None;
        }
        // As many of the size of those that are in it.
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

/// A client's place among [`GatewayConfig::max_clients`](crate::client::GatewayConfig::max_clients); given back on drop.
#[derive(Debug)]
pub(crate) struct Seat {
    roster: Arc<Roster>,
    key: (u64, u64),
    _permit: OwnedSemaphorePermit,
}

impl Roster {
    pub(crate) fn new(seats: usize) -> Arc<Self> {
        Arc::new(Self {
            stripes: Default::default(),
            seats: Arc::new(Semaphore::new(seats.min(Semaphore::MAX_PERMITS))),
            max: seats.min(Semaphore::MAX_PERMITS),
            waiting: Semaphore::new(MAX_WAITING),
            last_session: AtomicU64::new(0),
        })
    }

    pub(crate) fn next_session(&self) -> u64 {
        self.last_session.fetch_add(1, Relaxed) + 1
    }

    /// Takes a seat, or `None` when all are taken.
    pub(crate) fn take(self: &Arc<Self>, member: &Arc<Member>) -> Option<Seat> {
        let permit = Arc::clone(&self.seats).try_acquire_owned().ok()?;
        Some(self.seat(member, permit))
    }

    /// Leave to [wait](Self::wait), or `None` when enough others do.
    pub(crate) fn may_wait(&self) -> Option<SemaphorePermit<'_>> {
        self.waiting.try_acquire().ok()
    }

    /// Takes the next seat that becomes free in this time.
    pub(crate) async fn wait(self: &Arc<Self>, member: &Arc<Member>, patience: Duration) -> Option<Seat> {
        let permit = timeout(patience, Arc::clone(&self.seats).acquire_owned()).await.ok()?.ok()?;
        Some(self.seat(member, permit))
    }

    fn seat(self: &Arc<Self>, member: &Arc<Member>, permit: OwnedSemaphorePermit) -> Seat {
        let key = (member.instance, member.session);
        self.stripe(member.instance).lock().insert(key, Arc::clone(member));
        Seat { roster: Arc::clone(self), key, _permit: permit }
    }

    /// Other sessions of the same client: it opens a new link before it leaves a silent one.
    pub(crate) fn other_sessions(&self, of: &Member) -> Vec<Arc<Member>> {
        let stripe = self.stripe(of.instance).lock();
        let sessions = stripe.range((of.instance, 0)..=(of.instance, u64::MAX)).map(|(_, member)| member);
        sessions.filter(|member| member.peer == of.peer && member.session != of.session).cloned().collect()
    }

    pub(crate) fn taken(&self) -> usize {
        self.max - self.seats.available_permits()
    }

    pub(crate) fn list(&self) -> Vec<ClientInfo> {
        let now = Instant::now();
        let mut clients = Vec::with_capacity(self.taken());
        for stripe in &self.stripes {
            // Not held while their subscriptions are looked at.
            let members: Vec<_> = stripe.lock().values().cloned().collect();
            clients.extend(members.iter().map(|member| ClientInfo::of(member, now)));
        }
        clients.sort_by_key(|client| client.session);
        clients
    }

    fn stripe(&self, instance: u64) -> &Stripe {
        &self.stripes[(instance % STRIPES as u64) as usize]
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.roster.stripe(self.key.0).lock().remove(&self.key);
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
    fn half_full_is_slow_and_so_is_who_missed_something_lately() {
        assert_eq!(slow((49, 100), (490, 10_000), 0, None), None);
        assert_eq!(slow((50, 100), (500, 10_000), 0, None), Some((50, 100, 0)));
        assert_eq!(slow((4, 100), (5_000, 10_000), 0, None), Some((4, 8, 0)), "large messages fill it by bytes");
        assert_eq!(slow((0, 100), (0, 10_000), 7, Some(10_000)), Some((0, 100, 7)));
        assert_eq!(slow((0, 100), (0, 10_000), 7, Some(10_001)), None);
        assert_eq!(slow((0, 0), (0, 10_000), 0, None), None, "nothing waits for it");
    }
}
