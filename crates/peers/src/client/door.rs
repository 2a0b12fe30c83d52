//! Who may shake hands, at one listener.
//!
//! A handshake costs work and a place. Those who want one wait for their turn, in the order in which they came, so that
//! thousands who come back at once are served one after the other and need not try again. Who says nothing has no turn, and
//! one address never has more than half of the places: it can keep others waiting, but not out.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How many may wait for each one that has its turn. A client that is refused pauses before it tries again, longer than it would
/// have waited here.
const WAITING: usize = 32;

/// Connections that one listener holds before they are anybody's, with this
/// [`max_pending_handshakes`](crate::client::GatewayConfig::max_pending_handshakes): those that shake hands, and those that wait for it.
pub const fn most_pending(max_pending_handshakes: usize) -> usize {
    max_pending_handshakes.saturating_mul(1 + WAITING)
}

/// The door of one listener.
#[derive(Debug)]
pub(crate) struct Door {
    handshakes: Arc<Semaphore>,
    waiting: Arc<Semaphore>,
    limit: usize,
    addresses: Mutex<HashMap<IpAddr, Weak<Share>>>,
}

/// What one address may have.
#[derive(Debug)]
struct Share {
    handshakes: Arc<Semaphore>,
    waiting: Arc<Semaphore>,
}

impl Share {
    fn of(limit: usize) -> Arc<Self> {
        let half = limit.div_ceil(2);
        Arc::new(Self { handshakes: places(half), waiting: places(half.saturating_mul(WAITING)) })
    }
}

/// A place among those who wait.
#[derive(Debug)]
pub(crate) struct Place {
    door: Arc<Door>,
    share: Option<Arc<Share>>,
    _waiting: [Option<OwnedSemaphorePermit>; 2],
}

/// A place among those who shake hands.
#[derive(Debug)]
pub(crate) struct Turn {
    _share: Option<Arc<Share>>,
    _handshakes: [Option<OwnedSemaphorePermit>; 2],
}

impl Door {
    /// For at most so many handshakes at once.
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            handshakes: places(limit),
            waiting: places(limit.saturating_mul(WAITING)),
            limit,
            addresses: Mutex::default(),
        })
    }

    /// A place to wait, or `None` when there is none left, or none for this address.
    pub(crate) fn enter(self: &Arc<Self>, from: Option<IpAddr>) -> Option<Place> {
        let share = from.map(|address| self.share(address));
        let own = match &share {
            Some(share) => Some(Arc::clone(&share.waiting).try_acquire_owned().ok()?),
            None => None,
        };
        let waiting = Arc::clone(&self.waiting).try_acquire_owned().ok()?;
        Some(Place { door: Arc::clone(self), share, _waiting: [own, Some(waiting)] })
    }

    fn share(&self, address: IpAddr) -> Arc<Share> {
        let mut addresses = self.addresses.lock();
        let address = network(address);
        if let Some(share) = addresses.get(&address).and_then(Weak::upgrade) {
            return share;
        }
        // As many as wait are in use; the others are forgotten when there are twice as many.
        if addresses.len() >= self.limit.saturating_mul(2 * WAITING) {
            addresses.retain(|_, share| share.strong_count() > 0);
        }
        let share = Share::of(self.limit);
        addresses.insert(address, Arc::downgrade(&share));
        share
    }
}

impl Place {
    /// Waits for a turn. Who drops it gives its place up.
    pub(crate) async fn turn(self) -> Turn {
        let own = match &self.share {
            Some(share) => Arc::clone(&share.handshakes).acquire_owned().await.ok(),
            None => None,
        };
        let handshake = Arc::clone(&self.door.handshakes).acquire_owned().await.ok();
        Turn { _share: self.share, _handshakes: [own, handshake] }
    }
}

fn places(count: usize) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS)))
}

/// One host has as many IPv6 addresses as it likes, within one network.
fn network(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
        v4 @ IpAddr::V4(_) => v4,
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::pin;
    use std::task::Poll;

    use super::*;

    fn address(last: u8) -> Option<IpAddr> {
        Some([10, 0, 0, last].into())
    }

    async fn has_to_wait(place: Place) -> bool {
        let mut turn = pin!(place.turn());
        poll_fn(|cx| Poll::Ready(turn.as_mut().poll(cx).is_pending())).await
    }

    #[tokio::test]
    async fn one_address_has_half_of_the_places_and_others_go_on() {
        let door = Door::new(4);
        let mut turns = Vec::new();
        for _ in 0..2 {
            turns.push(door.enter(address(1)).expect("may wait").turn().await);
        }
        assert!(has_to_wait(door.enter(address(1)).expect("may wait")).await);
        turns.push(door.enter(None).expect("may wait").turn().await);
        turns.push(door.enter(address(2)).expect("may wait").turn().await);
        assert!(has_to_wait(door.enter(address(3)).expect("may wait")).await, "all are taken");
        turns.remove(0);
        turns.push(door.enter(address(1)).expect("may wait").turn().await);
    }

    #[test]
    fn places_to_wait_are_bounded_for_each_address_and_in_all() {
        let door = Door::new(2);
        let mut places: Vec<_> = std::iter::from_fn(|| door.enter(address(1))).collect();
        assert_eq!(places.len(), WAITING);
        places.extend(std::iter::from_fn(|| door.enter(address(2))));
        assert_eq!(places.len(), 2 * WAITING);
        assert!(door.enter(address(3)).is_none() && door.enter(None).is_none());
        places.clear();
        assert!(door.enter(address(1)).is_some());
    }

    #[test]
    fn addresses_are_forgotten() {
        let door = Door::new(1);
        for last in 0..=255 {
            assert!(door.enter(address(last)).is_some());
        }
        assert!(door.addresses.lock().len() <= 2 * WAITING);
        let (one, same) = ("2001:db8::1".parse().expect("is one"), "2001:db8::2:1".parse().expect("is one"));
        assert_eq!(network(one), network(same));
    }
}
