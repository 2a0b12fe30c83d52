//! The ways to and from the other operators. Each has its own client, outbox and subscription, so none can delay another.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use sinew_client::{Builder, Client, Event, Identity, Reconnect, Subscription};
use sinew_ledger::{MAX_MESSAGE, Member, Roster};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::sleep;

/// Beyond these, messages to an operator are dropped and counted. The protocol repeats what matters.
const OUTBOX_MESSAGES: usize = 1_024;
const OUTBOX_BYTES: usize = 8 << 20;
/// Messages from an operator that wait in the program. More wait at the node, which drops the oldest.
const INBOX_MESSAGES: usize = 32;
pub(crate) const RETRY: Duration = Duration::from_millis(500);

/// The topic on which this operator's messages arrive, in each other realm.
pub(crate) fn topic_of(ledger: &str, operator: &str) -> String {
    format!("ledger.{ledger}.from.{operator}")
}

/// A client that is back within a second after its node.
pub(crate) fn client_for(ledger: &str, identity: Identity) -> Builder {
    let reconnect = Reconnect { max_delay: RETRY, ..Reconnect::default() };
    Client::builder()
        .name(format!("sinew-ledger {ledger}"))
        .identity(identity)
        .reconnect(reconnect)
        .max_message_bytes(MAX_MESSAGE)
}

/// What the two tasks of a link report.
struct Shared {
    /// The client in the other realm, or why the last attempt failed.
    client: Mutex<Result<Client, Option<String>>>,
    subscription_problem: Mutex<Option<String>>,
    missed: AtomicU64,
}

pub(crate) struct Link {
    outbox: mpsc::Sender<(Bytes, OwnedSemaphorePermit)>,
    room: Arc<Semaphore>,
    pub(crate) inbox: mpsc::Receiver<Bytes>,
    shared: Arc<Shared>,
    /// Messages that did not fit into the outbox.
    pub(crate) unsent: u64,
}

impl Link {
    /// Subscribes at the own node, and starts to connect to the other's. `wake` is notified of each message.
    pub(crate) async fn open(
        roster: &Roster,
        me: u8,
        other: &Member,
        home: &Client,
        identity: &Identity,
        wake: &Arc<Notify>,
    ) -> anyhow::Result<Self> {
        let topic = topic_of(roster.name(), &other.name);
        let subscription =
            home.subscribe(&topic).await.map_err(|error| anyhow::anyhow!("cannot subscribe to {topic}: {error}"))?;
        let ((outbox, unsent), (arrivals, inbox)) = (mpsc::channel(OUTBOX_MESSAGES), mpsc::channel(INBOX_MESSAGES));
        let client = Mutex::new(Err(None));
        let shared = Arc::new(Shared { client, subscription_problem: Mutex::default(), missed: AtomicU64::new(0) });
        tokio::spawn(listen(
            home.clone(),
            subscription,
            other.clone(),
            arrivals,
            Arc::clone(wake),
            Arc::clone(&shared),
        ));
        let (ledger, topic) = (roster.name().to_owned(), topic_of(roster.name(), roster.name_of(me)));
        tokio::spawn(speak(
            ledger,
            topic,
            identity.clone().without_realm(),
            other.clone(),
            unsent,
            Arc::clone(&shared),
        ));
        Ok(Self { outbox, room: Arc::new(Semaphore::new(OUTBOX_BYTES)), inbox, shared, unsent: 0 })
    }

    /// Never waits.
    pub(crate) fn send(&mut self, message: Bytes) {
        let room = Arc::clone(&self.room).try_acquire_many_owned(message.len() as u32);
        if !room.is_ok_and(|room| self.outbox.try_send((message, room)).is_ok()) {
            self.unsent += 1;
        }
    }

    /// Whether a page would leave room for votes.
    pub(crate) fn has_room_for_page(&self) -> bool {
        self.room.available_permits() > OUTBOX_BYTES / 2
    }

    /// Messages that the own node dropped, or that somebody else published on the operator's topic.
    pub(crate) fn missed(&self) -> u64 {
        self.shared.missed.load(Ordering::Relaxed)
    }

    pub(crate) fn problem(&self) -> Option<String> {
        let sending = match &*self.shared.client.lock() {
            Ok(client) if client.connection().is_none() => Some("the connection to its node is lost".to_owned()),
            Ok(_) => None,
            Err(problem) => problem.clone(),
        };
        sending.or_else(|| self.shared.subscription_problem.lock().clone())
    }
}

async fn listen(
    home: Client,
    mut subscription: Subscription,
    other: Member,
    arrivals: mpsc::Sender<Bytes>,
    wake: Arc<Notify>,
    shared: Arc<Shared>,
) {
    loop {
        while let Some(event) = subscription.next().await {
            match event {
                Event::Message(message) if message.publisher() == other.key => {
                    // A copy, so that a kept entry does not hold the connection's whole read buffer.
                    if arrivals.send(Bytes::copy_from_slice(message.payload())).await.is_err() {
                        return;
                    }
                    wake.notify_one();
                }
                Event::Message(_) => _ = shared.missed.fetch_add(1, Ordering::Relaxed),
                Event::Lagged(count) => _ = shared.missed.fetch_add(count, Ordering::Relaxed),
                _ => {}
            }
        }
        sleep(RETRY).await;
        let again = home.subscribe(subscription.pattern().to_string()).await.map(|again| subscription = again);
        *shared.subscription_problem.lock() =
            again.err().map(|error| format!("cannot subscribe to its topic: {error}"));
    }
}

async fn speak(
    ledger: String,
    topic: String,
    identity: Identity,
    other: Member,
    mut unsent: mpsc::Receiver<(Bytes, OwnedSemaphorePermit)>,
    shared: Arc<Shared>,
) {
    while !unsent.is_closed() {
        let attempt = async {
            let client =
                client_for(&ledger, identity.clone()).server(&other.servers).realm(&other.realm).connect().await?;
            *shared.client.lock() = Ok(client.clone());
            let publisher = client.publisher(&topic)?;
            while let Some((message, _room)) = unsent.recv().await {
                publisher.publish(message).await?;
                if let Some(denial) = client.last_denial() {
                    anyhow::bail!("its node denies our messages: {denial}");
                }
            }
            Ok(())
        };
        if let Err(problem) = attempt.await {
            *shared.client.lock() = Err(Some(problem.to_string()));
            sleep(RETRY).await;
        }
    }
}
