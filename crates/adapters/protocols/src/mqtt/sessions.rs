//! The sessions of this node, from the end of a connection until they are resumed, move away or end.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sinew_mqtt::MqttConfig;
use sinew_mqtt::saved::{Link, Record, Table};
use sinew_observe::Counter;
use sinew_wire::{PeerId, Refusal};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::backups::Backups;
use super::claims::{Claim, Claims};
use super::client::{Client, Due};
use super::key::Key;
use super::members::Members;
use super::records::Records;
use super::registry::{Fate, Hold, Registry, Request, Takeover};
use super::send::Sender;
use crate::context::Context;

/// How long a will waits for the other nodes to say whether its client is connected there.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// A draining node offers a session to this many others before it leaves it in its file.
const MAX_OFFERS: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) evicted: Counter,
    pub(super) claims_timed_out: Counter,
    pub(super) moved: Counter,
    pub(super) recovered: Counter,
    pub(super) not_restored: Counter,
    pub(super) save_failures: Counter,
    pub(super) backups_refused: Counter,
}

#[derive(Debug)]
pub(super) struct Sessions {
    pub(super) context: Arc<Context>,
    pub(super) config: MqttConfig,
    pub(super) registry: Arc<Registry>,
    pub(super) records: Arc<Records>,
    pub(super) backups: Backups,
    pub(super) members: Arc<Members>,
    pub(super) claims: Arc<Claims>,
    /// `None` on a standalone node.
    sender: Option<Arc<Sender>>,
    /// The newest `max_clients` wills that this node has published for a failed node, with their sessions' `used_ms`.
    pub(super) recovered_wills: Mutex<VecDeque<(Key, u64)>>,
    pub(super) counters: Counters,
    /// Cancelled soon after a drain has begun, when the sessions should move away.
    pub(super) leaving: CancellationToken,
    /// Cancelled during a drain, when no client is left that could publish.
    pub(super) quiet: CancellationToken,
    /// Cancelled after that, when no record can change any more.
    pub(super) closed: CancellationToken,
}

impl Sessions {
    pub(super) fn new(context: &Arc<Context>, config: MqttConfig) -> Arc<Self> {
        let (members, counters) = (Arc::default(), Counters::default());
        let claims = Arc::new(Claims::new(context.limits.node, &context.pubsub, &members));
        let sender = context.gateway.services().mesh.map(|mesh| {
            let (claims, abort, moved) = (Arc::clone(&claims), context.abort.clone(), counters.moved.clone());
            Arc::new(Sender { mesh, claims, members: Arc::clone(&members), abort, moved, queues: Mutex::default() })
        });
        Arc::new(Self {
            context: Arc::clone(context),
            backups: Backups::new(&config.budget, context.limits.max_clients),
            config,
            registry: Arc::default(),
            records: Arc::default(),
            members,
            claims,
            sender,
            recovered_wills: Mutex::default(),
            counters,
            leaving: CancellationToken::new(),
            quiet: CancellationToken::new(),
            closed: CancellationToken::new(),
        })
    }

    /// See [`Client::resubscribe`]. Also fails during a drain.
    pub(super) fn resubscribe(&self, key: &Key, record: &Record) -> Result<Box<Client>, Refusal> {
        let client = Client::resubscribe(&self.context, &self.config, &self.records, key, record)?;
        // Checked last, because from now on a drain waits for this session.
        if self.context.draining.is_cancelled() { Err(Refusal::Draining) } else { Ok(client) }
    }

    pub(super) fn restore_all(self: &Arc<Self>, table: &Table) {
        table.iter().for_each(|(key, record)| self.restore(&Key(key.clone()), record));
    }

    /// Continues a session from the file or from a backup.
    pub(super) fn restore(self: &Arc<Self>, key: &Key, record: &Record) {
        let restored = self.resubscribe(key, record).and_then(|mut client| {
            client.restore(record)?;
            Ok(client)
        });
        match restored {
            Ok(mut client) => {
                if record.status.link != Link::Stopped {
                    self.counters.recovered.inc();
                    client.set_recovered();
                }
                self.admit(client);
            }
            Err(reason) => {
                self.counters.not_restored.inc();
                warn!(client = &*key.client_id(), messages = record.stored(), %reason, "a saved MQTT session has ended");
            }
        }
    }

    /// Keeps a session that has come from the file or from another node, unless a better one has its key.
    pub(super) fn admit(self: &Arc<Self>, client: Box<Client>) {
        let is_better = self.records.rank(client.saver.key()).is_none_or(|other| client.rank() >= other);
        match self.registry.admit(client, is_better) {
            Ok(Some((client, hold))) => _ = self.context.tasks.spawn(Arc::clone(self).keep(client, hold, None)),
            Ok(None) => {}
            Err(worse) => _ = self.context.tasks.spawn(worse.give_way()),
        }
    }

    /// Runs from the end of a connection. `request` is what has ended it, if anything.
    pub(super) async fn disconnect(self: Arc<Self>, mut client: Box<Client>, hold: Hold, request: Option<Request>) {
        client.codec.go_offline();
        client.session.queue().block_reported(false);
        client.session.set_disconnected();
        hold.set_disconnected();
        if let Some(Request::Takeover(Takeover { fate: Fate::GiveWay, .. })) = request {
            return client.give_way().await;
        }
        // This node may have missed a takeover. Then the will would report a connected client as offline.
        if client.codec.will_delay().is_some()
            && (matches!(request, Some(Request::WillPublished)) || self.has_moved(&client.key()).await)
        {
            client.codec.discard_will();
        }
        if client.codec.will_delay().is_some_and(|delay| delay.is_zero()) {
            client.publish_will().await;
        }
        if !client.is_persistent() {
            return client.finish().await;
        }
        client.await_results().await;
        client.saver.set_key(&client.key());
        client.set_link(Link::Offline);
        self.keep(client, hold, request).await;
    }

    /// Whether the client of a closed connection is connected to another node.
    async fn has_moved(&self, key: &Key) -> bool {
        let answers = self.claims.ask(Claim::Query, key, QUERY_TIMEOUT).await;
        if answers.is_complete || self.registry.is_held(key) {
            return answers.is_connected;
        }
        // The query timed out, and a takeover has removed the identifier from `registry`, so the client has probably
        // moved. Ask once more, and assume a move if that query times out too: a wrong will could overwrite the client's
        // retained "online" status.
        let answers = self.claims.ask(Claim::Query, key, QUERY_TIMEOUT * 2).await;
        answers.is_connected || !answers.is_complete
    }

    /// Keeps an offline session until it is resumed, moves away or ends. Handles `request` first.
    async fn keep(self: Arc<Self>, mut client: Box<Client>, mut hold: Hold, mut request: Option<Request>) {
        client.session.detach();
        if let Some(evicted) = hold.go_offline(client.session.login(), self.context.limits.max_clients) {
            self.counters.evicted.inc();
            debug!(client = &*evicted.client_id(), "an offline MQTT session has ended at limits.max_clients");
        }

        // The nodes that have not taken the session during a drain. `None` once there is no other to ask.
        let mut asked = Some(Vec::new());
        loop {
            let Some(next) = request.take() else {
                tokio::select! {
                    biased;
                    next = hold.requested() => request = Some(next),
                    () = self.leaving.cancelled(), if asked.is_some() => {
                        request = self.next_heir(&mut asked).filter(|_| client.is_persistent()).map(Request::Move);
                    }
                    () = self.quiet.cancelled(), if asked.is_none() => return self.stop(client).await,
                    due = client.stay_offline() => match due {
                        Due::Will => Box::pin(self.publish_late_will(&mut client)).await,
                        Due::End => return client.finish().await,
                    },
                }
                continue;
            };
            match (next, &self.sender) {
                (Request::Takeover(takeover), _) => return release(client, takeover).await,
                (Request::Move(to), Some(sender)) => match Box::pin(sender.send(client, to)).await {
                    (moved, true) => return moved.forget().await,
                    (stays, false) => client = stays,
                },
                (Request::Move(_), None) => {}
                (Request::WillPublished, _) => {
                    client.codec.discard_will();
                    client.save();
                }
            }
        }
    }

    /// Picks a node for a session of this draining node. Chance spreads the sessions evenly.
    fn next_heir(&self, asked: &mut Option<Vec<PeerId>>) -> Option<PeerId> {
        let mut so_far = asked.take().filter(|so_far| so_far.len() < MAX_OFFERS)?;
        let heir = self.members.list().into_iter().min_by_key(|peer| (so_far.contains(peer), rand::random::<u32>()))?;
        so_far.push(heir);
        *asked = Some(so_far);
        Some(heir)
    }

    /// Publishes a will that was delayed, or that a failed node has left.
    async fn publish_late_will(&self, client: &mut Client) {
        if self.has_moved(&client.key()).await {
            client.codec.discard_will();
        } else if client.is_recovered() {
            let mut wills = self.recovered_wills.lock();
            if wills.len() >= self.context.limits.max_clients {
                wills.pop_front();
            }
            wills.push_back((client.saver.key().clone(), client.saver.status.used_ms));
        }
        client.publish_will().await;
        client.save();
    }

    /// Leaves the session to the node's next start, or to the node that has its backup.
    async fn stop(&self, mut client: Box<Client>) {
        if self.context.metrics.peers.get() == 0 && !client.is_recovered() {
            client.saver.status.link = Link::Stopped;
        }
        client.store_rest();
        client.close().await;
    }
}

async fn release(mut client: Box<Client>, Takeover { fate, done }: Takeover) {
    match fate {
        Fate::Resume if client.is_persistent() => {
            if let Err(unwanted) = done.send(client) {
                unwanted.finish().await;
            }
        }
        Fate::GiveWay => client.give_way().await,
        Fate::Resume | Fate::End => {
            // The client has come back in time after the failure of its node.
            if client.is_recovered() {
                client.codec.discard_will();
            }
            client.finish().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_task_of_an_offline_session_is_small() {
        fn future_size<F>(_: impl Fn(Arc<Sessions>, Box<Client>, Hold, Option<Request>) -> F) -> usize {
            size_of::<F>()
        }
        let size = future_size(Sessions::disconnect);
        assert!(size <= 3 << 10, "{size} bytes");
    }
}
