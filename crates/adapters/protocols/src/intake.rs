//! Bounds the memory of the messages that clients are still sending.
//!
//! A connection may buffer a small part of a message freely. For more it needs a *ticket*, and without one it is not
//! read. A ticket covers the whole message, so that no holder waits for another.

use std::sync::Arc;
use std::time::Duration;

use sinew_core::{Budget, Reservation};
use sinew_observe::Counter;
use sinew_wire::Refusal;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// The bytes of a message that need no ticket.
pub(crate) const FREE_BYTES: usize = 64 << 10;

/// Permits count in this many bytes, so that they fit into a `u32`.
const UNIT: usize = 1 << 10;

/// The tickets cover this part of the queue memory.
const SHARE: usize = 4;

#[derive(Debug, Clone)]
pub(crate) struct Intake {
    budget: Arc<Budget>,
    free: Arc<Semaphore>,
    size: u32,
    patience: Duration,
    refused: Counter,
}

#[derive(Debug)]
pub(crate) struct Ticket {
    permit: OwnedSemaphorePermit,
    /// `None` if the queues have filled the budget. They must not keep a client from publishing.
    _memory: Option<Reservation>,
}

impl Intake {
    pub(crate) fn new(budget: Arc<Budget>, patience: Duration, refused: Counter) -> Self {
        let size = u32::try_from(budget.limit() / SHARE / UNIT).unwrap_or(u32::MAX).max(1);
        Self { budget, free: Arc::new(Semaphore::new(size as usize)), size, patience, refused }
    }

    /// Waits behind the earlier messages. Cancel safe.
    pub(crate) async fn ticket(self, bytes: usize) -> Result<Ticket, Refusal> {
        let units = u32::try_from(bytes.div_ceil(UNIT)).unwrap_or(u32::MAX).min(self.size);
        let Ok(Ok(permit)) = timeout(self.patience, self.free.acquire_many_owned(units)).await else {
            self.refused.inc();
            let text = "too many large messages are arriving at once: try again, or raise limits.queue_memory";
            return Err(Refusal::Unavailable(text.to_owned()));
        };
        Ok(Ticket { permit, _memory: self.budget.try_reserve(bytes) })
    }
}

impl Ticket {
    /// Whether another client would have to wait for a ticket like this one.
    pub(crate) fn is_scarce(&self) -> bool {
        self.permit.semaphore().available_permits() < self.permit.num_permits()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tickets_count_in_the_budget_and_are_awaited_for_a_time() {
        let (budget, refused) = (Arc::new(Budget::new(8 << 20)), Counter::default());
        let intake = Intake::new(Arc::clone(&budget), Duration::from_millis(10), refused.clone());
        let ticket = || intake.clone().ticket(1 << 20);

        let (first, second) = (ticket().await.unwrap(), ticket().await.unwrap());
        assert_eq!((budget.used(), second.is_scarce()), (2 << 20, true));
        assert!(matches!(ticket().await, Err(Refusal::Unavailable(_))));
        assert_eq!(refused.get(), 1);

        let (third, ()) = tokio::join!(ticket(), async { drop(first) });
        drop((second, third.unwrap()));
        assert_eq!(budget.used(), 0);
    }
}
