//! The links that carry Raft's messages. Each replica dials two to every other one: one for appends, one for the rest.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use sinew_wire::PeerId;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use crate::channel::Channel;
use crate::consensus::message::Envelope;
use crate::error::{LogError, Result};
use crate::host::{self, HashMap};
use crate::network::{LogId, Purpose};
use crate::shared::{Event, Shared};

const REDIAL: Duration = Duration::from_millis(200);
/// A dial that takes this long gets a parallel one, because the node may have come back since it started.
const SLOW_DIAL: Duration = Duration::from_secs(1);

/// The sender of a link, once it has been open.
type Slot = Arc<Mutex<Option<mpsc::Sender<Bytes>>>>;

struct Pair {
    links: [(Slot, AbortOnDropHandle<()>); 2],
    /// The run of the other replica, once it has dialled this one.
    run: Option<u64>,
    used: bool,
}

pub(super) struct Links {
    shared: Arc<Shared>,
    purpose: Purpose,
    pairs: HashMap<PeerId, Pair>,
}

impl Links {
    pub(super) fn new(shared: Arc<Shared>, id: LogId) -> Self {
        Self { shared, purpose: Purpose::Raft { id, run: host::random() }, pairs: HashMap::default() }
    }

    fn pair(&mut self, node: PeerId) -> &mut Pair {
        let link = |_| {
            let slot = Slot::default();
            let task = tokio::spawn(keep_open(Arc::clone(&self.shared), node, self.purpose, Arc::clone(&slot)));
            (slot, AbortOnDropHandle::new(task))
        };
        self.pairs.entry(node).or_insert_with(|| Pair { links: std::array::from_fn(link), run: None, used: true })
    }

    /// Returns false if the link is down or its queue is full. Raft repeats what is lost.
    pub(super) fn send(&mut self, node: PeerId, envelope: &Envelope) -> bool {
        let pair = self.pair(node);
        pair.used = true;
        let sender = pair.links[usize::from(envelope.is_append())].0.lock();
        // Empty appends pile up behind a large batch, and must leave room for the next ones.
        let is_empty = envelope.is_append() && !envelope.has_batches();
        let sender = sender.as_ref().filter(|sender| !is_empty || sender.capacity() > sender.max_capacity() / 2);
        let permit = sender.and_then(|sender| sender.try_reserve().ok());
        permit.map(|permit| permit.send(envelope.encode())).is_some()
    }

    /// Redials at once if the other replica has restarted. The old links would take seconds to time out.
    pub(super) fn connected(&mut self, node: PeerId, run: u64) {
        if self.pair(node).run.is_some_and(|known| known != run) {
            self.pairs.remove(&node);
        }
        self.pair(node).run = Some(run);
    }

    /// Closes the links that have not been used since the last call.
    pub(super) fn close_unused(&mut self) {
        self.pairs.retain(|_, pair| std::mem::take(&mut pair.used));
    }
}

async fn keep_open(shared: Arc<Shared>, node: PeerId, purpose: Purpose, slot: Slot) {
    loop {
        match dial(&shared, node, purpose).await {
            Ok(Channel { tx, .. }) => {
                *slot.lock() = Some(tx.clone());
                tx.closed().await;
            }
            Err(error) => debug!(%error, "no link to a replica"),
        }
        sleep(REDIAL).await;
    }
}

async fn dial(shared: &Shared, node: PeerId, purpose: Purpose) -> Result<Channel> {
    let mut dials = FuturesUnordered::new();
    loop {
        dials.push(shared.open(node, purpose));
        if let Ok(Some(result)) = tokio::time::timeout(SLOW_DIAL, dials.next()).await {
            return result;
        }
    }
}

/// Passes the messages of an accepted link to the replica's task.
pub(crate) async fn receive(shared: &Shared, mut channel: Channel, id: LogId, run: u64) -> Result<()> {
    // Closing the link while no replica of this log runs would only cause redials.
    let events = loop {
        match shared.running() {
            Ok(running) if shared.log_id() == Some(id) => break running.events,
            _ => drop(channel.receive_bytes().await?),
        }
    };
    let mut event = Event::Connected(channel.peer, run);
    loop {
        events.send(event).await.map_err(|_| LogError::not_running())?;
        let envelope = Envelope::decode(channel.receive_bytes().await?).ok_or_else(|| channel.malformed())?;
        event = Event::Message(channel.peer, Box::new(envelope));
    }
}
