use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use sinew_pubsub::Inbound;
use tokio::sync::{Mutex, Notify, OwnedMutexGuard};
use tokio_util::sync::CancellationToken;

use crate::realm::time::sleep_until;

/// What is taken of one incarnation of a node: by exactly one link at a time, and it outlives them all.
#[derive(Debug)]
pub(crate) struct Seat {
    /// Nothing once the incarnation is over.
    inbound: Arc<Mutex<Option<Inbound>>>,
    /// Sessions that want it, so that one that only looks after what is parked gives it up.
    wanted: AtomicUsize,
    wants: Notify,
}

/// The node is gone: there will be no link to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Gone;

impl Seat {
    pub(crate) fn new(inbound: Inbound) -> Arc<Self> {
        let inbound = Arc::new(Mutex::new(Some(inbound)));
        Arc::new(Self { inbound, wanted: AtomicUsize::new(0), wants: Notify::new() })
    }

    /// Waits until no other link has it.
    pub(crate) async fn lease(self: &Arc<Self>) -> Result<Lease, Gone> {
        let _wanting = Wanting::new(self);
        let inbound = Arc::clone(&self.inbound).lock_owned().await;
        if inbound.is_none() {
            return Err(Gone);
        }
        Ok(Lease { seat: Arc::clone(self), inbound })
    }

    /// Waits until the last link has ended, and what had come over it is delivered.
    pub(crate) async fn close(&self) {
        *self.inbound.lock().await = None;
    }
}

/// The right to be the link with a node.
#[derive(Debug)]
pub(crate) struct Lease {
    seat: Arc<Seat>,
    inbound: OwnedMutexGuard<Option<Inbound>>,
}

impl Lease {
    pub(crate) fn inbound(&mut self) -> &mut Inbound {
        self.inbound.as_mut().expect("a lease is given with one, and only closing takes it, under the same lock")
    }

    /// After the link: goes on with what is parked, until nothing is or somebody else wants the lease.
    pub(crate) async fn linger(mut self, stop: &CancellationToken) {
        let seat = Arc::clone(&self.seat);
        let inbound = self.inbound();
        let woken = inbound.woken();
        while inbound.is_parked() {
            let wants = seat.wants.notified();
            tokio::pin!(wants);
            // Before looking, so that nobody is missed in between.
            wants.as_mut().enable();
            if seat.wanted.load(Ordering::Acquire) > 0 {
                return;
            }
            tokio::select! {
                () = wants => return,
                () = stop.cancelled() => return,
                () = woken.notified() => {}
                () = sleep_until(inbound.deadline()) => {}
            }
            inbound.advance(Instant::now());
        }
    }
}

struct Wanting<'a>(&'a Seat);

impl<'a> Wanting<'a> {
    fn new(seat: &'a Seat) -> Self {
        seat.wanted.fetch_add(1, Ordering::AcqRel);
        seat.wants.notify_waiters();
        Self(seat)
    }
}

impl Drop for Wanting<'_> {
    fn drop(&mut self) {
        self.0.wanted.fetch_sub(1, Ordering::AcqRel);
    }
}
