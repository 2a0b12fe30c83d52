//! Sends sessions to another node, many at a time. No message is lost or repeated:
//!
//! ```text
//! old node                              new node
//! stops taking from the queues
//! ── the subscriptions ───────────────► waits for older messages to pass, subscribes, and tells all nodes
//! ◄─ the sessions that it refuses ─────
//! waits for what is still on its way
//! ── all messages, and which of them ─► skips those in its own queues
//!    were queued meanwhile
//! ◄─ done ───────────────────────────── once its backup and its disk have them
//! ```

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sinew_mqtt::saved::Table;
use sinew_observe::Counter;
use sinew_peers::{AskError, Exchange, Mesh};
use sinew_wire::PeerId;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::channel::{self, Purpose};
use super::claims::Claims;
use super::client::Client;
use super::members::Members;

/// The most sessions that move together.
pub(super) const MAX_BATCH: usize = 256;
/// How long a move waits for the other nodes. After that it goes on, and reports a gap.
pub(super) const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a channel stays open for further sessions. The new node waits longer than this.
const LINGER: Duration = Duration::from_secs(2);

/// A session, and the way back to its task with whether it has moved.
type Parcel = (Box<Client>, oneshot::Sender<(Box<Client>, bool)>);

#[derive(Debug)]
pub(super) struct Sender {
    pub(super) mesh: Mesh,
    pub(super) claims: Arc<Claims>,
    pub(super) members: Arc<Members>,
    pub(super) abort: CancellationToken,
    pub(super) moved: Counter,
    /// The queue for each node that sessions are moving to.
    pub(super) queues: Mutex<HashMap<PeerId, mpsc::Sender<Parcel>>>,
}

impl Sender {
    /// Returns the session, and whether the other node has it now. Not cancel safe.
    pub(super) async fn send(self: &Arc<Self>, client: Box<Client>, to: PeerId) -> (Box<Client>, bool) {
        let (done, result) = oneshot::channel();
        let mut parcel = (client, done);
        while let Err(closed) = self.queue(to).send(parcel).await {
            parcel = closed.0;
        }
        result.await.expect("the task of a queue answers every parcel")
    }

    fn queue(self: &Arc<Self>, to: PeerId) -> mpsc::Sender<Parcel> {
        let start = || {
            let (queue, parcels) = mpsc::channel(MAX_BATCH);
            tokio::spawn(Arc::clone(self).run(to, parcels));
            queue
        };
        self.queues.lock().entry(to).or_insert_with(start).clone()
    }

    async fn run(self: Arc<Self>, to: PeerId, mut parcels: mpsc::Receiver<Parcel>) {
        let (mut channel, mut batch) = (None, Vec::new());
        loop {
            match timeout(LINGER, parcels.recv_many(&mut batch, MAX_BATCH)).await {
                Ok(0) => return,
                Ok(_) => {}
                Err(_) if parcels.is_closed() => continue,
                Err(_idle) => {
                    self.queues.lock().remove(&to);
                    parcels.close();
                    continue;
                }
            }
            let sent = self.abort.run_until_cancelled(self.send_batch(&mut channel, to, &mut batch)).await;
            let refused = sent.and_then(|sent| self.mesh.count_asked(to, channel::SUBJECT, sent).ok());
            for (client, done) in batch.drain(..) {
                let key = &client.saver.key().0;
                let has_moved = refused.as_ref().is_some_and(|refused| !refused.iter().any(|other| other == key));
                self.moved.inc_by(has_moved.into());
                let _the_runtime_is_stopping = done.send((client, has_moved));
            }
        }
    }

    /// Returns the keys that the other node has refused. Leaves `idle` empty after a failure.
    async fn send_batch(
        &self,
        idle: &mut Option<Exchange>,
        to: PeerId,
        batch: &mut [Parcel],
    ) -> Result<Vec<Vec<u8>>, AskError> {
        let mut channel = match idle.take() {
            Some(channel) => channel,
            // A node that has begun to drain accepts no link, and the dial would wait for its timeout.
            None => tokio::select! {
                opened = channel::open(&self.mesh, to, Purpose::Move) => opened?,
                () = self.members.gone(to) => return Err(AskError::Ended("the node takes no sessions".to_owned())),
            },
        };
        let mut table = Table::default();
        for (client, _) in batch.iter() {
            table.insert(client.saver.key().0.clone(), client.saver.head(&client.codec));
        }
        channel::send_table(&mut channel, &table).await?;
        let refused: Vec<Vec<u8>> = channel::receive_list(&mut channel).await?;
        let is_complete = self.claims.flush(FLUSH_TIMEOUT).await;

        let (mut table, mut taken) = (Table::default(), Vec::new());
        for (client, _) in batch {
            let key = client.saver.key().0.clone();
            if refused.iter().any(|other| *other == key) {
                continue;
            }
            if !is_complete {
                client.codec.report_gap();
            }
            taken.extend(client.store_rest().into_iter().map(|messages| (key.to_vec(), messages)));
            let mut record = client.saver.head(&client.codec);
            client.codec.save_messages(&mut record);
            table.insert(key, record);
        }
        channel::send_table(&mut channel, &table).await?;
        channel::send_list(&mut channel, &taken).await?;
        channel::receive_list::<()>(&mut channel).await?;
        *idle = Some(channel);
        Ok(refused)
    }
}
