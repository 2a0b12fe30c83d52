use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use sinew_connection::sleep_until;
use sinew_pubsub::Inbound;
use tokio::sync::{Mutex, Notify, OwnedMutexGuard};
use tokio_util::sync::CancellationToken;

/// The receiving state for one incarnation of a member. It outlives the links to that member, and one link at a time
/// holds it, which keeps the count of received frames exact.
#[derive(Debug)]
pub(crate) struct InboundLock {
    /// `None` once the incarnation has ended.
    inbound: Arc<Mutex<Option<Inbound>>>,
    /// Sessions that wait for the lock. A session whose link has ended releases it for them.
    waiters: AtomicUsize,
    new_waiter: Notify,
}

impl InboundLock {
    pub(crate) fn new(inbound: Inbound) -> Arc<Self> {
        let inbound = Arc::new(Mutex::new(Some(inbound)));
        Arc::new(Self { inbound, waiters: AtomicUsize::new(0), new_waiter: Notify::new() })
    }

    /// Waits until no other link holds the lock. `None` if the incarnation has ended.
    pub(crate) async fn acquire(self: &Arc<Self>) -> Option<InboundGuard> {
        let _waiter = Waiter::new(self);
        let inbound = Arc::clone(&self.inbound).lock_owned().await;
        inbound.is_some().then(|| InboundGuard { lock: Arc::clone(self), inbound })
    }

    /// Waits until the last link has ended and its messages are delivered, then drops the state.
    pub(crate) async fn close(&self) {
        *self.inbound.lock().await = None;
    }
}

/// Held by the current link to a member.
#[derive(Debug)]
pub(crate) struct InboundGuard {
    lock: Arc<InboundLock>,
    inbound: OwnedMutexGuard<Option<Inbound>>,
}

impl InboundGuard {
    pub(crate) fn inbound(&mut self) -> &mut Inbound {
        self.inbound.as_mut().expect("checked when the lock was taken, and closing needs the same lock")
    }

    /// Keeps delivering blocked runs after the link has ended, until none is left or a new link takes over.
    pub(crate) async fn deliver_blocked(mut self, stop: &CancellationToken) {
        let lock = Arc::clone(&self.lock);
        let inbound = self.inbound();
        let woken = inbound.woken();
        while inbound.is_blocked() {
            // Created before the check, so that a waiter that arrives in between is not missed.
            let new_waiter = lock.new_waiter.notified();
            if lock.waiters.load(Ordering::Acquire) > 0 {
                return;
            }
            tokio::select! {
                () = new_waiter => return,
                () = stop.cancelled() => return,
                () = woken.notified() => {}
                () = sleep_until(inbound.deadline()) => {}
            }
            inbound.advance(Instant::now());
            tokio::task::yield_now().await;
        }
    }
}

struct Waiter<'a>(&'a InboundLock);

impl<'a> Waiter<'a> {
    fn new(lock: &'a InboundLock) -> Self {
        lock.waiters.fetch_add(1, Ordering::AcqRel);
        lock.new_waiter.notify_waiters();
        Self(lock)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.waiters.fetch_sub(1, Ordering::AcqRel);
    }
}
