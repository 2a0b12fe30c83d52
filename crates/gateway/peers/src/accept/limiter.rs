//! Limits the concurrent handshakes of one listener.
//!
//! Connections beyond the limit wait in order of arrival, so thousands of reconnecting clients need not retry. A
//! connection takes a permit only after it has sent something. One address gets at most half of the permits and half of
//! the queue, so it can delay other addresses but not lock them out.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Queued connections per handshake permit. Waiting in this queue is faster than a refused client's backoff.
const WAITING: usize = 32;

/// The most connections that one listener holds in handshake or queued for one.
pub const fn most_pending(max_pending_handshakes: usize) -> usize {
    max_pending_handshakes.saturating_mul(1 + WAITING)
}

/// Bounds one listener's running and waiting handshakes.
#[derive(Debug)]
pub struct HandshakeLimiter {
    handshakes: Arc<Semaphore>,
    waiting: Arc<Semaphore>,
    limit: usize,
    addresses: Mutex<HashMap<IpAddr, Weak<Share>>>,
}

/// The permits of one address.
#[derive(Debug)]
struct Share {
    handshakes: Arc<Semaphore>,
    waiting: Arc<Semaphore>,
}

impl Share {
    fn of(limit: usize) -> Arc<Self> {
        let half = limit.div_ceil(2);
        Arc::new(Self { handshakes: permits(half), waiting: permits(half.saturating_mul(WAITING)) })
    }
}

/// A connection's place in the queue.
#[derive(Debug)]
pub struct Queued {
    limiter: Arc<HandshakeLimiter>,
    share: Option<Arc<Share>>,
    _waiting: [Option<OwnedSemaphorePermit>; 2],
}

/// The permit to run a handshake.
#[derive(Debug)]
pub struct HandshakePermit {
    _share: Option<Arc<Share>>,
    _handshakes: [Option<OwnedSemaphorePermit>; 2],
}

impl HandshakeLimiter {
    /// Allows `limit` handshakes at once.
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            handshakes: permits(limit),
            waiting: permits(limit.saturating_mul(WAITING)),
            limit,
            addresses: Mutex::default(),
        })
    }

    /// Returns `None` if the queue, or this address's half of it, is full.
    pub fn enqueue(self: &Arc<Self>, from: Option<IpAddr>) -> Option<Queued> {
        let share = from.map(|address| self.share(address));
        let own = match &share {
            Some(share) => Some(Arc::clone(&share.waiting).try_acquire_owned().ok()?),
            None => None,
        };
        let waiting = Arc::clone(&self.waiting).try_acquire_owned().ok()?;
        Some(Queued { limiter: Arc::clone(self), share, _waiting: [own, Some(waiting)] })
    }

    fn share(&self, address: IpAddr) -> Arc<Share> {
        let mut addresses = self.addresses.lock();
        let address = network(address);
        if let Some(share) = addresses.get(&address).and_then(Weak::upgrade) {
            return share;
        }
        // Only queued connections keep a share alive, so at this size about half of the entries are dead.
        if addresses.len() >= self.limit.saturating_mul(2 * WAITING) {
            addresses.retain(|_, share| share.strong_count() > 0);
        }
        let share = Share::of(self.limit);
        addresses.insert(address, Arc::downgrade(&share));
        share
    }
}

impl Queued {
    /// Waits for a permit. Dropping the future leaves the queue.
    pub async fn acquire(self) -> HandshakePermit {
        let own = match &self.share {
            Some(share) => Arc::clone(&share.handshakes).acquire_owned().await.ok(),
            None => None,
        };
        let handshake = Arc::clone(&self.limiter.handshakes).acquire_owned().await.ok();
        HandshakePermit { _share: self.share, _handshakes: [own, handshake] }
    }
}

fn permits(count: usize) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS)))
}

/// An IPv6 host can use any address of its /64, so the whole prefix counts as one address.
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

    async fn has_to_wait(place: Queued) -> bool {
        let mut turn = pin!(place.acquire());
        poll_fn(|cx| Poll::Ready(turn.as_mut().poll(cx).is_pending())).await
    }

    #[tokio::test]
    async fn one_address_gets_half_of_the_permits_and_does_not_block_others() {
        let limiter = HandshakeLimiter::new(4);
        let mut turns = Vec::new();
        for _ in 0..2 {
            turns.push(limiter.enqueue(address(1)).expect("may wait").acquire().await);
        }
        assert!(has_to_wait(limiter.enqueue(address(1)).expect("may wait")).await);
        turns.push(limiter.enqueue(None).expect("may wait").acquire().await);
        turns.push(limiter.enqueue(address(2)).expect("may wait").acquire().await);
        assert!(has_to_wait(limiter.enqueue(address(3)).expect("may wait")).await, "all are taken");
        turns.remove(0);
        turns.push(limiter.enqueue(address(1)).expect("may wait").acquire().await);
    }

    #[test]
    fn the_queue_is_bounded_per_address_and_in_total() {
        let limiter = HandshakeLimiter::new(2);
        let mut places: Vec<_> = std::iter::from_fn(|| limiter.enqueue(address(1))).collect();
        assert_eq!(places.len(), WAITING);
        places.extend(std::iter::from_fn(|| limiter.enqueue(address(2))));
        assert_eq!(places.len(), 2 * WAITING);
        assert!(limiter.enqueue(address(3)).is_none() && limiter.enqueue(None).is_none());
        places.clear();
        assert!(limiter.enqueue(address(1)).is_some());
    }

    #[test]
    fn addresses_are_forgotten() {
        let limiter = HandshakeLimiter::new(1);
        for last in 0..=255 {
            assert!(limiter.enqueue(address(last)).is_some());
        }
        assert!(limiter.addresses.lock().len() <= 2 * WAITING);
        let (one, same) = ("2001:db8::1".parse().expect("is one"), "2001:db8::2:1".parse().expect("is one"));
        assert_eq!(network(one), network(same));
    }
}
