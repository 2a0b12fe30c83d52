//! A worker's identity, and the messages that it has fetched but not handed out.
//!
//! These go back to the consumer after a short time, at no cost to them. A task sees to that, because a busy application
//! does not call its worker.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_connection::clock;
use sinew_wire::stream::{ConsumerRef, Operation, Page, Pull, Request};
use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;

use super::error::StreamError;
use super::message::{StoredMessage, Unread};
use super::receipt::Receipt;
use crate::client::Client;
use crate::state::Shared;

/// How long fetched messages wait for the application, unless that is over a quarter of their timeout.
const HOLD_TIME: Duration = Duration::from_millis(250);

/// A worker's deliveries share it, so it ends only after the last of them.
pub(super) struct Lease {
    pub(super) client: Client,
    pub(super) consumer: ConsumerRef,
    /// The same for attempts, which must not keep the lease alive.
    pub(super) shared_consumer: Arc<ConsumerRef>,
    pub(super) worker: u64,
    held: Mutex<Held>,
    /// Serves the last pull. It outlives the worker, because the node may still answer.
    task: Mutex<Option<AbortOnDropHandle<()>>>,
}

#[derive(Default)]
struct Held {
    unread: Unread,
    /// When they go back.
    until: Option<Instant>,
    /// The client's count when they arrived.
    lost_links: u64,
    returned: Option<Receipt>,
}

/// Describes the messages that a pull has brought.
pub(super) struct Arrival {
    pub(super) at: Instant,
    pub(super) ack_wait: Duration,
    pub(super) messages: usize,
    /// See [`Unread::most_deliveries_waiting`].
    pub(super) most_deliveries_waiting: u32,
    /// The first message is on its last attempt, and an earlier one has ended without an answer.
    pub(super) is_suspect: bool,
}

pub(super) type Pulling = oneshot::Receiver<Result<Arrival, StreamError>>;

impl Lease {
    pub(super) fn new(client: &Client, consumer: ConsumerRef) -> Arc<Self> {
        let worker = rand::random();
        client.shared().state.lock().streams.workers.insert(worker, consumer.clone());
        Arc::new(Self {
            client: client.clone(),
            shared_consumer: Arc::new(consumer.clone()),
            consumer,
            worker,
            held: Mutex::default(),
            task: Mutex::default(),
        })
    }

    /// Fetches messages. `lateness` is how long the last ones went unnoticed.
    pub(super) fn pull(self: &Arc<Self>, number: u64, max: u32, lateness: Duration) -> Pulling {
        let request = Request::Pull(Pull { consumer: self.consumer.clone(), worker: self.worker, number, max });
        let shared = Arc::clone(self.client.shared());
        let lease = Arc::downgrade(self);
        let (arrived, pulling) = oneshot::channel();

        let task = async move {
            let (unread, page) = match fetch(&shared, &request).await {
                Ok(fetched) => fetched,
                Err(error) => return drop(arrived.send(Err(error))),
            };

            // An application that only looks now and then must still find its message.
            let ack_wait = Duration::from_millis(page.ack_wait_ms);
            let hold = HOLD_TIME.min(ack_wait / 4).max(2 * lateness).min(ack_wait / 2);
            let Some(arrival) = lease.upgrade().map(|lease| lease.hold(unread, &page, hold)) else { return };
            if arrived.send(Ok(arrival)).is_ok() {
                tokio::time::sleep(hold).await;
            }
            if let Some(lease) = lease.upgrade() {
                lease.give_back();
            }
        };
        *self.task.lock() = Some(self.client.shared().clock.spawn(task));
        pulling
    }

    fn hold(&self, unread: Unread, page: &Page, time: Duration) -> Arrival {
        let at = clock::now();
        let arrival = Arrival {
            at,
            ack_wait: Duration::from_millis(page.ack_wait_ms),
            is_suspect: page.at_end,
            messages: unread.len(),
            most_deliveries_waiting: unread.most_deliveries_waiting(),
        };
        *self.held.lock() = Held { unread, until: Some(at + time), lost_links: self.lost_links(), returned: None };
        arrival
    }

    /// The next message, if it is certain that this worker still has it.
    pub(super) fn pop(&self) -> Option<StoredMessage> {
        let mut held = self.held.lock();
        // The task is late if the process was suspended. And a node redelivers the messages of a lost link.
        if held.until.is_some_and(|until| clock::now() < until) && held.lost_links == self.lost_links() {
            return held.unread.pop();
        }

        drop(held);
        self.give_back();
        None
    }

    pub(super) fn has_unread(&self) -> bool {
        !self.held.lock().unread.is_empty()
    }

    /// Returns the unread messages to the consumer.
    pub(super) fn give_back(&self) {
        let mut held = self.held.lock();
        let seqs: Vec<_> = std::iter::from_fn(|| held.unread.pop()).map(|message| message.seq()).collect();
        if !seqs.is_empty() {
            let operation = Operation::Return { consumer: self.consumer.clone(), worker: self.worker, seqs };
            held.returned = Some(self.write(operation));
        }
    }

    /// The outcome of [`Lease::give_back`], if that has returned any messages since the last pull.
    pub(super) fn take_returned(&self) -> Option<Receipt> {
        self.held.lock().returned.take()
    }

    /// It needs no room, because the node limits the messages that a worker holds.
    pub(super) fn write(&self, operation: Operation) -> Receipt {
        let shared = self.client.shared();
        shared.with(|state| shared.write(state, |writes| writes.push(operation, None, false, clock::now())))
    }

    fn lost_links(&self) -> u64 {
        self.client.shared().state.lock().streams.lost_links
    }
}

impl Drop for Lease {
    /// Returns the messages that the application never saw.
    fn drop(&mut self) {
        *self.task.get_mut() = None;
        self.client.shared().state.lock().streams.workers.remove(&self.worker);
        drop(self.write(Operation::Release { consumer: self.consumer.clone(), worker: self.worker, failed: false }));
    }
}

async fn fetch(shared: &Shared, pull: &Request) -> Result<(Unread, Page), StreamError> {
    let asked = clock::now();
    let (unread, page) = ask(shared, pull).await?;

    // After a long wait, nobody knows how long the answer was under way. Repeating a pull renews its messages.
    if !unread.is_empty() && clock::since(asked) > Duration::from_millis(page.ack_wait_ms) / 4 {
        return ask(shared, pull).await;
    }
    Ok((unread, page))
}

async fn ask(shared: &Shared, pull: &Request) -> Result<(Unread, Page), StreamError> {
    Unread::decode(shared.repeat(pull, &mut String::new()).await?)
}
