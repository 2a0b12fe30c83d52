//! The sessions of this node, from the end of a connection until they are resumed, move away or end.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use sinew_mqtt::saved::{Link, Rank, Record, Seen, Table};
use sinew_mqtt::{Connect, MqttConfig};
use sinew_observe::{Counter, wall_clock_ms};
use sinew_wire::{PeerId, Refusal};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::backups::Backups;
use super::barrier::SaveBarrier;
use super::claims::Claims;
use super::client::{Client, Due};
use super::fill::Filler;
use super::key::Key;
use super::members::Members;
use super::records::Records;
use super::registry::{Fate, Hold, Registry, Request, Takeover};
use super::send::Sender;
use super::wills::Wills;
use super::withdraw;
use crate::context::Context;

/// A draining node offers a session to this many others before it leaves it in its file.
const MAX_OFFERS: usize = 3;
const RESTORED_PER_TURN: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) evicted: Counter,
    pub(super) claims_timed_out: Counter,
    pub(super) moved: Counter,
    pub(super) merged: Counter,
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
    pub(super) barrier: SaveBarrier,
    pub(super) backups: Backups,
    pub(super) members: Arc<Members>,
    pub(super) claims: Arc<Claims>,
    /// `None` on a standalone node.
    sender: Option<Arc<Sender>>,
    /// `None` on a node without streams.
    pub(super) filler: Option<Arc<Filler>>,
    pub(super) wills: Arc<Wills>,
    /// Notified when another node may still have a copy of a session.
    pub(super) has_copies: Notify,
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
        let records = Arc::default();
        let registry = Arc::default();
        let claims = Arc::new(Claims::new(context.limits.node, &context.pubsub, &members, &records));
        let sender = context.gateway.services().mesh.map(|mesh| {
            let (claims, abort, moved) = (Arc::clone(&claims), context.abort.clone(), counters.moved.clone());
            Arc::new(Sender { mesh, claims, members: Arc::clone(&members), abort, moved, queues: Mutex::default() })
        });
        let filler = |streams| Filler::new(streams, &context.pubsub, context.limits.node, &config.budget);
        Arc::new(Self {
            filler: context.gateway.services().streams.map(filler),
            context: Arc::clone(context),
            backups: Backups::new(&config.budget, context.limits.max_clients),
            config,
            barrier: SaveBarrier::new(&records, &claims),
            wills: Wills::new(context, &claims, &members, &records, &registry),
            registry,
            records,
            members,
            claims,
            sender,
            has_copies: Notify::new(),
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

    /// Lets other tasks run in between. Otherwise a node that takes many sessions falls silent, and counts as failed too.
    pub(super) async fn restore_all(self: &Arc<Self>, table: &Table) {
        for (index, (key, record)) in table.iter().enumerate() {
            self.restore(&Key(key.clone()), record);
            if (index + 1).is_multiple_of(RESTORED_PER_TURN) {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Continues a session from the file or from a backup.
    pub(super) fn restore(self: &Arc<Self>, key: &Key, record: &Record) {
        let restored = self.resubscribe(key, record).and_then(|mut client| {
            client.restore(record, self.filler.as_ref())?;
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

    /// Keeps a session that has come from the file or from another node, unless it has ended.
    pub(super) fn admit(self: &Arc<Self>, client: Box<Client>) {
        if self.has_ended(&client) {
            self.context.tasks.spawn(client.give_way());
        } else if let Some((client, hold)) = self.registry.admit(client) {
            // Only the age can order a connection whose date lies in the future, and it counts from the note.
            if client.saver.status.used_ms > wall_clock_ms() {
                self.records.note(client.saver.key(), Seen::connection(client.saver.status.used_ms));
            }
            self.context.tasks.spawn(Arc::clone(self).keep(client, hold, None));
        }
    }

    pub(super) fn has_ended(&self, copy: &Client) -> bool {
        copy.saver.status.used_ms < self.records.seen(copy.saver.key()).ended_ms
    }

    /// Applies what this node has learned of a key to its session.
    pub(super) fn review(&self, key: &Key) {
        let seen = self.records.seen(key);
        let Some(Rank(used_ms, ..)) = self.records.rank(key) else { return };
        if used_ms < seen.ended_ms {
            self.registry.give_way(key, None);
        } else if used_ms < seen.connected_ms.max(seen.will_ms) {
            self.registry.outdate(key);
        }
    }

    /// Call it before noting a connection that this node was not told of when it began.
    ///
    /// This node's subscribers have then missed the client's announcement too. If the last that they have got is a will,
    /// that will counts as later than the connection. So the next comparison makes the client connect again.
    pub(super) fn learn_late(&self, key: &Key, connected_ms: u64) {
        let known = self.records.seen(key);
        if known.connected_ms < known.will_ms && known.will_ms <= connected_ms {
            self.records.note(key, Seen { will_ms: Seen::after(connected_ms), ..Seen::default() });
            self.has_copies.notify_one();
        }
    }

    /// See [`Request::Redate`].
    pub(super) fn redate(&self, client: &mut Client, date: u64, connected_at: Instant) {
        client.saver.status.redate(date);
        client.save();

        let key = client.saver.key();
        debug!(client = &*key.client_id(), "dated an MQTT connection after an earlier one: a clock was ahead");
        self.records.note(key, client.saver.status.seen());
        self.records.set_began(key, date, connected_at);
        self.review(key);
        self.has_copies.notify_one();
    }

    /// Returns the better of two offline copies, with the messages of both.
    pub(super) fn merge(&self, first: Option<Box<Client>>, mut other: Box<Client>) -> Box<Client> {
        let Some(mut better) = first else { return other };
        if other.rank() > better.rank() {
            std::mem::swap(&mut better, &mut other);
        }

        self.absorb(&mut better, other);
        better
    }

    /// Ends `other`. Its messages go to `client`, unless it is an earlier session.
    pub(super) fn absorb(&self, client: &mut Client, mut other: Box<Client>) {
        let is_copy = !self.has_ended(&other)
            && other.saver.status.used_ms >= client.saver.status.cleared_ms
            && client.session.has_permissions_of(&other.session);

        if is_copy && client.is_persistent() && other.is_persistent() {
            client.merge(&mut other);
            self.counters.merged.inc();
            self.context.tasks.spawn(other.forget());
        } else {
            self.context.tasks.spawn(other.give_way());
        }
        client.save();
    }

    /// Gives a new connection its place after all that is known of its identifier.
    pub(super) fn note_connection(&self, client: &mut Client, connect: &Connect) {
        let key = client.key();
        let status = &mut client.saver.status;
        let seen = self.records.seen(&key).join(status.seen());
        status.used_ms = seen.next(wall_clock_ms());
        status.cleared_ms = if connect.clean_start { status.used_ms } else { seen.ended_ms };

        if connect.client_id.is_empty() {
            return;
        }
        // The nodes that know of a will wait to hear of the next connection: see `Self::learn_late`.
        match self.members.is_any_away() || seen.will_ms > 0 {
            true => self.claims.tell(&key, status.seen()),
            false => self.records.note(&key, status.seen()),
        }
    }

    /// Ends a session. A will that was delayed is due now.
    pub(super) async fn finish(&self, mut client: Box<Client>, hold: Option<&Hold>) {
        Box::pin(self.wills.publish(&mut client, hold)).await;

        // Only a session that was saved has a login, and copies. A recovered one may still be in use on its own node.
        let status = &client.saver.status;
        if !status.login.is_empty() {
            let ended_ms = if client.is_recovered() { status.seen().connected_ms } else { Seen::after(status.used_ms) };
            self.records.note(client.saver.key(), Seen { ended_ms, ..status.seen() });
        }
        client.finish().await;
    }

    /// Runs from the end of a connection. `request` is what has ended it, if anything.
    pub(super) async fn disconnect(self: Arc<Self>, mut client: Box<Client>, hold: Hold, request: Option<Request>) {
        client.codec.go_offline();
        client.session.queue().block_reported(false);
        client.session.set_disconnected();
        client.codec.hand_over(false, &mut client.session);
        hold.set_disconnected();
        Box::pin(withdraw::at_end(&self.context, &self.wills, &mut client, &hold, request.is_some())).await;
        if let Some(Request::Takeover(Takeover { fate: Fate::GiveWay, .. })) = request {
            return client.give_way().await;
        }

        // A client that is asked to announce itself again may be dead without this node knowing, so its will stays.
        let is_outdated = matches!(request, Some(Request::Outdated));
        if is_outdated && self.wills.is_void(&client) {
            client.codec.discard_will();
        }
        let awaits_return = is_outdated && client.will_delay().is_some();

        if !awaits_return && client.will_delay().is_some_and(|delay| delay.is_zero()) {
            Box::pin(self.wills.publish(&mut client, Some(&hold))).await;
        }
        if !awaits_return && !client.is_persistent() {
            return self.finish(client, Some(&hold)).await;
        }
        client.await_results().await;
        client.saver.set_key(&client.key());
        client.set_link(Link::Offline);
        if awaits_return {
            client.postpone_will();
        }
        self.keep(client, hold, request).await;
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
                        Due::Will => {
                            Box::pin(self.wills.publish(&mut client, Some(&hold))).await;
                            client.save();
                        }
                        Due::End => break self.finish(client, Some(&hold)).await,
                    },
                }
                continue;
            };

            // The client's next messages must not overtake those that a slow store has yet to take.
            if matches!(next, Request::Takeover(_) | Request::Move(_)) && client.is_persistent() {
                client.session.withdraw();
            }

            match (next, &self.sender) {
                (Request::Takeover(takeover), _) => return self.release(client, takeover).await,
                (Request::Move(to), Some(sender)) => match Box::pin(sender.send(client, to)).await {
                    (moved, true) => break moved.forget().await,
                    (stays, false) => client = stays,
                },
                (Request::Outdated, _) if self.wills.is_void(&client) => {
                    client.codec.discard_will();
                    client.save();
                }
                (Request::Move(_), None) | (Request::Outdated, _) => {}
                (Request::Redate { date, connected_at }, _) => self.redate(&mut client, date, connected_at),
                (Request::Merge(other), _) => {
                    client = self.merge(Some(client), other);
                    hold.set_session(&client);
                }
            }
        }

        hold.release().into_iter().for_each(|late| self.admit(late));
    }

    /// Picks a node for a session of this draining node. Chance spreads the sessions evenly.
    fn next_heir(&self, asked: &mut Option<Vec<PeerId>>) -> Option<PeerId> {
        let mut so_far = asked.take().filter(|so_far| so_far.len() < MAX_OFFERS)?;
        let heir = self.members.list().into_iter().min_by_key(|peer| (so_far.contains(peer), rand::random::<u32>()))?;
        so_far.push(heir);
        *asked = Some(so_far);
        Some(heir)
    }

    /// Leaves the session to the node's next start, or to the node that has its backup.
    async fn stop(&self, mut client: Box<Client>) {
        if self.context.metrics.peers.get() == 0 && !client.is_recovered() {
            client.saver.status.link = Link::Stopped;
        }
        client.store_rest();
        client.close().await;
    }

    async fn release(&self, mut client: Box<Client>, Takeover { fate, done }: Takeover) {
        match fate {
            Fate::Resume if client.is_persistent() => {
                if let Err(unwanted) = done.send(client) {
                    self.finish(unwanted, None).await;
                }
            }
            Fate::GiveWay => client.give_way().await,
            Fate::Resume | Fate::End => {
                // The client has come back in time after a fault of the nodes.
                if client.is_recovered() || client.is_will_postponed() {
                    client.codec.discard_will();
                }
                self.finish(client, None).await;
            }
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
