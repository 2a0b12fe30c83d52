//! What each login holds on this node, for its quotas. It is counted without a quota too, since the list may change.

use std::sync::Arc;
use std::time::Instant;

use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_access::{Meter, Name, OverQuota, Permit, Quota};

/// A client connects again before the node knows that its old connection is dead. So two may share a seat.
const PER_SEAT: u8 = 2;

#[derive(Debug)]
pub(crate) struct Usage {
    pub(crate) meter: Arc<Meter>,
    connections: Seats,
    sessions: Seats,
}

/// The number of holders, by a number that identifies their client.
type Seats = Mutex<HashMap<u64, u8>>;

impl Usage {
    /// Takes a seat for a connection or session. With a permit, only within its quota.
    pub(crate) fn take(
        self: &Arc<Self>,
        quota: Quota,
        client: u64,
        permit: Option<&Permit>,
    ) -> Result<Seat, OverQuota> {
        let mut seats = self.seats(quota).lock();
        let client = if seats.get(&client) == Some(&PER_SEAT) { rand::random() } else { client };
        if let Some(permit) = permit.filter(|_| !seats.contains_key(&client)) {
            permit.check_quota(quota, || seats.len() as u64 + 1)?;
        }

        *seats.entry(client).or_default() += 1;
        Ok(Seat { usage: Arc::clone(self), quota, client })
    }

    fn seats(&self, quota: Quota) -> &Seats {
        if quota == Quota::Sessions { &self.sessions } else { &self.connections }
    }
}

/// Counts against a quota of its login until it is dropped.
#[derive(Debug)]
pub struct Seat {
    usage: Arc<Usage>,
    quota: Quota,
    client: u64,
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut seats = self.usage.seats(self.quota).lock();
        if let Some(holders @ 2..) = seats.remove(&self.client) {
            seats.insert(self.client, holders - 1);
        }
    }
}

/// Holds the logins that are admitted or have sent ahead of their rate. The others go whenever it has doubled.
#[derive(Debug, Default)]
pub(crate) struct Usages {
    by_login: HashMap<Name, Arc<Usage>>,
    sweep_at: usize,
}

impl Usages {
    pub(crate) fn of(&mut self, login: &Name, now: Instant) -> Arc<Usage> {
        if self.by_login.len() > self.sweep_at {
            self.by_login.retain(|_, usage| Arc::strong_count(usage) > 1 || !usage.meter.is_settled(now));
            self.sweep_at = 2 * self.by_login.len();
            self.by_login.shrink_to(self.sweep_at);
        }

        let new =
            || Usage { meter: Arc::new(Meter::new(now)), connections: Seats::default(), sessions: Seats::default() };
        Arc::clone(self.by_login.entry(login.clone()).or_insert_with(|| Arc::new(new())))
    }

    pub(crate) fn len(&self) -> usize {
        self.by_login.len()
    }
}
